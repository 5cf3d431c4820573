import { rmSync } from "node:fs";
import {
  createRaftNode,
  MemoryNetwork,
  MemoryStorage,
  onDisk,
  ProposalIndeterminateError,
  type RaftNodeOptions,
  waitFor,
} from "../../../lib/index.js";
import { FileStorage } from "../../../lib/node/storage/file.js";
import { TcpTransport } from "../../../lib/node/transport/tcp.js";
import { openTestNodes, VirtualClock } from "../../../lib/testing/index.js";
import { eventually } from "../../support/eventually.js";
import { temporaryDirectory } from "../../support/file-fixture.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { catchWarnings } from "../../support/warnings.js";
import { DiskTally, Tally } from "./parts.js";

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

describe("real work goes on while a test hurries the clock:", () => {
  /** A call that ends when the test says so. */
  function held() {
    const call = { hasBegun: false, end: (): void => undefined };
    const begin = () => new Promise<void>((resolve) => Object.assign(call, { hasBegun: true, end: resolve }));
    return { call, begin };
  }

  test.each(["apply", "close"])("a member of a test cluster waits for %s, without a warning", async (method) => {
    const { call, begin } = held();
    const stateMachine = (id: string) => {
      const [machine, proper] = [new DiskTally(), new Tally()];
      if (id !== "c") return proper;
      if (method === "close") return onDisk(Object.assign(machine, { close: begin }));
      return Object.assign(new Tally(), { apply: (batch: never) => begin().then(() => proper.apply(batch)) });
    };
    await using cluster = await openTestNodes({ stateMachine, node: { drainTimeoutMs: 20_000, compare: false } });
    if (method === "apply") await cluster.member("a").propose(1);
    if (method === "apply") await eventually(() => call.hasBegun);
    const stopped = outcomeOf(cluster.stop("c"));
    await cluster.advance(21_000);
    expect([call.hasBegun, stopped.state]).toEqual([true, "pending"]);
    call.end();
    await eventually(() => stopped.state !== "pending");
    expect(stopped.state).toBe("resolved");
  });

  test("a test cluster still closes if apply never ends", async () => {
    using warnings = catchWarnings(/RXRAFT_STILL_RUNNING/);
    const { call, begin } = held();
    const stateMachine = () => Object.assign(new Tally(), { apply: begin as never });
    const cluster = await openTestNodes({ ids: ["a"], stateMachine, node: { drainTimeoutMs: 50 } });
    const proposed = expect(cluster.member("a").propose(1)).rejects.toThrow(ProposalIndeterminateError);
    await eventually(() => call.hasBegun);
    await Promise.all([cluster.close(), proposed]);
    expect(warnings).toHaveLength(1);
  });

  test.each([
    ["files", 0],
    ["TCP", 0],
    ["storage in memory", 1],
  ])("a node whose virtual clock runs ahead while it opens its %s gives %i warnings", async (part, count) => {
    using warnings = catchWarnings(/RXRAFT_CALL_STALLED/);
    const [{ call, begin }, clock, path] = [held(), new VirtualClock(), temporaryDirectory()];
    const storage = part === "files" ? new FileStorage({ path }) : new MemoryStorage();
    const transport = new TcpTransport({ listen: "127.0.0.1:0" });
    const [open, start] = [storage.open.bind(storage), transport.start.bind(transport)];
    storage.open = (identity) => begin().then(() => open(identity));
    transport.start = (...given) => begin().then(() => start(...given));
    const { node } = create({ clock, peers: undefined, ...(part === "TCP" ? { transport } : { storage }) });
    const started = node.start();
    await eventually(() => call.hasBegun);
    await clock.advance(700_000);
    call.end();
    await started;
    await node.stop();
    rmSync(path, { recursive: true });
    expect(warnings).toHaveLength(count);
  });

  test.each(["files", "TCP"])("a node on a virtual clock closes its %s without a warning", async (part) => {
    using warnings = catchWarnings(/RXRAFT_STILL_RUNNING/);
    const [{ call, begin }, clock, path] = [held(), new VirtualClock(), temporaryDirectory()];
    const [storage, transport] = [new FileStorage({ path }), new TcpTransport({ listen: "127.0.0.1:0" })];
    const [close, stop] = [storage.close.bind(storage), transport.stop.bind(transport)];
    storage.close = () => begin().then(close);
    transport.stop = () => begin().then(stop);
    const { node } = create({ clock, peers: undefined, ...(part === "files" ? { storage } : { transport }) });
    await node.start();
    const stopped = node.stop();
    await eventually(() => call.hasBegun);
    await clock.advance(11_000);
    call.end();
    await stopped;
    rmSync(path, { recursive: true });
    expect(warnings).toHaveLength(0);
  });
});
