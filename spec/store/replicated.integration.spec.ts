import { msgpackCodec } from "../../lib/base/codec/index.js";
import type { NodeId } from "../../lib/core/entry.js";
import { openReplicated } from "../../lib/open/open.js";
import { MemoryDisk, MemoryStorage } from "../../lib/node/storage/memory.js";
import { replicatedMachine } from "../../lib/store/reducer/replicated-machine.js";
import type { ReplicatedStore } from "../../lib/store/store.js";
import { MemoryNetwork } from "../../lib/node/transport/memory.js";
import { defined } from "../support/defined.js";
import { ManualClock } from "../support/manual-clock.js";
import { outcomeOf } from "../support/memory-cluster.js";
import { recorded } from "../support/recorded.js";

type Counter = ReplicatedStore<number, number>;

const IDS = ["a", "b", "c"];

/** Adds two numbers. Refuses a sum below zero. */
function add(sum: number, by: number): number {
  if (sum + by < 0) throw new Error(`${sum} + ${by} is below zero`);
  return sum + by;
}

describe("the replicated store", () => {
  let clock: ManualClock;
  let network: MemoryNetwork;
  let disks: Map<NodeId, MemoryDisk>;
  let stores: Map<NodeId, Counter>;

  const open = async (id: NodeId): Promise<Counter> => {
    const store = await openReplicated<number, number>({
      node: {
        id,
        peers: Object.fromEntries(IDS.map((each) => [each, ""])),
        storage: new MemoryStorage(defined(disks.get(id))),
        transport: network.transport(),
        seed: IDS.indexOf(id) + 1,
        clock,
        requestTimeoutMs: 5_000,
      },
      reducer: add,
      initial: 0,
    });
    stores.set(id, store);
    return store;
  };
  const leader = async (): Promise<Counter> => {
    for (let waited = 0; waited < 20_000; waited += 50) {
      const leading = [...stores.values()].find(({ node }) => node.metrics.value.leadership?.established === true);
      if (leading !== undefined) return leading;
      await clock.advance(50);
    }
    throw new Error("no leader");
  };
  const followerOf = (leading: Counter): Counter => defined([...stores.values()].find((store) => store !== leading));
  const states = (): number[] => [...stores.values()].map(({ state }) => state.value);

  beforeEach(async () => {
    clock = new ManualClock();
    network = new MemoryNetwork({ clock });
    disks = new Map(IDS.map((id) => [id, new MemoryDisk()]));
    stores = new Map();
    await Promise.all(IDS.map(open));
  });
  afterEach(async () => {
    network.heal();
    const stopped = Promise.all([...stores.values()].map((store) => store.stop()));
    await clock.advance(5_000);
    await stopped;
  });

  test("stop does not wait for a session that the leader never opens", async () => {
    const follower = followerOf(await leader());
    await clock.advance(200);
    network.intercept((_from, _to, message) => (message.type === "forwardRequest" ? "drop" : "deliver"));
    const dispatched = outcomeOf(follower.dispatch(1));
    await clock.settle();
    const stopped = outcomeOf(follower.stop());
    await clock.advance(500 + 2_000); // the limits for closing the session and for draining
    expect([stopped.state, dispatched.state]).toEqual(["resolved", "rejected"]);
  });

  test("an action that the reducer refuses rejects with ActionRefusedError and changes no state", async () => {
    const leading = await leader();
    await leading.dispatch(1);
    await expect(leading.dispatch(-5)).rejects.toMatchObject({
      name: "ActionRefusedError",
      reason: "1 + -5 is below zero",
    });
    await clock.advance(300);
    const fromFollower = outcomeOf(followerOf(leading).dispatch(-5));
    await clock.advance(300);
    expect(fromFollower).toMatchObject({ state: "rejected", error: { name: "ActionRefusedError" } });
    expect(states()).toEqual([1, 1, 1]);
    await leading.dispatch(4);
    await clock.advance(300);
    expect(states()).toEqual([5, 5, 5]);
  });

  test("the state is complete again after a restart", async () => {
    const leading = await leader();
    await leading.dispatch(7);
    await leading.stop();
    const again = await open(leading.node.id);
    expect(again.state.value).toBe(7);
    await leader();
    await clock.advance(1_000);
    expect(again.state.value).toBe(7);
  });

  test("S60 a dispatch is indeterminate if its time limit ends before this node has applied the action", async () => {
    const leading = await leader();
    const follower = followerOf(leading);
    await clock.advance(200);
    await follower.dispatch(0); // opens the session
    // The follower receives the replies to its forwarded calls, but no log entries.
    network.intercept((_from, to, message) =>
      to === follower.node.id && (message.type === "append" || message.type === "heartbeat") ? "drop" : "deliver",
    );
    const controller = new AbortController();
    const timed = outcomeOf(follower.dispatch(1, { timeoutMs: 300 }));
    const aborted = outcomeOf(follower.dispatch(1, { signal: controller.signal }));
    await clock.settle();
    expect(leading.state.value).toBe(2);
    expect([timed.state, aborted.state]).toEqual(["pending", "pending"]);
    controller.abort();
    await clock.advance(299);
    expect(aborted).toMatchObject({
      state: "rejected",
      error: { name: "ProposalIndeterminateError", reason: "aborted" },
    });
    expect(timed.state).toBe("pending");
    await clock.advance(1);
    expect(timed).toMatchObject({
      state: "rejected",
      error: { name: "ProposalIndeterminateError", reason: "timeout" },
    });
    network.intercept(null);
  });

  test.each(["stop", "fail"] as const)(
    "a dispatch is indeterminate if the node ends (%s) before it has applied the action",
    async (how) => {
      const leading = await leader();
      const follower = followerOf(leading);
      await clock.advance(200);
      await follower.dispatch(0); // opens the session
      const disk = defined(disks.get(follower.node.id));
      // The follower receives the action, but doesn't learn that the action is committed.
      network.intercept((_from, to, message) =>
        to === follower.node.id && message.type === "heartbeat" ? "drop" : "deliver",
      );
      disk.holdSync();
      const outcome = outcomeOf(follower.dispatch(1));
      const state = recorded(follower.state);
      await clock.settle();
      expect(outcome.state).toBe("pending");
      expect(leading.state.value).toBe(1);
      if (how === "fail") disk.failNextSync();
      disk.releaseSync();
      if (how === "stop") await Promise.all([follower.node.stop(), clock.advance(2_000)]);
      await clock.settle();
      network.intercept(null);
      expect(outcome).toMatchObject({
        state: "rejected",
        error: { name: "ProposalIndeterminateError", reason: how === "stop" ? "stopped" : "fatalError" },
      });
      expect(state.notes.at(-1)).toEqual(how === "stop" ? "complete" : expect.stringContaining("error: append failed"));
      // A late subscriber gets the last state, then the end.
      expect(recorded(follower.state).notes).toEqual([0, state.notes.at(-1)]);
    },
  );
});

describe("the replicated machine", () => {
  const committed = (index: number, command: number) => ({ index, term: 1, command });

  test("a snapshot restores the state and its index", async () => {
    const machine = replicatedMachine(add, 0, msgpackCodec<number>());
    await machine.apply([committed(2, 5), committed(4, 1)]);
    const chunks: Uint8Array[] = [];
    for await (const chunk of machine.snapshot()) chunks.push(chunk);
    const other = replicatedMachine(add, 0, msgpackCodec<number>());
    await other.restore(
      (async function* () {
        for (const chunk of chunks) yield* [chunk.subarray(0, 1), chunk.subarray(1)];
      })(),
    );
    expect(other.current.value).toEqual({ state: 6, index: 4, isRestored: true });
    await other.reset();
    expect(other.current.value).toEqual({ state: 0, index: 0 });
  });

  test("a snapshot does not contain actions that were applied after the call", async () => {
    const machine = replicatedMachine(add, 0, msgpackCodec<number>());
    await machine.apply([committed(1, 5)]);
    const snapshot = machine.snapshot();
    await machine.apply([committed(2, 5)]);
    const other = replicatedMachine(add, 0, msgpackCodec<number>());
    await other.restore(snapshot);
    expect(other.current.value).toEqual({ state: 5, index: 1, isRestored: true });
  });

  test("an empty state survives a snapshot", async () => {
    const machine = replicatedMachine(
      (state: readonly string[], word: string) => [...state, word],
      [],
      msgpackCodec<readonly string[]>(),
    );
    const other = replicatedMachine((state: readonly string[]) => state, ["x"], msgpackCodec<readonly string[]>());
    await other.restore(machine.snapshot());
    expect(other.current.value).toEqual({ state: [], index: 0, isRestored: true });
  });
});

test("actions that wait for the first leader are limited in bytes", async () => {
  const clock = new ManualClock();
  const transport = new MemoryNetwork({ clock }).transport();
  const store = await openReplicated({
    node: { id: "a", peers: { a: "", b: "" }, storage: new MemoryStorage(), transport, clock, maxMemoryBytes: 1 << 20 },
    reducer: (state: null, _action: object) => state,
    initial: null,
  });
  const outcomes = [1, 2, 3].map(() => outcomeOf(store.dispatch({ files: [{ data: new Uint8Array(100_000) }] })));
  await clock.settle();
  expect(outcomes.map(({ state }) => state)).toEqual(["pending", "pending", "rejected"]);
  expect(outcomes[2]?.error).toMatchObject({ name: "OverloadedError", resource: "maxPendingBytes" });
});
