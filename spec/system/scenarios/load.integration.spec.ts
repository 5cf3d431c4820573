import { getEventListeners } from "node:events";
import { type Committed, MemoryNetwork, MemoryStorage, openReplicated, whileLeader } from "../../../lib/index.js";
import { defined } from "../../support/defined.js";
import { ListMachine } from "../../support/list-machine.js";
import { long } from "../../support/long.js";
import { MemoryCluster, type NodeRun, type NodeSettings, outcomeOf } from "../../support/memory-cluster.js";

let cluster: MemoryCluster;
let leader: NodeRun;
let follower: NodeRun;

async function open(settings: NodeSettings = {}): Promise<void> {
  cluster = await MemoryCluster.started({ settings });
  leader = await cluster.leader();
  follower = defined(cluster.others(leader)[0]);
}
afterEach(() => cluster.stop());

/** Proposes one command in each ms, without waiting for the answers. */
async function steadyLoad(ms: number): Promise<void> {
  for (let i = 0; i < ms; i += 1) {
    outcomeOf(leader.node.propose("word"));
    await cluster.advance(1);
  }
}

const sleep = (ms: number): Promise<void> => new Promise((resolve) => cluster.clock.schedule(ms, resolve));

/** Makes a state machine wait before it applies each batch. */
function delayBatches({ machine }: NodeRun, wait: () => Promise<void>): void {
  machine.apply = async (batch) => {
    await wait();
    return ListMachine.prototype.apply.call(machine, batch);
  };
}

/** Adds the node d, which needs a snapshot and takes `restoreMs` to restore each snapshot. */
async function addSlowNode(restoreMs: number): Promise<NodeRun> {
  const run = await cluster.join("d");
  run.machine.restore = async (chunks) => {
    await sleep(restoreMs);
    await ListMachine.prototype.restore.call(run.machine, chunks);
  };
  await leader.node.changeMembership({ add: { d: "d:1" } });
  return run;
}

describe("snapshots under steady load", () => {
  const snapshotPolicy = { entries: 20, keepEntries: 5 };

  long(test)(
    "S110 a follower that needs a snapshot catches up with one snapshot, and the log is compacted afterwards",
    async () => {
      await open({ snapshotPolicy });
      await steadyLoad(50);
      const d = await addSlowNode(100);
      await steadyLoad(400);
      expect(cluster.eventsOf("d", "SnapshotInstalled")).toHaveLength(1);
      expect(d.machine.words.length).toBeGreaterThan(445);
      expect(leader.node.metrics.value.compacted.index).toBeGreaterThan(420);
    },
  );

  test("S110 lost chunks are sent again from the same snapshot, although newer snapshots exist", async () => {
    await open({ snapshotPolicy });
    await leader.node.propose("x".repeat(600_000));
    await steadyLoad(50);
    cluster.network.intercept((_from, _to, message) =>
      message.type === "installSnapshot" && message.offset > 0 ? "drop" : "deliver",
    );
    const d = await addSlowNode(0);
    await steadyLoad(50);
    cluster.network.intercept(null);
    await cluster.until(() => d.machine.words.length === 101);
    expect(cluster.eventsOf(leader.id, "SnapshotSent")).toMatchObject([{ outcome: "acknowledged" }]);
  });

  test("S110 the leader keeps no more than `catchUpBytes` for that follower", async () => {
    await open({ snapshotPolicy: { ...snapshotPolicy, catchUpBytes: 1_000 } });
    await steadyLoad(50);
    await addSlowNode(1_000);
    await steadyLoad(300);
    expect(leader.node.metrics.value.compacted.index).toBeGreaterThan(320);
  });

  test("S110 the leader keeps nothing for a follower that has died", async () => {
    await open({ snapshotPolicy });
    await steadyLoad(50);
    await addSlowNode(1_000);
    await steadyLoad(50);
    cluster.crash("d");
    await cluster.advance(5_000);
    await steadyLoad(50);
    expect(leader.node.metrics.value.compacted.index).toBeGreaterThan(120);
  });

  test("S111 a state machine that is never idle gets its snapshots at their time", async () => {
    await open({ snapshotPolicy });
    delayBatches(leader, () => sleep(2.3));
    await steadyLoad(230);
    expect(cluster.eventsOf(leader.id, "SnapshotSaved").length).toBeGreaterThanOrEqual(10);
  });

  test("S111 such a state machine also gets a snapshot by hand, which contains exactly the applied entries", async () => {
    await open({ snapshotPolicy: null });
    delayBatches(leader, () => sleep(2.3));
    await steadyLoad(10);
    const taken = outcomeOf(leader.node.takeSnapshot());
    await steadyLoad(10);
    const commands = defined(taken.value).last.index - 2; // the first two entries are no commands
    cluster.crash(leader.id);
    cluster.disk(leader.id).image.commit = null; // so that the node starts with the snapshot alone
    expect((await cluster.start(leader.id)).machine.words).toHaveLength(commands);
  });

  test("S111 a snapshot begins while the node's own disk lags, and is saved when the disk has caught up", async () => {
    await open({ snapshotPolicy });
    cluster.disk(leader.id).holdSync();
    await steadyLoad(30);
    const types = (): string[] =>
      cluster.eventsOf(leader.id, "SnapshotStarted", "SnapshotSaved").map(({ type }) => type);
    expect(types()).toEqual(["SnapshotStarted"]);
    cluster.disk(leader.id).releaseSync();
    await cluster.advance(10);
    expect(types()).toEqual(["SnapshotStarted", "SnapshotSaved"]);
  });

  test("S112 a follower that installs a snapshot refuses calls at once, and names the leader", async () => {
    await open({ snapshotPolicy });
    await steadyLoad(50);
    const { node } = await addSlowNode(2_000);
    await cluster.advance(300);
    const refusal = { name: "NotLeaderError", leaderId: leader.id, message: expect.stringContaining("snapshot") };
    await expect(node.read("")).rejects.toMatchObject(refusal);
    await expect(node.propose("x")).rejects.toMatchObject(refusal);
    await cluster.advance(2_000);
    await expect(node.read("")).resolves.toHaveLength(50);
  });
});

test("a follower whose disk hangs refuses the reads that wait too long for entries, and names the leader", async () => {
  await open({ maxInflightMessages: 1 });
  await cluster.advance(200);
  cluster.disk(follower.id).holdSync();
  for (const word of ["one", "two"]) await leader.node.propose(word);
  const early = outcomeOf(follower.node.read(""));
  await cluster.advance(800);
  const late = outcomeOf(follower.node.read(""));
  await cluster.advance(400);
  cluster.disk(follower.id).releaseSync();
  await cluster.advance(200);
  const refusal = { name: "NotLeaderError", leaderId: leader.id, message: expect.stringContaining("disk") };
  expect([early, late]).toMatchObject([{ error: refusal }, { value: ["one", "two"] }]);
});

describe("memory", () => {
  const maxMemoryBytes = 1 << 20;
  const LARGE = "x".repeat(100_000); // two fit into a quarter of `maxMemoryBytes`

  test("S113 a leader whose disk hangs refuses proposals at its bound, and then hands over", async () => {
    await open({ maxMemoryBytes });
    cluster.disk(leader.id).holdSync();
    await leader.node.propose(LARGE);
    await leader.node.propose(LARGE);
    await expect(leader.node.propose(LARGE)).rejects.toThrow("the limit of 262144 is reached (maxUncommittedBytes)");
    await cluster.advance(1_100);
    await expect(follower.node.propose(LARGE)).rejects.toMatchObject({ name: "OverloadedError" });
    const successor = await cluster.leader(cluster.others(leader).map(({ id }) => id));
    await expect(successor.node.propose(LARGE)).resolves.toMatchObject({ value: 3 });
    cluster.disk(leader.id).releaseSync();
  });

  test("S113 a leader whose disk has caught up accepts proposals again", async () => {
    await open({ maxMemoryBytes });
    cluster.disk(leader.id).holdSync();
    await leader.node.proposeBatch([LARGE, LARGE]);
    cluster.disk(leader.id).releaseSync();
    await cluster.settle();
    await expect(leader.node.propose(LARGE)).resolves.toMatchObject({ value: 3 });
  });

  test("S114 pending actions of a replicated store are bounded in bytes", async () => {
    await open();
    const transport = new MemoryNetwork().transport();
    const node = {
      id: "a",
      peers: { a: "" },
      storage: new MemoryStorage(),
      transport,
      clock: cluster.clock,
      maxMemoryBytes,
    };
    const store = await openReplicated({ node, reducer: (count: number, _: string) => count + 1, initial: 0 });
    await cluster.advance(3_000);
    const outcomes = await Promise.allSettled([LARGE, LARGE, LARGE].map((action) => store.dispatch(action)));
    expect(outcomes[2]).toMatchObject({ reason: { name: "OverloadedError" } });
    await store.dispatch(LARGE);
    expect(store.state.value).toBe(3);
    await store.stop();
  });

  test("waiting calls share one listener of their signal", async () => {
    await open();
    const controller = new AbortController();
    const { signal } = controller;
    // Different time limits make three batches, and the last one leaves for the engine with the next microtask.
    const calls = ["x", "y", "z"].map((word, i) => leader.node.propose(word, { signal, timeoutMs: 1000 + i }));
    expect(getEventListeners(controller.signal, "abort")).toHaveLength(1);
    controller.abort("enough");
    expect(await Promise.allSettled(calls)).toEqual(new Array(3).fill({ status: "rejected", reason: "enough" }));
  });

  test.each(["leader", "follower"])("S114 pending proposals are bounded in bytes on a %s", async (role) => {
    await open({ maxMemoryBytes });
    const run = role === "leader" ? leader : follower;
    const stall = sleep(1_000);
    delayBatches(run, () => stall);
    outcomeOf(run.node.proposeBatch([LARGE, LARGE]));
    await cluster.advance(10);
    await expect(run.node.propose(LARGE)).rejects.toThrow("the limit of 262144 is reached (maxPendingBytes)");
    await cluster.advance(1_000);
    await expect(run.node.proposeBatch([LARGE, LARGE])).resolves.toHaveLength(2);
  });
});

describe("calls that end together share their error, because creating an error takes longer than a call", () => {
  const words = ["x", "y", "z"];
  const errorsOf = async (calls: Promise<unknown>[]): Promise<unknown[]> => {
    const outcomes = calls.map(outcomeOf);
    await cluster.until(() => outcomes.every(({ state }) => state === "rejected"));
    return [...new Set(outcomes.map(({ error }) => error))];
  };

  test("after a timeout, unless the errors say different things", async () => {
    await open();
    delayBatches(leader, () => sleep(1_000));
    const proposals = words.map((word) => leader.node.propose(word, { timeoutMs: 100 }));
    await cluster.settle();
    const reads = words.map((word) => leader.node.read(word, { timeoutMs: 100 }));
    expect(await errorsOf([...proposals, ...reads])).toMatchObject([
      { name: "ProposalIndeterminateError" },
      { name: "TimeoutError" },
    ]);
  });

  test("after an abort, unless the reasons differ", async () => {
    await open();
    delayBatches(leader, () => sleep(1_000));
    const controllers = [new AbortController(), new AbortController()];
    const calls = controllers.flatMap(({ signal }) => words.map((word) => leader.node.propose(word, { signal })));
    await cluster.settle();
    controllers.forEach((controller, at) => controller.abort(at));
    expect(await errorsOf(calls)).toMatchObject([{ cause: 0 }, { cause: 1 }]);
  });

  test("after a refusal", async () => {
    await open({ maxUncommittedBytes: 1 });
    const [, ...refused] = ["accepted", ...words].map((word) => leader.node.propose(word));
    expect(await errorsOf(refused)).toMatchObject([{ name: "OverloadedError" }]);
  });

  test("after the loss of the leader", async () => {
    await open();
    cluster.network.intercept((_from, _to, { type }) => (type === "forwardRequest" ? "drop" : "deliver"));
    const calls = words.map((word) => follower.node.propose(word));
    await cluster.settle();
    cluster.crash(leader.id);
    expect(await errorsOf(calls)).toMatchObject([{ reason: "connectionLost" }]);
  });
});

describe("a slow state machine", () => {
  /** Proposes 1,000 commands at once. Returns how long each call of `apply` blocked the thread. */
  async function burst(msOf: (batch: readonly Committed<string>[]) => number): Promise<number[]> {
    cluster = await MemoryCluster.started({ ids: ["a"] });
    const { node, machine } = await cluster.leader();
    const steps: number[] = [];
    let hasYielded = true;
    machine.apply = (batch) => {
      cluster.clock.block(msOf(batch));
      steps.push(msOf(batch) + (hasYielded ? 0 : (steps.pop() ?? 0)));
      hasYielded = false;
      setImmediate(() => (hasYielded = true));
      return ListMachine.prototype.apply.call(machine, batch);
    };
    const words = Array.from({ length: 1_000 }, (_, i) => String(i));
    await node.proposeBatch(words);
    expect(machine.words).toEqual(words);
    return steps;
  }

  test("S115 gets a burst of commands in slices of a few ms", async () => {
    expect(Math.max(...(await burst(({ length }) => 0.45 * length)))).toBeLessThan(10);
  });

  test("S115 gets long slices if each batch has a fixed cost", async () => {
    expect((await burst(() => 10)).length).toBeLessThan(20);
  });

  test("on a new leader delays the job of whileLeader until the state is current", async () => {
    await open();
    delayBatches(follower, () => sleep(300));
    const seen: string[][] = [];
    whileLeader(follower.node, () => [[...follower.machine.words]]).subscribe((words) => seen.push(words));
    await leader.node.propose("finished work");
    await Promise.all([leader.node.transferLeadership(follower.id), cluster.advance(1_000)]);
    expect(seen).toEqual([["finished work"]]);
  });

  test("S116 on the leader delays no call of another node", async () => {
    await open({ maxPendingProposals: 1 });
    delayBatches(leader, () => sleep(1_000));
    outcomeOf(leader.node.propose("own"));
    await expect(follower.node.propose("one")).resolves.toMatchObject({ value: 2 });
    await expect(follower.node.propose("two")).resolves.toMatchObject({ value: 3 });
    await expect(follower.node.read("")).resolves.toEqual(["own", "one", "two"]);
    expect(leader.machine.words).toEqual([]);
  });
});
