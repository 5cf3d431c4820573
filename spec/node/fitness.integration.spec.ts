import type { Committed } from "../../lib/base/ports.js";
import { Engine } from "../../lib/node/engine/engine.js";
import { MemoryDisk, MemoryStorage, openReplicated, StorageError } from "../../lib/index.js";
import { problemOf } from "../../lib/ops/http/exchange.js";
import { defined } from "../support/defined.js";
import { ListMachine } from "../support/list-machine.js";
import { MemoryCluster, type MemoryClusterOptions, type NodeRun, outcomeOf } from "../support/memory-cluster.js";

let cluster: MemoryCluster;
let leader: NodeRun;
let follower: NodeRun;
let third: NodeRun;
let begin: jest.SpyInstance;
/** The time that a command takes on each node, in ms; nothing for a node that is not listed. */
let costMs: Record<string, number>;

class SlowMachine extends ListMachine {
  constructor(private readonly id: string) {
    super();
  }

  override async apply(batch: readonly Committed<string>[]): Promise<readonly number[]> {
    const ms = (costMs[this.id] ?? 0) * batch.length;
    if (ms > 0) await new Promise<void>((resolve) => cluster.run(this.id).clock.schedule(ms, resolve));
    return super.apply(batch);
  }
}

async function open(options: MemoryClusterOptions = {}): Promise<void> {
  costMs = {};
  begin = jest.spyOn(Engine.prototype, "begin");
  const settings = (id: string) => ({ stateMachine: new SlowMachine(id), maxApplyBytes: 4_000 });
  cluster = await MemoryCluster.started({ settings, ...options });
  leader = await cluster.leader();
  [follower = leader, third = leader] = cluster.others(leader);
  await cluster.advance(200);
}

afterEach(async () => {
  begin.mockRestore();
  await cluster.stop();
});

const engineOf = ({ id }: NodeRun): Engine =>
  defined((begin.mock.contexts as Engine[]).findLast(({ core }) => core.id === id));
const reasonOf = ({ id }: NodeRun) => cluster.node(id).metrics.value.unfitReason;
const transfers = (): number =>
  cluster.runs.flatMap(({ events }) => events).filter(({ type }) => type === "LeadershipTransferStarted").length;
const everywhere = (ms: number): Record<string, number> => ({ a: ms, b: ms, c: ms });

async function burst(count: number, through = leader): Promise<void> {
  outcomeOf(through.node.proposeBatch(new Array<string>(count).fill("x"), { timeoutMs: 600_000 }));
  await cluster.advance(100);
}

/** Gives the leader the highest priority. */
async function favourLeader(): Promise<void> {
  const nodes = { [leader.id]: { address: `${leader.id}:1`, priority: 1 } };
  await leader.node.changeMembership({ voters: cluster.ids, nodes });
}

describe("a node whose application hangs", () => {
  test("hands over, does not take leadership back by its priority, and leads again once it is well", async () => {
    await open();
    await favourLeader();
    engineOf(leader).reportApplication("hung");
    await cluster.advance(30_000);
    expect([reasonOf(leader), leader.node.metrics.value.role, transfers()]).toEqual(["applicationHung", "follower", 1]);
    await expect(follower.node.transferLeadership(leader.id)).rejects.toThrow("it is unfit");
    engineOf(leader).reportApplication("well");
    await cluster.advance(2_000);
    expect(await cluster.leader()).toBe(leader);
    expect(cluster.eventsOf(leader.id, "NodeUnfit", "NodeFit")).toMatchObject([
      { type: "NodeUnfit", reason: "applicationHung" },
      { type: "NodeFit" },
    ]);
  });

  test("waits longer each time before it leads again, if it hangs whenever it leads", async () => {
    await open();
    await favourLeader();
    const waits: number[] = [];
    for (let round = 0; round < 4; round += 1) {
      engineOf(leader).reportApplication("hung");
      await cluster.advance(300);
      engineOf(leader).reportApplication("well");
      const since = cluster.clock.now();
      await cluster.until(() => leader.node.metrics.value.role === "leader", "its leadership", 60_000);
      waits.push(Math.floor((cluster.clock.now() - since) / 10_000));
    }
    expect(waits).toEqual([0, 1, 2, 4]);
  });

  test("stays the leader if no other voter is fit", async () => {
    await open();
    for (const run of [follower, third]) engineOf(run).reportApplication("hung");
    await cluster.advance(200);
    engineOf(leader).reportApplication("hung");
    await cluster.advance(10_000);
    expect([await cluster.leader(), transfers()]).toEqual([leader, 0]);
  });

  test("leaves every election to a fit voter", async () => {
    await open();
    engineOf(follower).reportApplication("hung");
    for (let round = 0; round < 10; round += 1) {
      await cluster.advance(2_000);
      const { id } = await cluster.leader();
      cluster.network.isolate(id);
      await cluster.advance(2_000);
      cluster.network.heal();
    }
    expect(cluster.eventsOf(follower.id, "PreVoteStarted")).toEqual([]);
  });

  test("is elected if only its log can win, and then hands over", async () => {
    await open();
    engineOf(follower).reportApplication("hung");
    cluster.crash(third.id);
    await leader.node.propose("x");
    cluster.crash(leader.id);
    await cluster.start(third.id);
    await cluster.advance(4_000);
    expect(cluster.eventsOf(follower.id, "LeadershipLost")).toMatchObject([{ reason: "transferred" }]);
    expect(await cluster.node(third.id).read("")).toEqual(["x"]);
  });
});

test("a follower whose application is behind refuses calls until it is well", async () => {
  await open();
  engineOf(follower).reportApplication("behind");
  await cluster.settle();
  await expect(follower.node.propose("x")).rejects.toMatchObject({ name: "NotLeaderError", leaderId: leader.id });
  engineOf(follower).reportApplication("well");
  await cluster.settle();
  await expect(follower.node.propose("x")).resolves.toMatchObject({ value: 1 });
});

/** Crashes a node, and leaves its disk without a commit index. It then applies its log again while it runs. */
function crashAndForget(id: string): void {
  cluster.crash(id);
  cluster.disk(id).image.commit = null;
}

describe("a restarted node with a long log and no stored commit index", () => {
  test("gets leadership for its priority only once it has applied the log", async () => {
    await open();
    await favourLeader();
    await burst(2_000);
    crashAndForget(leader.id);
    await cluster.leader();
    costMs = { [leader.id]: 10 };
    const { node } = await cluster.start(leader.id);
    await cluster.advance(300);
    expect(reasonOf(leader)).toBe("replaying");
    await cluster.until(() => node.metrics.value.role === "leader");
    expect(node.metrics.value.applied.index).toBeGreaterThan(2_000);
    expect([reasonOf(leader), transfers()]).toEqual([null, 1]);
  });

  test("accepts the calls that it can answer in time, and refuses the others", async () => {
    await open();
    await burst(2_000);
    costMs = { [follower.id]: 10 };
    crashAndForget(follower.id);
    const { node } = await cluster.start(follower.id);
    await cluster.advance(5_000);
    const refusal = { name: "OverloadedError", message: expect.stringMatching(/about 1\d s behind/) };
    await expect(node.propose("late", { timeoutMs: 5_000 })).rejects.toMatchObject(refusal);
    await expect(node.read("", { timeoutMs: 5_000 })).rejects.toMatchObject(refusal);
    await expect(node.read("", { consistency: "stale" })).resolves.toContain("x");
    const patient = outcomeOf(node.propose("in time", { timeoutMs: 30_000 }));
    await cluster.advance(16_000);
    expect(patient.value).toMatchObject({ value: 2_001 });
  });
});

describe("a slow state machine", () => {
  test("makes a leader hand over to a node that keeps up", async () => {
    await open();
    costMs = { [leader.id]: 10 };
    await burst(2_000);
    await cluster.advance(8_000);
    expect([reasonOf(leader), leader.node.metrics.value.role]).toEqual(["lagging", "follower"]);
    await cluster.advance(13_000);
    expect([reasonOf(leader), transfers()]).toEqual([null, 1]);
  });

  test.each([
    ["a burst that takes 3 s", 2_000, 1.5],
    ["one command that takes 20 s", 1, 20_000],
  ])("stays fit during %s", async (_, count, ms) => {
    await open();
    costMs = { [leader.id]: ms };
    await burst(count);
    await cluster.advance(25_000);
    expect(cluster.eventsOf(leader.id, "NodeUnfit")).toEqual([]);
  });
});

describe("an async apply that hangs, or takes many seconds for each call", () => {
  /** Whoever leads runs the job, whose proposals are the only calls. */
  async function runJob(seconds: number, everySeconds: number): Promise<void> {
    for (let second = 0; second < seconds; second += everySeconds) {
      for (const { node } of cluster.runs) if (node.metrics.value.role === "leader") outcomeOf(node.propose("x"));
      await cluster.advance(1_000 * everySeconds);
    }
  }

  /** Lets the calls end, which the stop of a node waits for. */
  async function openWithCosts(costsOf: () => Record<string, number>): Promise<AsyncDisposable> {
    await open();
    costMs = costsOf();
    return { [Symbol.asyncDispose]: () => ((costMs = {}), cluster.advance(600_000)) };
  }

  const cases = [
    [600_000, 1],
    [20_000, 1],
    [6_000, 1],
    [15_000, 30],
  ];

  test.each(cases)("makes a leader hand over: %d ms for a command, every %d s", async (ms, everySeconds) => {
    await using _ = await openWithCosts(() => ({ [leader.id]: ms }));
    await runJob(90, everySeconds);
    const successor = await cluster.leader();
    expect([successor.id === leader.id, transfers()]).toEqual([false, 1]);
    expect(cluster.eventsOf(leader.id, "NodeUnfit")).toMatchObject([{ reason: "lagging" }]);
    const write = outcomeOf(successor.node.propose("y"));
    await cluster.advance(100);
    expect(write.value).toBeDefined();
  });

  test.each(cases)("moves no leadership if all are that slow: %d ms, every %d s", async (ms, everySeconds) => {
    await using _ = await openWithCosts(() => ({ [leader.id]: ms, [follower.id]: 0.9 * ms, [third.id]: 1.1 * ms }));
    await runJob(300, everySeconds);
    expect(cluster.eventsOf(leader.id, "NodeUnfit")).not.toEqual([]);
    expect(transfers()).toBe(0);
  });

  test("leaves the member fit, and willing to lead, once the call has ended", async () => {
    await using _ = await openWithCosts(() => ({ [follower.id]: 50_000 }));
    await burst(1);
    await cluster.advance(47_000);
    expect(reasonOf(follower)).toBe("lagging");
    const listed = new Set<string>();
    follower.node.metrics.subscribe(({ problems }) => problems.forEach(({ code }) => listed.add(code)));
    await cluster.advance(5_000);
    expect([...listed]).toEqual(["applyStalled"]);
    outcomeOf(leader.node.transferLeadership(follower.id));
    await cluster.advance(1_000);
    expect([reasonOf(follower), follower.node.metrics.value.role]).toEqual([null, "leader"]);
  });
});

describe("a cluster in which all nodes are unfit", () => {
  test("keeps its leader while state machines of about the same speed are behind", async () => {
    await open();
    costMs = { [leader.id]: 10, [follower.id]: 9.8, [third.id]: 11 };
    await burst(2_000);
    await cluster.advance(10_000);
    expect(cluster.runs.map(reasonOf)).toEqual(["lagging", "lagging", "lagging"]);
    await cluster.advance(15_000);
    expect([...cluster.runs.map(reasonOf), transfers()]).toEqual([null, null, null, 0]);
  });

  test("elects a leader at once after a restart, and keeps it during the replay", async () => {
    await open();
    await burst(2_000);
    costMs = everywhere(10);
    for (const id of cluster.ids) crashAndForget(id);
    for (const id of cluster.ids) await cluster.start(id);
    await cluster.advance(1_100);
    const { term } = follower.node.metrics.value;
    expect([leader, follower, third].map(reasonOf)).toEqual(["replaying", "replaying", "replaying"]);
    await cluster.advance(25_000);
    expect([(await cluster.leader()).node.metrics.value.term, transfers()]).toEqual([term + 1, 0]);
  });

  test("replaces a leader within one and a quarter election timeouts", async () => {
    await open();
    for (const { full } of cluster.runs) full.next("ENOSPC");
    await cluster.advance(200);
    cluster.crash(leader.id);
    await cluster.advance(1_250);
    expect([follower, third].map(({ node }) => node.metrics.value.role).sort()).toEqual(["follower", "leader"]);
  });
});

test("a sole voter is never unfit", async () => {
  await open({ ids: ["a"] });
  costMs = everywhere(10);
  await burst(2_000);
  engineOf(leader).reportApplication("hung");
  await cluster.advance(8_000);
  const write = outcomeOf(leader.node.propose("x", { timeoutMs: 1_000 }));
  await cluster.advance(15_000);
  expect(write.error).toMatchObject({ reason: "timeout" });
  expect(await leader.node.read("")).toHaveLength(2_001);
  expect(cluster.eventsOf("a", "NodeUnfit")).toEqual([]);
});

describe("a disk that works through a burst", () => {
  const proposeMegabytes = ({ node }: NodeRun) => node.propose("x".repeat(2 << 20), { timeoutMs: 60_000 });
  afterEach(() => cluster.ids.forEach((id) => cluster.disk(id).releaseSync()));

  test("costs no leadership, unless it hangs for ten times `storageStallMs`", async () => {
    await open();
    cluster.disk(leader.id).holdSync();
    await proposeMegabytes(leader);
    await cluster.advance(9_800);
    expect([reasonOf(leader), transfers()]).toEqual([null, 0]);
    await cluster.advance(2_000);
    expect([reasonOf(leader), transfers()]).toEqual(["storageStalled", 1]);
  });

  test("makes no follower refuse its callers, and its first refusals invite a retry", async () => {
    await open();
    cluster.disk(follower.id).holdSync();
    await proposeMegabytes(leader);
    await cluster.advance(5_000);
    const early = outcomeOf(follower.node.propose("early", { timeoutMs: 60_000 }));
    await cluster.advance(5_500);
    await expect(follower.node.propose("late")).rejects.toMatchObject({ name: "NotLeaderError" });
    cluster.disk(follower.id).releaseSync();
    await cluster.advance(200);
    expect(early.state).toBe("resolved");
  });
});

describe("a stalled disk", () => {
  test("makes a leader hand over, unless the stall ends soon", async () => {
    await open();
    for (const [stallMs, count] of [
      [1_500, 0],
      [2_500, 1],
    ] as const) {
      cluster.disk(leader.id).holdSync();
      await leader.node.propose("x");
      await cluster.advance(stallMs);
      expect([reasonOf(leader), transfers()]).toEqual(["storageStalled", count]);
      cluster.disk(leader.id).releaseSync();
      await cluster.advance(200);
      expect(reasonOf(leader)).toBeNull();
    }
  });

  test("does not make a leader hand over if the election would need its vote", async () => {
    await open();
    cluster.crash(third.id);
    cluster.disk(leader.id).holdSync();
    outcomeOf(leader.node.propose("x"));
    await cluster.advance(5_000);
    expect([reasonOf(leader), transfers()]).toEqual(["storageStalled", 0]);
    cluster.disk(leader.id).releaseSync();
  });

  test("on a follower delays a dispatch if it is short, and refuses the dispatch without effect if it lasts", async () => {
    await open({ ids: ["a"] });
    const peers = { x: { address: "", priority: 1 }, y: "", z: "" };
    const disk = new MemoryDisk({ clock: cluster.clock });
    const openStore = (id: string, storage = new MemoryStorage()) => {
      const node = { id, peers, storage, transport: cluster.network.transport(), clock: cluster.clock };
      return openReplicated({ node, reducer: (sum: number, by: number) => sum + by, initial: 0 });
    };
    const stores = await Promise.all([openStore("x"), openStore("y"), openStore("z", new MemoryStorage(disk))]);
    const [x, , z] = stores;
    await cluster.advance(5_000);
    await z.dispatch(0);
    const dispatchInStall = async (stallMs: number) => {
      disk.holdSync();
      await x.dispatch(0);
      await cluster.advance(1_200);
      const outcome = outcomeOf(z.dispatch(1));
      await cluster.advance(stallMs - 1_200);
      disk.releaseSync();
      await cluster.advance(1_000);
      return outcome;
    };
    expect(await dispatchInStall(1_600)).toMatchObject({ state: "resolved" });
    const { error } = await dispatchInStall(3_000);
    expect(error).toBeInstanceOf(StorageError);
    expect(problemOf(error)).toMatchObject({ status: 503, code: "rejected" });
    expect([x.state.value, z.state.value]).toEqual([1, 1]);
    const stopped = Promise.all(stores.map((store) => store.stop()));
    await cluster.advance(10_000);
    await stopped;
  });
});
