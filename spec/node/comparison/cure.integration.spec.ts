import { TimerTable } from "../../../lib/store/coordination/timer-table.js";
import { msgpackCodec } from "../../../lib/base/codec/index.js";
import { Contexts, TIMER_BYTES } from "../../../lib/store/context.js";
import { DivergedError, type ReadOptions, type ReducerContext, whileHolding, whileLeader } from "rxraft";
import { closeChunks } from "../../../lib/base/chunks.js";
import { NO_NOTE, noteText, parseNote } from "../../../lib/node/engine/comparison/note.js";
import { MemoryDisk } from "../../../lib/node/storage/memory.js";
import { openRemoteStore } from "../../../lib/remote/client/remote-store.js";
import { rightsOf } from "../../../lib/remote/member/rights.js";
import { DEFAULT_SERVICE_LIMITS, StoreService } from "../../../lib/remote/member/service.js";
import { requireCoordinationService } from "../../../lib/store/coordination/coordination-service.js";
import { MemoryLink } from "../../../lib/testing/memory-link.js";
import type { Querying } from "../../../lib/store/queries/interface.js";
import { long } from "../../support/long.js";
import { type AnyStore, type Program, RolloutCluster } from "../../support/rollout-cluster.js";

const times = (factor: number, node = {}): Program => ({
  initial: 0,
  reducer: (cents: number, more: number) => cents + factor * more,
  node,
});

async function backUp(cluster: RolloutCluster, id: string, options: ReadOptions = {}): Promise<void> {
  const { meta, chunks } = await cluster.run(cluster.store(id).node.exportSnapshot(options));
  let bytes = 0;
  for await (const { length } of chunks) bytes += length;
  await closeChunks(chunks);
  expect(bytes).toBe(meta.bytes);
}

async function takeSnapshots(cluster: RolloutCluster): Promise<void> {
  for (const id of cluster.ids) await cluster.run(cluster.store(id).node.takeSnapshot());
}

async function add(cluster: RolloutCluster, ids: readonly string[], program: Program): Promise<void> {
  for (const id of ids) {
    cluster.disks.set(id, new MemoryDisk());
    await cluster.start(id, { ...program, node: { ...program.node, peers: undefined } });
  }
  const { node } = await cluster.leader();
  await cluster.run(node.changeMembership({ add: Object.fromEntries(ids.map((id) => [id, id])) }));
  await cluster.settle();
}

const installers = (cluster: RolloutCluster) => cluster.eventsOf("SnapshotInstalled").map(({ nodeId }) => nodeId);

afterEach(() => jest.restoreAllMocks());

describe("a backup", () => {
  it("of a changed replay that is served warns, and leaves the repair possible", async () => {
    const cluster = await RolloutCluster.started(times(1), {}, ["a"]);
    await cluster.dispatch(5);
    await cluster.settle();
    cluster.crash("a");
    await cluster.start("a", times(100, { compare: { strict: false } }));
    await backUp(cluster, "a");
    await cluster.settle();
    expect(cluster.comparisonOf("a")?.changedReplays).toEqual(["a"]);
    expect(cluster.eventsOf("BackupInDoubt")).toHaveLength(1);
    expect(cluster.warnings.at(-1)).toContain("the backup may have a wrong state");
    expect((await cluster.start("a", times(1))).state.value).toBe(5);
  });

  it("of a majority with the wrong code leaves the repair possible", async () => {
    const cluster = await RolloutCluster.started(times(100), { c: times(1) });
    await cluster.dispatch(5);
    await cluster.settle();
    await backUp(cluster, "a");
    await cluster.rollOut(times(1, { compare: { strict: false } }), ["a", "b"]);
    expect(cluster.states).toEqual([5, 5, 5]);
  });

  it("of a suspended member must be asked for, and leaves the repair possible", async () => {
    const cluster = await RolloutCluster.started(times(1), {}, ["a", "b"]);
    await cluster.dispatch(5);
    await cluster.settle();
    await cluster.start("b", times(100));
    await expect(backUp(cluster, "b")).rejects.toThrow(DivergedError);
    await backUp(cluster, "b", { consistency: "stale" });
    expect((await cluster.start("b", times(1))).state.value).toBe(5);
  });

  it("of an outvoted member must be asked for, and warns", async () => {
    const cluster = await RolloutCluster.started(times(1), { c: times(100) });
    await cluster.dispatch(5);
    await cluster.settle();
    for (const id of ["a", "b"]) await backUp(cluster, id);
    await expect(backUp(cluster, "c")).rejects.toThrow(DivergedError);
    await expect(backUp(cluster, "c")).rejects.toThrow("consistency=stale");
    await expect(backUp(cluster, "c", { consistency: "stale", maxStalenessMs: 1_000 })).rejects.toThrow(DivergedError);
    await backUp(cluster, "c", { consistency: "stale" });
    await cluster.settle(100);
    expect(cluster.eventsOf("BackupInDoubt").map(({ nodeId }) => nodeId)).toEqual(["c"]);
    expect((await cluster.start("c", times(1))).state.value).toBe(5);
  });
});

describe("an outvoted member", () => {
  it("answers none of the calls that began before it knew", async () => {
    const cluster = await RolloutCluster.started(times(1), { c: times(100) });
    await cluster.lead("a");
    await cluster.dispatch(5);
    const store = cluster.store("c");
    const answers: { isOutvoted: boolean; outcome: unknown }[] = [];
    const isOutvoted = () => cluster.comparisonOf("c")?.outvoted.includes("c") === true;
    const note = (outcome: unknown) => void answers.push({ isOutvoted: isOutvoted(), outcome });
    cluster.network.setFaults({ delayMs: [10, 10] });
    while (!isOutvoted()) {
      for (const call of [store.read(), store.dispatch(1)]) call.then(note, note);
      await cluster.clock.advance(7);
    }
    await cluster.settle();
    const late = answers.filter((each) => each.isOutvoted).map(({ outcome }) => (outcome as Error).name);
    expect(new Set(late)).toEqual(new Set(["DivergedError", "ProposalIndeterminateError"]));
  });

  it.each([
    [true, "stale", []],
    [false, "live", ["holder", "leader"]],
  ])("with strict: %s is %s, and runs the jobs %j", async (strict, connection, jobs) => {
    const node = { compare: { strict } };
    const cluster = await RolloutCluster.started(times(1, node), { c: times(100, node) });
    await cluster.lead("c");
    const store = cluster.store("c");
    const running = new Set<string>();
    const errors: unknown[] = [];
    const job = (name: string) => () => (running.add(name), () => void running.delete(name));
    whileLeader(store, job("leader"));
    whileHolding(store, "outbox", job("holder"), { ttlMs: 60_000, onError: (error) => void errors.push(error) });
    await cluster.until(() => running.size === 2);
    await cluster.dispatch(5);
    await cluster.until(() => cluster.comparisonOf("c")?.outvoted.length === 1);
    await cluster.settle(1_500);
    expect([store.connection.value, [...running].sort()]).toEqual([connection, jobs]);
    expect(errors.some((error) => (error as Error).cause instanceof DivergedError)).toBe(strict);
  });
});

describe("a reducer that has read the clock", () => {
  const reading = (id: string): Program => ({ initial: [], reducer: (all: number[]) => [...all, id.charCodeAt(0)] });
  const cured: Program = {
    context: true,
    initial: [],
    reducer: (all: number[], _: unknown, { now }: ReducerContext) => [...all, now],
  } as Program;
  const differing = async () => {
    const cluster = await RolloutCluster.started(reading("a"), { b: reading("b"), c: reading("c") });
    await cluster.dispatch("order");
    await cluster.settle();
    return cluster;
  };

  it("is cured by the steps of the manual, which keep the leader's times", async () => {
    const cluster = await differing();
    await takeSnapshots(cluster);
    await cluster.rollOut(cured);
    await cluster.lead("a");
    for (const [old, fresh] of [
      ["b", "d"],
      ["c", "e"],
    ] as const) {
      await cluster.run(cluster.store("a").node.changeMembership({ remove: [old] }));
      await cluster.stop(old);
      await cluster.settle();
      await add(cluster, [fresh], cured);
    }
    expect(["a", "d", "e"].map((id) => cluster.store(id).state.value as unknown)).toEqual([[97], [97], [97]]);
    expect(cluster.comparisonOf("a")?.verdict).toBe("equal");

    // A leader that has never seen the difference knows of it too, also after a restart.
    await cluster.start("e", { ...cured, node: { peers: undefined } });
    await cluster.settle();
    await cluster.lead("e");
    await add(cluster, ["f"], cured);
    expect(cluster.store("f").state.value).toEqual([97]);
    expect(cluster.eventsOf("ActionLacksTime")).toEqual([]);
  });

  it("may still assign to `now` for an action that has no time", () => {
    const occasion = { now: 0, seed: 0, user: "", client: null };
    const contexts = new Contexts(new TimerTable(TIMER_BYTES), msgpackCodec());
    expect(contexts.run(occasion, 1, "", (context) => Object.assign(context, { now: 7 }).now)).toBe(7);
  });

  it("says so if it gets the context without a snapshot", async () => {
    const cluster = await differing();
    await cluster.start("a", cured);
    await cluster.settle();
    expect(cluster.eventsOf("ActionLacksTime").map(({ nodeId }) => nodeId)).toEqual(["a"]);
    expect(cluster.warnings.filter((warning) => warning.includes("1970"))).toHaveLength(1);
  });
});

describe("a new member", () => {
  /** Its members have 5 in a snapshot, but a replay with their present code gives 500. */
  const edited = async (ids: readonly string[]) => {
    const cluster = await RolloutCluster.started(times(1), {}, ids);
    await cluster.dispatch(5);
    await cluster.settle();
    await takeSnapshots(cluster);
    await cluster.rollOut(times(100));
    await cluster.settle();
    return cluster;
  };

  it("replays the log if members have never differed", async () => {
    const cluster = await RolloutCluster.started(times(1));
    await cluster.dispatch(5);
    await cluster.replace("c", times(1));
    await cluster.settle();
    expect([cluster.states, installers(cluster)]).toEqual([[5, 5, 5], []]);
  });

  it.each([[["b"]], [["b", "c"]]])(
    "whose replay differs gets the leader's state, and outvotes nobody: %j",
    async (ids) => {
      const cluster = await edited(["a"]);
      await add(cluster, ids, times(100));
      expect(installers(cluster).sort()).toEqual(ids);
      expect(cluster.eventsOf("ComparisonChanged").flatMap(({ comparison }) => comparison.outvoted)).toEqual([]);
      expect(cluster.comparisonOf("a")?.verdict).toBe("equal");
      await cluster.dispatch(1);
      await cluster.start("b", times(100, { peers: undefined }));
      await cluster.settle();
      for (const id of ["a", ...ids]) expect(cluster.store(id).state.value).toBe(105);
    },
  );

  it("shows the leader's state at once, although no action follows", async () => {
    const cluster = await edited(["a", "b", "c"]);
    const queries = { cents: ({ state }: { state: number }) => state };
    const store = (await cluster.replace("c", { ...times(100), queries })) as AnyStore & Querying<typeof queries>;
    const followed = store.follow("cents");
    followed.subscribe();
    await cluster.settle();
    const answers = [store.query("cents"), store.query("cents", undefined, { consistency: "stale" })];
    expect(installers(cluster)).toEqual(["c"]);
    expect([store.state.value, followed.value, ...(await cluster.run(Promise.all(answers)))]).toEqual([5, 5, 5, 5]);
  });

  it("passes the leader's state on to its clients, although no action follows", async () => {
    const cluster = await edited(["a", "b", "c"]);
    const store = await cluster.replace("c", times(100));
    const service = new StoreService({
      coordinationService: requireCoordinationService(store.node),
      store: store as never,
      limits: DEFAULT_SERVICE_LIMITS,
      onError: () => undefined,
    });
    const wire = { service: () => service, isUp: () => true };
    const link = new MemoryLink("c", wire, { id: "i".repeat(16), owner: "x" }, rightsOf("read"));
    const settings = { clock: cluster.clock, random: () => 0, hasState: true, version: 0, requestTimeoutMs: 10_000 };
    const client = await cluster.run(openRemoteStore([link], settings));
    const before = client.state.value;
    await cluster.settle();
    expect([before, client.state.value]).toEqual([500, 5]);
  });

  long(it)("gets it after a lost disk too, while actions go on", async () => {
    const cluster = await edited(["a", "b", "c"]);
    await cluster.lead("a");
    cluster.network.setFaults({ delayMs: [2, 2] });
    await cluster.replace("c", times(100));
    const calls = [];
    for (let n = 0; n < 500; n += 1) {
      calls.push(cluster.store("a").dispatch(1));
      await cluster.clock.advance(7);
    }
    await cluster.run(Promise.all(calls));
    await cluster.settle();
    expect([cluster.states, installers(cluster)]).toEqual([[50_005, 50_005, 50_005], ["c"]]);
  });

  it("is remembered across a restart", () => {
    const note = { ...NO_NOTE, isNew: true, differedThrough: 7 };
    expect(parseNote(noteText(note))).toEqual(note);
    expect(noteText({ ...NO_NOTE, isOutvoted: true })).toBe("1 1");
  });
});

it("a member whose state can't be compared warns once", async () => {
  const cluster = await RolloutCluster.started({
    initial: new Set(),
    reducer: (all: Set<number>, n: number) => new Set(all).add(n),
    stateCodec: { encode: (all: Set<number>) => Uint8Array.from(all), decode: (bytes) => new Set(bytes) },
  });
  for (const n of [1, 2]) {
    await cluster.dispatch(n);
    await cluster.settle();
  }
  expect(
    cluster
      .eventsOf("StateNotCompared")
      .map(({ nodeId }) => nodeId)
      .sort(),
  ).toEqual(["a", "b", "c"]);
  expect(cluster.warnings).toEqual(Array(3).fill(expect.stringContaining("give the store the option `comparable`")));
});
