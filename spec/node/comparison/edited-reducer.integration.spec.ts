import { firstValueFrom } from "rxjs";
import { DivergedError, whileLeader } from "rxraft";
import { NO_NOTE, noteText, parseNote } from "../../../lib/node/engine/comparison/note.js";
import { MemoryDisk, MemoryStorage } from "../../../lib/node/storage/memory.js";
import { defined } from "../../support/defined.js";
import { BOOKED, booking, BOOKINGS, REWRITTEN } from "../../support/desks.js";
import { type Program, RolloutCluster } from "../../support/rollout-cluster.js";

const limit = (desks: number, node = {}): Program => ({ initial: {}, reducer: booking(desks), node });
const LENIENT = { compare: { strict: false } };

async function booked(ids?: readonly string[], program = limit(1)) {
  const cluster = await RolloutCluster.started(program, {}, ids);
  for (const each of BOOKINGS) await Promise.allSettled([cluster.dispatch(each)]);
  await cluster.settle(2_000);
  return cluster;
}

const imageOf = (cluster: RolloutCluster, id: string) => defined(cluster.disks.get(id)).image;
const codesOf = (cluster: RolloutCluster) => cluster.eventsOf("WarningRaised").map(({ code }) => code);

afterEach(() => jest.restoreAllMocks());

describe("an edited reducer in a cluster", () => {
  it.each(["stop", "crash"] as const)(
    "fails at each start after a %s, and the old code has lost nothing",
    async (end) => {
      const cluster = await booked();
      await cluster.lead("a");
      await cluster[end]("a");
      for (const user of ["cat", "dan"]) {
        await expect(cluster.start("a", limit(2))).rejects.toThrow(DivergedError);
        await cluster.dispatch([user, user]);
      }
      await cluster.rollOut(limit(1), ["a"]);
      await cluster.settle();
      expect(cluster.states).toEqual(Array(3).fill({ ...BOOKED, cat: "cat", dan: "dan" }));
      expect(cluster.comparisonOf("a")).toMatchObject({ verdict: "equal", outvoted: [] });
    },
  );

  it("fails again and again although the leader has compacted its log", async () => {
    const cluster = await booked(undefined, limit(1, { snapshotPolicy: { entries: 20, keepEntries: 0 } }));
    await cluster.stop("a");
    await cluster.settle();
    for (let n = 0; n < 50; n += 1) await cluster.dispatch([`u${n}`, `e${n}`]);
    expect(imageOf(cluster, "b").compacted.index).toBeGreaterThan(imageOf(cluster, "a").lastLog.index);
    for (let start = 0; start < 3; start += 1)
      await expect(cluster.start("a", limit(2))).rejects.toThrow(DivergedError);

    // It takes the snapshot after all if the majority needs that.
    await cluster.stop("c");
    await cluster.start("a", limit(2));
    await cluster.run(cluster.store("b").dispatch(["cat", "d3"], { timeoutMs: 30_000 }));
  });

  it("rolls out with the migration that its error shows", async () => {
    const cluster = await booked();
    const start = cluster.start("a", { ...limit(2), version: 1 });
    await expect(start).rejects.toThrow("version: 1, versionOf: () => 0, migrations: { 1: { before: oldReducer, up:");
    await expect(start).rejects.toThrow("strict: false");
    await expect(start).rejects.toThrow(/not deterministic.*version of Node\.js.*edited `comparable`.*start empty/);
    const migrations = { 1: { before: booking(1), up: (state: unknown) => state } };
    await cluster.rollOut({ ...limit(2), version: 1, versionOf: () => 0, migrations });
    await cluster.settle();
    await cluster.dispatch(["ann", "d3"]);
    await cluster.settle(500);
    expect(cluster.states).toEqual(Array(3).fill({ ...BOOKED, d3: "ann" }));
  });

  it("only votes while the majority needs it, and fails once that is back", async () => {
    const cluster = await booked();
    await expect(cluster.start("a", limit(2))).rejects.toThrow(DivergedError);
    const edited = await cluster.start("b", limit(2));
    const job = jest.fn();
    whileLeader(edited, job, { onError: () => undefined });
    await cluster.settle();
    await cluster.run(cluster.store("c").dispatch(["cat", "d3"]));
    for (const call of [() => edited.dispatch(["ann", "d4"]), () => edited.read({ consistency: "stale" })]) {
      const outcome = cluster.run(call());
      await expect(outcome).rejects.toThrow(DivergedError);
      await expect(outcome).rejects.toThrow("b serves nothing");
    }
    await expect(cluster.run(edited.node.takeSnapshot())).rejects.toThrow(DivergedError);
    expect([edited.connection.value, cluster.comparisonOf("b")?.isSuspended]).toEqual(["stale", true]);

    const failure = new Promise((error) => edited.state.subscribe({ error }));
    await cluster.start("a", limit(1));
    expect(await cluster.run(failure)).toMatchObject({ cause: expect.any(DivergedError) as unknown });
    expect(cluster.warnings).toContainEqual(expect.stringContaining("b does not serve"));
    expect(job).not.toHaveBeenCalled();
    expect(await cluster.run(cluster.store("a").read())).toEqual({ ...BOOKED, d3: "cat" });
  });

  it("stops no right member whose state becomes that of a suspended one", async () => {
    const latest = (factor: number): Program => ({ initial: 0, reducer: (_: number, n: number) => factor * n });
    const cluster = await RolloutCluster.started(latest(1));
    await cluster.dispatch(5);
    await cluster.settle();
    await cluster.stop("b");
    await cluster.start("a", latest(2));
    await cluster.settle();
    for (const isRestarted of [false, true]) {
      if (isRestarted) await cluster.start("c", latest(1));
      await cluster.run(cluster.store("c").dispatch(0, { timeoutMs: 30_000 }));
      await cluster.settle();
      expect(await cluster.run(cluster.store("c").read())).toBe(0);
    }
  });

  it("is suspected of a member whose `comparable` was edited, unless `version` is raised", async () => {
    const cluster = await booked(undefined, { ...limit(1), comparable: (desks: unknown) => ({ data: desks }) });
    const edited = { ...limit(1), comparable: (desks: unknown) => ({ data: [desks] }) };
    await expect(cluster.start("a", edited)).rejects.toThrow(
      "If only `comparable` or `stateCodec` was edited, raise `version`",
    );
    await cluster.rollOut({ ...edited, version: 1, versionOf: () => 0 });
    expect(cluster.states).toEqual(Array(3).fill(BOOKED));
  });

  describe("on all members at once", () => {
    async function restartAll(cluster: RolloutCluster, program: Program) {
      for (const id of cluster.ids) await cluster.stop(id);
      for (const id of cluster.ids) await cluster.start(id, program);
      await cluster.settle();
    }
    const readAll = (cluster: RolloutCluster) => cluster.run(Promise.all(cluster.running.map((each) => each.read())));

    it("shows the replayed state to nobody, at any start", async () => {
      const cluster = await booked();
      for (let start = 0; start < 2; start += 1) {
        await restartAll(cluster, limit(2));
        for (const store of cluster.running) {
          const seen = jest.fn();
          store.state.subscribe(seen);
          store.transitions.subscribe(seen);
          await expect(cluster.run(store.read())).rejects.toThrow(DivergedError);
          await expect(cluster.run(store.dispatch(["cat", "d3"]))).rejects.toThrow(/old code.*strict: false/);
          expect(() => store.state.value as unknown).toThrow(DivergedError);
          await expect(cluster.run(firstValueFrom(store.actions({ from: 1 })))).rejects.toThrow(DivergedError);
          expect(seen).not.toHaveBeenCalled();
        }
      }
    });

    it.each(["was down", "is empty"])("suspends a member that %s, once it has the same wrong state", async (kind) => {
      const cluster = await RolloutCluster.started(limit(1));
      await cluster.stop("c");
      await cluster.settle();
      for (const each of BOOKINGS) await Promise.allSettled([cluster.dispatch(each)]);
      await cluster.settle();
      if (kind === "is empty") cluster.disks.set("c", new MemoryDisk());
      await restartAll(cluster, limit(2));
      await expect(cluster.run(cluster.store("c").read())).rejects.toThrow(DivergedError);
      await expect(cluster.run(cluster.store("c").node.takeSnapshot())).rejects.toThrow(DivergedError);
      expect(cluster.store("c").metrics.value.unfitReason).toBe("outvoted");
      cluster.crash("c");
      cluster.network.partition(["c"], ["a", "b"]);
      await cluster.start("c", limit(2));
      cluster.network.heal();
      await expect(cluster.run(cluster.store("c").read({ consistency: "stale" }))).rejects.toThrow(DivergedError);
      await restartAll(cluster, limit(1));
      expect(await readAll(cluster)).toEqual(Array(3).fill(BOOKED));
    });

    it("takes no snapshot, even if its policy wants one, so the next start is refused too", async () => {
      const cluster = await booked();
      await restartAll(cluster, limit(2, { snapshotPolicy: { entries: 1 } }));
      expect(cluster.eventsOf("SnapshotStarted")).toEqual([]);
    });

    const migrations = { 1: { before: booking(1), up: (state: unknown) => state } };
    it.each([
      ["the old code", limit(1), BOOKED],
      ["a migration", { ...limit(2), version: 1, migrations }, BOOKED],
      ["strict: false", limit(2, LENIENT), REWRITTEN],
    ])("ends with %s, and no later start is refused", async (_, program, state) => {
      const cluster = await booked();
      await restartAll(cluster, limit(2));
      await restartAll(cluster, program);
      expect(await readAll(cluster)).toEqual(Array(3).fill(state));
      await restartAll(cluster, { ...program, node: {} });
      expect(await readAll(cluster)).toEqual(Array(3).fill(state));
    });
  });

  it("serves the replayed state with strict: false", async () => {
    const cluster = await booked();
    expect(await cluster.run((await cluster.start("a", limit(2, LENIENT))).read())).toEqual(REWRITTEN);
  });

  it.each(["1 0 ", "1 0 0"])("only warns if an earlier release may have served it: %j", async (beginning) => {
    const cluster = await booked();
    await cluster.stop("a");
    const image = imageOf(cluster, "a");
    image.commit = { ...defined(image.commit), note: defined(image.commit?.note).replace(/^1 0 00/, beginning) };
    expect(await cluster.run((await cluster.start("a", limit(2))).read())).toEqual(REWRITTEN);
    expect(cluster.warnings[0]).toContain("has led to another state");
  });

  it("only warns if it may have been served with `compare: false`", async () => {
    const cluster = await booked();
    await cluster.start("a", limit(2, { compare: false }));
    expect(await cluster.run((await cluster.start("a", limit(2))).read())).toEqual(REWRITTEN);
  });

  it("is known by a note that earlier releases read", () => {
    const digest = { index: 70, digest: "a".repeat(16), rules: "b".repeat(16), isBinding: true };
    const text = noteText({ ...NO_NOTE, digest });
    expect(text).toMatch(/^1 0 \d{1,16} [\da-f]{16} [\da-f]{16}$/);
    expect(parseNote(text)?.digest).toEqual(digest);
  });
});

describe("a reducer that reads the date", () => {
  const on = (day: string): Program => ({ initial: [], reducer: (days: string[]) => [...days, day] });

  it.each([[["a", "b", "c"]], [["a", "b"]]])("suspends %j after a power cut, until strict: false", async (ids) => {
    const cluster = await booked(undefined, on("monday"));
    for (const id of cluster.ids) cluster.crash(id);
    for (const id of ids) await cluster.start(id, on("tuesday"));
    await cluster.settle();
    for (const id of ids) await expect(cluster.run(cluster.store(id).read())).rejects.toThrow(DivergedError);

    for (const id of ids) await cluster.start(id, { ...on("tuesday"), node: LENIENT });
    await cluster.dispatch(null);
    for (const id of ids) await cluster.run(cluster.store(id).node.takeSnapshot());
    await cluster.rollOut(on("wednesday"), ids);
    for (const id of ids) expect(await cluster.run(cluster.store(id).read())).toHaveLength(4);
  });

  it("is refused even if the members have differed since they last agreed", async () => {
    const by = (id: string, first: string): Program => ({
      initial: "",
      reducer: (all: string) => (all ? all + id : first),
    });
    const cluster = await RolloutCluster.started(by("a", "1"), { b: by("b", "1"), c: by("c", "1") });
    for (const action of [1, 2]) {
      await cluster.dispatch(action);
      await cluster.settle(3_000);
    }
    await expect(cluster.start("a", by("a", "2"))).rejects.toThrow(DivergedError);
  });
});

describe("an edited reducer of a sole member", () => {
  it("gives joining members the kept state, and never the replayed one", async () => {
    const cluster = await booked(["a"]);
    await cluster.start("a", limit(2));
    await cluster.start("a", limit(2));
    cluster.disks.set("b", new MemoryDisk());
    const seen: unknown[] = [];
    (await cluster.start("b", limit(2, { peers: undefined }))).state.subscribe((state) => seen.push(state));
    await cluster.run((await cluster.leader()).node.changeMembership({ add: { b: "b" } }));
    await cluster.settle();
    expect(seen).toEqual([{}, BOOKED]);
  });

  it("keeps the state through a crash right after the start", async () => {
    const cluster = await booked(["a"]);
    await cluster.start("a", limit(2));
    cluster.crash("a");
    expect((await cluster.start("a", limit(2))).state.value).toEqual(BOOKED);
  });

  it("does not start after a crash, and the old code has lost nothing", async () => {
    const cluster = await booked(["a"]);
    await cluster.start("a", limit(1));
    cluster.crash("a");
    await expect(cluster.start("a", limit(2))).rejects.toThrow(DivergedError);
    await expect(cluster.start("a", limit(2))).rejects.toThrow("version: 1, versionOf: () => 0, migrations");
    expect((await cluster.start("a", limit(1))).state.value).toEqual(BOOKED);
  });

  it.each([1, 2])("keeps the state, and says so, after a start with the limit %i has failed", async (desks) => {
    const cluster = await booked(["a"]);
    const transport = cluster.network.transport();
    jest.spyOn(transport, "start").mockRejectedValue(new RangeError("the port is in use"));
    await expect(cluster.start("a", limit(desks, { transport }))).rejects.toThrow(RangeError);
    expect((await cluster.start("a", limit(2))).state.value).toEqual(BOOKED);
    await cluster.settle();
    expect(codesOf(cluster)).toEqual(["RXRAFT_STATE_KEPT"]);
    expect(parseNote(imageOf(cluster, "a").commit?.note)?.differedThrough).toBeGreaterThan(0);
  });

  it("keeps what it has served after a changed replay if another edit follows", async () => {
    const cluster = await booked(["a"]);
    cluster.crash("a");
    await cluster.start("a", limit(2, LENIENT));
    for (const user of ["ann", "cat"]) await Promise.allSettled([cluster.dispatch([user, "d3"])]);
    await cluster.rollOut(limit(2));
    expect(imageOf(cluster, "a").snapshot).toBeNull();
    expect((await cluster.start("a", limit(3))).state.value).toEqual({ ...REWRITTEN, d3: "cat" });
  });

  it("puts off snapshots if it serves a changed replay that an earlier release may have served", async () => {
    const cluster = await booked(["a"]);
    cluster.crash("a");
    const image = imageOf(cluster, "a");
    image.commit = { ...defined(image.commit), note: defined(image.commit?.note).replace(/^1 0 00/, "1 0 0") };
    await cluster.start("a", limit(2, { snapshotPolicy: { entries: 20 } }));
    for (let n = 0; n < 30; n += 1) await cluster.dispatch([`u${n}`, `e${n}`]);
    expect(image.snapshot).toBeNull();
  });

  it("gives up on a final state that takes too long, within a second", async () => {
    const cluster = await booked(["a"]);
    const storage = new MemoryStorage(cluster.disks.get("a"));
    const save = jest.spyOn(storage.finalStateSlot, "save").mockReturnValue(new Promise(() => undefined));
    await cluster.start("a", limit(1, { storage }));
    await cluster.settle();
    const startedAt = cluster.clock.now();
    await cluster.stop("a");
    expect(save).toHaveBeenCalled();
    expect(cluster.clock.now() - startedAt).toBeLessThan(1_000);
  });
});

describe("a member that has diverged", () => {
  it.each([
    ["puts off its snapshots, so that the right code repairs it", {}, "bob"],
    ["follows its snapshot policy with strict: false", LENIENT, "ann"],
  ])("%s", async (_, compare, owner) => {
    const node = { snapshotPolicy: { entries: 20 }, ...compare };
    const cluster = await RolloutCluster.started(limit(1, node), { c: limit(2, node) });
    await cluster.lead("a");
    for (const each of BOOKINGS) await Promise.allSettled([cluster.dispatch(each)]);
    await cluster.settle();
    for (let n = 0; n < 50; n += 1) await cluster.dispatch([`u${n}`, `e${n}`]);
    expect((await cluster.start("c", limit(1, node))).state.value).toMatchObject({ d2: owner });
    await cluster.settle();
    await cluster.dispatch(["last", "f"]);
    await cluster.settle(500);
    expect(imageOf(cluster, "c").snapshot).not.toBeNull();
  });
});

describe("a raised version", () => {
  const raised = { ...limit(1), version: 1 };

  it("warns without `versionOf` on each member that starts beside older ones", async () => {
    const cluster = await booked();
    for (const id of cluster.ids) {
      await cluster.start(id, raised);
      await cluster.settle(3_000);
    }
    expect(codesOf(cluster)).toEqual(Array(2).fill("RXRAFT_VERSION_OF_MISSING"));
    expect(cluster.warnings).toEqual([expect.stringContaining("on b, c."), expect.stringContaining("on c.")]);
  });

  it("warns also if its first action has stopped the others at once", async () => {
    const cluster = await booked();
    await cluster.run((await cluster.start("a", raised)).dispatch(["cat", "d3"], { timeoutMs: 20_000 }));
    await cluster.settle();
    expect(codesOf(cluster)).toEqual(["RXRAFT_VERSION_OF_MISSING"]);
  });

  it.each([
    ["`versionOf`", { versionOf: () => 0 }],
    ["a migration", { migrations: { 1: { before: booking(1), up: (state: unknown) => state } } }],
  ])("does not warn with %s", async (_, options) => {
    const cluster = await booked();
    await cluster.start("a", { ...raised, ...options });
    await cluster.settle();
    expect(cluster.warnings).toEqual([]);
  });
});
