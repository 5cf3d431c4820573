import { defer, EMPTY, NEVER, Subscription, throwError } from "rxjs";
import type { LockChange } from "../../lib/core/application-events.js";
import {
  type EventOf,
  type EventType,
  initialMetrics,
  onSchedule,
  type RaftEvent,
  reduceMetrics,
  whileHolding,
  whileLeader,
} from "../../lib/index.js";
import { defined } from "../support/defined.js";
import { long } from "../support/long.js";
import { StoreCluster } from "../support/store-cluster.js";

let cluster: StoreCluster;
/** Those of all members and clients. */
let events: RaftEvent[];
const reporter = (event: RaftEvent): void => void events.push(event);
const quiet = { onError: () => undefined };

beforeEach(async () => {
  events = [];
  cluster = await StoreCluster.started({ node: { reporter } });
});

function told<K extends EventType>(id: string, ...types: K[]): EventOf<K>[] {
  return events.filter(({ nodeId, type }) => nodeId === id && types.includes(type as K)) as EventOf<K>[];
}

const lockChanges = (id: string): LockChange[] => told(id, "LocksChanged").flatMap(({ changes }) => changes);
const brief = ({ owner, change, place }: LockChange): string => `${owner} ${change} ${place}`;
const numbersOf = (id: string) => defined(cluster.member(id).store.metrics.value.application);

describe("the facts of the log", () => {
  test("every member tells who waits, who leaves the queue, who dies, and who holds the lock then", async () => {
    const [holder, next, last] = [
      await cluster.connect({ grant: { user: "ann", locks: true }, hasState: false }),
      await cluster.connect(),
      await cluster.connect(),
    ];
    const { fencingToken: token } = await cluster.run(holder.store.lock("job"));
    const waiting = next.store.lock("job");
    await cluster.clock.advance(100);
    await cluster.run(last.store.lock("job", { timeoutMs: 500 }).catch(() => undefined));
    await cluster.clock.advance(20_000); // renewals
    expect(numbersOf("a")).toMatchObject({ locks: 1, claims: 2, fullness: 2 / 10_000 });
    cluster.kill(holder);
    await cluster.run((await cluster.run(waiting)).release());
    await cluster.clock.advance(200);

    expect(lockChanges("a").map(brief)).toEqual([
      "1 granted 0",
      "2 queued 1",
      "3 queued 2",
      "3 released 2",
      "1 expired 0",
      "2 granted 1",
      "2 released 0",
    ]);
    for (const id of cluster.ids) {
      expect(lockChanges(id)).toEqual(lockChanges("a"));
      const { index } = defined(lockChanges(id)[4]);
      expect(told(id, "LockExpired")).toMatchObject([{ index, name: "job", owner: "1", user: "ann", token }]);
      expect(numbersOf(id)).toMatchObject({ locks: 0, claims: 0, locksGranted: 2, locksExpired: 1 });
      const folded = events.filter(({ nodeId }) => nodeId === id).reduce(reduceMetrics, initialMetrics());
      expect(folded).toEqual(cluster.member(id).store.metrics.value);
    }
  });

  test("a waiting caller that dies is a change, but no dead holder", async () => {
    await cluster.run(cluster.member("a").store.lock("job"));
    const waiter = await cluster.connect();
    waiter.store.lock("job").catch(() => undefined);
    await cluster.clock.advance(100);
    cluster.kill(waiter);
    await cluster.clock.advance(12_000);
    expect([lockChanges("b").map(brief), told("b", "LockExpired")]).toEqual([
      ["a granted 0", "1 queued 1", "1 expired 1"],
      [],
    ]);
  });

  test("a change follows the EntriesApplied of its entry, and precedes the answer to the caller", async () => {
    const { store } = cluster.member("b");
    const { fencingToken: index } = await cluster.run(store.lock("job").finally(() => events.push(defined(events[0]))));
    const types = events.filter((event) => event.nodeId === "b" || event === events[0]).map(({ type }) => type);
    expect(types.lastIndexOf("LocksChanged")).toBeLessThan(types.lastIndexOf("NodeStarted"));
    const applied = told("b", "EntriesApplied").find(({ to }) => to.index >= index);
    expect(defined(told("b", "LocksChanged")[0]).seq).toBeGreaterThan(defined(applied).seq);
  });

  test("many locks at once take few events, of at most 500 changes", async () => {
    const { store } = await cluster.leader();
    await cluster.run(Promise.all(Array.from({ length: 1_200 }, (_, i) => store.lock(`lock ${i}`))));
    await cluster.clock.advance(100);
    for (const type of ["LocksChanged", "OwnLocksChanged"] as const) {
      const lengths = told(store.node.id, type).map(({ changes }) => changes.length);
      expect(lengths.reduce((sum, length) => sum + length)).toBe(1_200);
      expect([Math.max(...lengths) <= 500, lengths.length < 20]).toEqual([true, true]);
    }
  });

  test("a restart reports its tables as loaded, and no change again", async () => {
    const { store } = await cluster.connect();
    await cluster.run(store.lock("job"));
    await cluster.run(store.dispatch("one", { key: "first" }));
    await cluster.clock.advance(200);
    await cluster.run(cluster.member("c").store.stop());
    events = [];
    await cluster.start("c");
    await cluster.clock.advance(1_000);
    const index = defined(told("c", "NodeStarted")[0]).applied.index;
    expect(told("c", "TablesCounted", "LocksChanged")).toMatchObject([
      { type: "TablesCounted", isLoaded: true, index, locks: 1, claims: 1, sessions: 1, keys: 1 },
    ]);
  });

  test("an installed snapshot reports its tables as loaded, and later changes follow", async () => {
    const [{ store }, { id }] = [await cluster.leader(), await cluster.follower()];
    await cluster.run(store.node.upgrade());
    cluster.network.isolate(id);
    const lock = await cluster.run(store.lock("job"));
    const { last } = await cluster.run(store.node.takeSnapshot());
    store.node.compactLog(last.index);
    await cluster.clock.advance(100);
    events = [];
    cluster.network.heal();
    await cluster.until(() => numbersOf(id).locks === 1);
    await cluster.run(lock.release());
    await cluster.until(() => numbersOf(id).locks === 0);
    expect(told(id, "SnapshotInstalled", "TablesCounted", "LocksChanged")).toMatchObject([
      { type: "SnapshotInstalled" },
      { type: "TablesCounted", isLoaded: true, index: last.index, locks: 1 },
      { type: "LocksChanged", changes: [{ change: "released" }] },
      { type: "TablesCounted", isLoaded: false, locks: 0 },
    ]);
  });

  test("seq and the numbers are the same without a listener", async () => {
    const play = async (): Promise<unknown> => {
      const { store } = cluster.member("a");
      await cluster.run((await cluster.run(store.lock("job"))).release());
      await cluster.clock.advance(100);
      return [store.metrics.value.seq, store.metrics.value.application];
    };
    const heard = await play();
    cluster = await StoreCluster.started();
    expect(await play()).toEqual(heard);
  });

  test("no event has the id of a claim or of a client, the secret of a session, a key or an action", async () => {
    const { store, network } = await cluster.connect({ reporter });
    const key = "a-secret-key";
    await cluster.run(store.dispatch("a-secret-action", { key, lock: await cluster.run(store.lock("one")) }));
    whileHolding(store, "two", () => store.dispatch("another-secret-action", { key }), quiet);
    onSchedule(store, "* * * * * *", () => undefined, { name: "report", anywhere: true });
    await cluster.clock.advance(2_000);
    expect(told("client", "JobEnded")).toContainEqual(
      expect.objectContaining({ name: "two", error: "KeyReusedError" }),
    );
    expect(JSON.stringify(network.calls)).toMatch(/[0-9a-f]{32}/);
    expect(JSON.stringify(events)).not.toMatch(/secret|[0-9a-f]{32}/);
  });
});

describe("schedules", () => {
  const MINUTE = 60_000;

  test("every member tells of each slot, and a member that runs the schedule of its next one", async () => {
    const { id, store, clock } = await cluster.leader();
    onSchedule(store, "* * * * *", () => undefined, { name: "report", clock });
    await cluster.until(() => told(id, "JobEnded").length === 1, 2 * MINUTE);
    await cluster.clock.advance(200);
    const slot = defined(told(id, "JobStarted")[0]?.slot);
    const [idle, running, done] = [
      [null, 0],
      [slot, 1],
      [slot, 0],
    ].map(([lastSlot, attempt]) => ({ lastSlot, attempt, nextSlot: null }));
    for (const each of cluster.ids)
      expect(told(each, "SlotsChanged").flatMap(({ changes }) => changes)).toMatchObject([
        { name: "report", before: null, after: idle },
        { before: idle, after: running },
        { before: running, after: done },
      ]);
    expect(told(id, "SlotsChanged").at(-1)?.plans).toEqual([{ name: "report", slot: slot + MINUTE }]);
    expect(told((await cluster.follower()).id, "SlotsChanged").at(-1)?.plans).toEqual([]);
  });

  test("a slot at the end of time has no next one, and stops no member", async () => {
    const { id, store, clock } = await cluster.follower();
    onSchedule(store, "* * * * * *", () => undefined, { name: "report", clock });
    await cluster.run(store.node.propose({ type: "openSchedule", name: "report", slot: 8.64e15 - 1 } as never));
    await cluster.clock.advance(11_000); // past a look for overdue slots
    expect(told(id, "SlotsChanged")).toMatchObject([{ plans: [] }]);
    expect(store.metrics.value.runningState).toBe("running");
  });

  long(test)(
    "a slot that nobody starts is overdue after a minute, until a process runs the schedule again",
    async () => {
      const options = { name: "report", anywhere: true, ...quiet } as const;
      const first = await cluster.connect({ reporter });
      onSchedule(first.store, "*/2 * * * *", () => undefined, options);
      await cluster.until(() => told("client", "JobEnded").length === 1, 3 * MINUTE);
      await cluster.clock.advance(200);
      cluster.kill(first);
      const slot = defined(told("client", "JobEnded")[0]?.slot) + 2 * MINUTE;
      await cluster.clock.advance(slot + MINUTE - 1 - cluster.clock.wallTime());
      expect(told("a", "SlotsOverdue")).toEqual([]);
      await cluster.clock.advance(30_000);
      for (const id of cluster.ids)
        expect(told(id, "SlotsOverdue")).toMatchObject([{ count: 1, slots: [{ name: "report", slot }] }]);
      expect(numbersOf("a").overdueSlots).toBe(1);
      onSchedule((await cluster.connect()).store, "*/2 * * * *", () => undefined, options);
      await cluster.clock.advance(11_000);
      expect([told("a", "SlotsOverdue")[1]?.slots, numbersOf("a").overdueSlots]).toEqual([[], 0]);
    },
  );

  test("a run that hangs makes the next slot of the leader's schedule overdue", async () => {
    const { id, store, clock } = await cluster.leader();
    onSchedule(store, "* * * * * *", () => NEVER, { name: "report", clock, ...quiet });
    await cluster.clock.advance(MINUTE + 15_000);
    const slot = defined(told(id, "JobStarted")[0]?.slot) + 1_000;
    expect(told(id, "SlotsOverdue")).toMatchObject([{ slots: [{ name: "report", slot }] }]);
  });

  test("each attempt at a slot is a run", async () => {
    const { id, store, clock } = await cluster.leader();
    const job = onSchedule(
      store,
      "* * * * *",
      ({ attempt }) => (attempt < 3 ? Promise.reject(new Error("x".repeat(999))) : null),
      { clock, ...quiet },
    );
    await cluster.until(() => told(id, "JobEnded").length === 3, 2 * MINUTE);
    await cluster.run(job.stop());
    const run = { name: "* * * * *", slot: told(id, "JobStarted")[0]?.slot, token: store.metrics.value.term };
    expect(told(id, "JobEnded")).toMatchObject([
      { ...run, attempt: 1, outcome: "failed", error: "x".repeat(500) },
      { ...run, attempt: 2, outcome: "failed" },
      { ...run, attempt: 3, outcome: "finished" },
    ]);
    expect(told(id, "JobStarted")).toHaveLength(3);
  });
});

describe("a run of whileLeader is reported once", () => {
  const fail = (): never => {
    throw new Error("no disk");
  };
  const untilAborted = ({ signal }: { signal: AbortSignal }): Promise<never> =>
    new Promise((_, reject) => signal.addEventListener("abort", () => reject(signal.reason as Error)));

  test.each<[string, (context: { signal: AbortSignal }) => unknown, string, number, boolean?]>([
    ["resolves", () => Promise.resolve(), "finished", 0],
    ["rejects", () => Promise.resolve().then(fail), "failed", 0],
    ["throws", fail, "failed", 0],
    ["throws its signal's reason", untilAborted, "aborted", 500],
    ["returns nothing", () => undefined, "aborted", 500],
    ["returns a teardown", () => () => undefined, "aborted", 500],
    ["returns a teardown that throws", () => fail, "failed", 500],
    ["resolves with a Subscription", () => Promise.resolve(new Subscription()), "aborted", 500],
    [
      "is a generator",
      function* () {
        yield 1;
      },
      "finished",
      0,
    ],
    ["returns what can't be ended", () => 7, "failed", 0],
    ["returns an Observable that completes", () => EMPTY, "finished", 0, true],
    ["returns an Observable that errors", () => throwError(() => new Error("no disk")), "failed", 0, true],
    ["returns an Observable that goes on", () => NEVER, "aborted", 500, true],
  ])("if the job %s", async (_, job, outcome, ms, isSubscribed = false) => {
    const { id, store, clock } = await cluster.leader();
    await cluster.clock.advance(500);
    const runs = whileLeader(store, job as () => undefined, { name: "sweep", clock, ...quiet });
    if (isSubscribed) runs.subscribe({ error: () => undefined });
    await cluster.clock.settle();
    await cluster.clock.advance(500);
    await cluster.run(runs.stop());
    const run = { name: "sweep", slot: null, attempt: 1, token: store.metrics.value.term };
    expect(told(id, "JobStarted", "JobEnded")).toMatchObject([
      { type: "JobStarted", ...run },
      { type: "JobEnded", ...run, outcome, ms },
    ]);
  });

  test("but not if its Observable has no subscriber", async () => {
    const { id, store } = await cluster.leader();
    const job = jest.fn(() => defer(fail));
    whileLeader(store, job);
    await cluster.clock.advance(500);
    expect([job.mock.calls.length, told(id, "JobStarted", "JobEnded")]).toEqual([1, []]);
  });

  test("and its name must be a text", () => {
    expect(() => whileLeader(cluster.member("a").store, fail, { name: "" })).toThrow(/name.*1 to 256 characters/s);
  });
});

describe("clients", () => {
  test("a holder that is cut off tells of its loss, and of the end of its job", async () => {
    const { store, network } = await cluster.connect({ reporter, name: "r1" });
    whileHolding(store, "outbox", () => undefined, quiet);
    await cluster.clock.advance(500);
    network.isUp = false;
    await cluster.clock.advance(9_000);
    expect(told("r1", "ConnectionChanged", "OwnLocksChanged", "LockLost", "JobEnded")).toMatchObject([
      { seq: 1, term: 0, connection: "live", member: "a" },
      { locksHeld: 1 },
      { connection: "stale", reason: expect.stringContaining("a: no sign of life") },
      { type: "LockLost", name: "outbox", reason: expect.stringContaining("no renewal was confirmed"), locksHeld: 0 },
      { type: "JobEnded", outcome: "aborted" },
    ]);
    expect(store.metrics.value.application).toMatchObject({ connection: "stale", locksHeld: 0, locksLost: 1 });
  });

  test.each([true, false])("a store with state: %s tells where it has moved", async (hasState) => {
    const { store } = await cluster.connect({ reporter, hasState });
    cluster.crash("a");
    await cluster.run(store.dispatch("one"));
    await cluster.clock.advance(2_000);
    const members = told("client", "ConnectionChanged").flatMap(({ member }) => member ?? []);
    expect([members[0], members.at(-1)]).toEqual(["a", expect.stringMatching(/^[bc]$/)]);
  });

  test("a client's streams have the same hash on every member", async () => {
    const { store, network } = await cluster.connect({ grant: { user: "ann", view: (words) => words } });
    await cluster.clock.advance(100);
    expect(numbersOf("a").streams).toBe(1);
    network.breakStreams();
    await cluster.clock.advance(1_000);
    await cluster.run(store.stop());
    await cluster.clock.advance(100);
    const stream = { client: told("a", "StreamsChanged")[0]?.changes[0]?.client, owner: "1", user: "ann" };
    for (const id of ["a", "b"])
      expect(told(id, "StreamsChanged")).toMatchObject([
        { streams: 1, changes: [{ change: "opened", ...stream }] },
        { streams: 0, changes: [{ change: "closed", ...stream }] },
      ]);
  });

  test("denied calls are counted, and those of 50 ms are one event", async () => {
    const { store } = await cluster.connect({ grant: "read", members: ["a"] });
    await cluster.run(Promise.allSettled(["x", "y", "z"].map((name) => store.tryLock(name))));
    await cluster.clock.advance(49);
    expect(told("a", "RequestsDenied")).toEqual([]);
    await cluster.clock.advance(1);
    const { forbidden } = numbersOf("a").requestsDenied;
    expect(forbidden).toBeGreaterThanOrEqual(3);
    expect(told("a", "RequestsDenied")).toMatchObject([{ reason: "forbidden", count: forbidden }]);
  });
});
