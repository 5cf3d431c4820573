import { createRaftNode, MemoryNetwork, MemoryStorage, type RaftNodeOptions, waitFor } from "../../../lib/index.js";
import { VirtualClock } from "../../../lib/testing/index.js";
import { eventually } from "../../support/eventually.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { catchWarnings } from "../../support/warnings.js";
import { Tally } from "./parts.js";

/** A sole node whose `apply` waits for `finish`. */
function create(options: Partial<RaftNodeOptions<number, number>>) {
  const calls: (() => void)[] = [];
  const tally = new Tally();
  const stateMachine = Object.assign(new Tally(), {
    apply: (batch: never) => new Promise((resolve) => calls.push(() => resolve(tally.apply(batch)))),
  });
  const adapters = { storage: new MemoryStorage(), transport: new MemoryNetwork().transport() };
  // A sole member that compares its state would first wait for a moment to save it, on its own clock.
  const node = createRaftNode({
    id: "a",
    peers: { a: "a" },
    stateMachine,
    compare: false,
    ...adapters,
    ...options,
  } as never);
  return { node, calls };
}

/** The proposal has timed out, so `stop()` has nothing else to wait for. */
async function inTheMiddleOfApply(drainTimeoutMs: number) {
  const clock = new VirtualClock();
  const { node, calls } = create({ clock, drainTimeoutMs });
  await Promise.all([node.start(), clock.advance(1_000)]);
  await Promise.allSettled([node.propose(1, { timeoutMs: 100 }), clock.advance(200)]);
  expect(calls).toHaveLength(1);
  return { clock, node, calls };
}

afterEach(() => jest.useRealTimers());

describe("stop() in the middle of apply", () => {
  test("resolves when the call ends", async () => {
    const { clock, node, calls } = await inTheMiddleOfApply(600_000);
    const stopped = outcomeOf(node.stop());
    await clock.advance(599_000);
    expect(stopped.state).toBe("pending");
    calls[0]?.();
    await clock.advance(0);
    expect(stopped.state).toBe("resolved");
  });

  test("gives up after drainTimeoutMs, and warns", async () => {
    using warnings = catchWarnings(/RXRAFT_STILL_RUNNING/);
    const { clock, node } = await inTheMiddleOfApply(600_000);
    const stopped = outcomeOf(node.stop());
    await clock.advance(600_000);
    expect([stopped.state, ...warnings]).toEqual(["resolved", expect.stringContaining("`apply` is still running")]);
  });

  test("ends although nobody advances the virtual clock", async () => {
    using warnings = catchWarnings(/RXRAFT_STILL_RUNNING/);
    const { node } = await inTheMiddleOfApply(50);
    await node.stop();
    expect(warnings).toHaveLength(1);
  });

  test("ends under fake timers", async () => {
    using warnings = catchWarnings(/RXRAFT_STILL_RUNNING/);
    const { node, calls } = create({ drainTimeoutMs: 50 });
    await node.start();
    await waitFor(node, ({ leadership }) => leadership?.established === true);
    await Promise.allSettled([node.propose(1, { timeoutMs: 100 })]);
    await eventually(() => calls.length === 1);
    jest.useFakeTimers({ doNotFake: ["performance", "nextTick"] });
    await node.stop();
    expect(warnings).toHaveLength(1);
  });
});
