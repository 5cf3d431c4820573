import { Mirror, type Rows } from "../../../lib/store/coordination/mirror.js";
import { overviewOf, rowsOf } from "../../../lib/store/coordination/overview.js";
import { applicationAt } from "../../../lib/ops/dashboard/application.js";
import { framesOf, NO_CLUSTER } from "../../../lib/ops/dashboard/cluster.js";
import { countThrough, endOf, isEvent, type Moment, stateItem } from "../../../lib/ops/dashboard/facts.js";
import { History } from "../../../lib/ops/dashboard/history.js";
import { incidentsOf } from "../../../lib/ops/dashboard/incidents.js";
import { openRecording, saveRecording } from "../../../lib/ops/dashboard/recording.js";
import { clock, partsOf } from "../../../lib/ops/dashboard/words.js";
import type { LockChange } from "../../../lib/core/application-events.js";
import { ofType, onSchedule } from "../../../lib/index.js";
import { defined } from "../../support/defined.js";
import { long } from "../../support/long.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { pipeStatus, waitingPipe } from "../../support/pipe-status.js";
import { StoreCluster } from "../../support/store-cluster.js";
import { ScriptedCluster } from "./scripted-cluster.js";

const LATEST = endOf(9e13);

/** The history of a page that has just connected to each member. */
function watch(cluster: StoreCluster): History {
  const history = new History();
  for (const id of cluster.ids) {
    const { metrics, events } = cluster.member(id).store;
    history.add(id, stateItem(metrics.value), cluster.clock.wallTime());
    events.subscribe((event) => history.add(id, event, event.wallTime));
  }
  return history;
}

function tablesOf(cluster: StoreCluster, id: string) {
  const { service, store } = cluster.member(id);
  const rows = defined(rowsOf(service.coordinationService) ?? undefined);
  return { type: "rows", rows, runId: store.metrics.value.runId, seq: store.metrics.value.seq } as const;
}

/** Equal for equal tables. */
function contentOf(mirror: Mirror | undefined): unknown {
  const { locks, schedules, streams } = defined(mirror, "the tables");
  return structuredClone({ locks, schedules, streams });
}

function applicationIn(history: History, moment: Moment) {
  const frames = framesOf(history);
  const cluster = frames[countThrough(frames, moment) - 1] ?? NO_CLUSTER;
  return applicationAt({ history, moment, cluster, metrics: history.metricsAt(moment) });
}
const overviewIn = (history: History, moment: Moment) =>
  overviewOf(defined(applicationIn(history, moment)?.sources), "");
const storiesOf = (history: History): string[] =>
  incidentsOf(framesOf(history)).flatMap(({ text }) => (text.includes("won the") ? [] : partsOf(text).join("")));

describe("the tables of a real member", () => {
  /** Takes, queues for, gives up and loses locks, runs schedules, and opens and closes streams. */
  async function work(cluster: StoreCluster, look: () => void): Promise<void> {
    const pass = async (ms: number): Promise<void> => {
      await cluster.clock.advance(ms);
      look();
    };
    const [one, two, three] = [await cluster.connect(), await cluster.connect(), await cluster.connect()];
    for (const { store, clock } of cluster.ids.map((id) => cluster.member(id)))
      onSchedule(store, "*/2 * * * * *", () => undefined, { name: "own", clock });
    await pass(2_100);
    onSchedule(three.store, "*/3 * * * * *", () => new Promise((done) => three.clock.schedule(700, () => done(0))), {
      name: "any",
      anywhere: true,
    });
    const lock = await cluster.run(one.store.lock("x"));
    await pass(100);
    for (const [{ store }, timeoutMs] of [
      [two, 60_000],
      [one, 1_500],
      [three, 60_000],
    ] as const) {
      outcomeOf(store.lock("x", { timeoutMs }));
      await pass(100);
    }
    await pass(2_000);
    await cluster.run(lock.release());
    await pass(100);
    two.clock.kill();
    for (let i = 0; i < 22; i += 1) await pass(500);
    await cluster.run(one.store.stop());
    await pass(100);
  }

  long(it.each([0, 5, 29]))(
    "are known at every moment from fetch %i alone, forwards, backwards and in a recording",
    async (fetched) => {
      const cluster = await StoreCluster.started();
      for (const { store, clock } of cluster.ids.map((id) => cluster.member(id)))
        onSchedule(store, "0 3 * * *", () => undefined, { name: "night", clock });
      const history = watch(cluster);
      const seen: { moment: Moment; rows: Rows }[] = [];
      await work(cluster, () => {
        const tables = tablesOf(cluster, "a");
        if (seen.length === fetched) history.ledgerOf("a")?.anchor(tables);
        seen.push({ moment: defined(history.facts.at(-1)), rows: tables.rows });
      });
      expect(seen).toHaveLength(30);
      const endMs = cluster.clock.wallTime();
      const expectAt = (source: History, moment: Moment, rows: Rows): void =>
        expect(contentOf(source.ledgerOf("a")?.at(moment)?.mirror)).toEqual(contentOf(new Mirror().add(rows)));
      for (const { moment, rows } of [...seen, ...seen.toReversed()]) expectAt(history, moment, rows);
      for (const { moment, rows } of [defined(seen[20]), defined(seen[3])]) {
        const opened = await openRecording(await saveRecording({ history, endMs, cursor: moment }));
        expect([...opened.history.problems]).toEqual([]);
        expectAt(opened.history, LATEST, defined(seen.at(-1)).rows);
        expectAt(opened.history, defined(opened.cursor ?? undefined), rows);
      }
    },
  );

  it("are those of the event `seq`, although the member has applied more than it has told", async () => {
    const cluster = await StoreCluster.started();
    const history = watch(cluster);
    const { store } = cluster.member("a");
    const fetches: ReturnType<typeof tablesOf>[] = [];
    store.events.pipe(ofType("EntriesApplied")).subscribe(() => fetches.push(tablesOf(cluster, "a")));
    await cluster.run(store.lock("x"));
    expect(fetches.at(-1)?.rows.claims).toEqual([]);
    history.ledgerOf("a")?.anchor(defined(fetches.at(-1)));
    expect(overviewIn(history, LATEST).locks.items).toMatchObject([{ name: "x", queueLength: 0 }]);
  });

  it("list a client once, whichever members it has called, and tell who has got the lock of a dead one", async () => {
    const cluster = await StoreCluster.started();
    const history = watch(cluster);
    for (const id of cluster.ids) history.ledgerOf(id)?.anchor(tablesOf(cluster, id));
    const [dead, heir] = [await cluster.connect({ hasState: false }), await cluster.connect()];
    await cluster.run(Promise.all([dead.store.lock("outbox"), cluster.member("c").store.lock("own")]));
    const inherited = heir.store.lock("outbox");
    await cluster.clock.advance(200);
    cluster.member("a").service.close();
    await cluster.clock.advance(5_000);
    expect(overviewIn(history, LATEST).clients.items).toMatchObject([
      { owner: "1", hasStream: false, holds: 1, waits: 0 },
      { owner: "2", count: 1, members: ["b"], holds: 0, waits: 1 },
    ]);

    dead.clock.kill();
    const lock = await cluster.run(inherited);
    const time = clock(defined(history.facts.find(({ item }) => item.type === "LockExpired")).timeMs);
    expect(storiesOf(history)).toEqual([`1 stopped renewing outbox; 2 has held it since ${time}.`]);
    await cluster.run(lock.release());
    expect(storiesOf(history)).toEqual([`1 stopped renewing outbox; 2 got it at ${time}.`]);
  });
});

describe("the application on the page", () => {
  let cluster: ScriptedCluster;
  let history: History;
  let index: number;
  beforeEach(() => {
    [cluster, history, index] = [new ScriptedCluster(), new History(), 100];
    for (const node of "abc")
      cluster.emit(node, "TablesCounted", { isLoaded: true, locks: 0, claims: 0, schedules: 0 });
  });

  /** Lets a second pass, and returns the moment after the changes. */
  function change(nodes: string, ...changes: [LockChange["change"], string, string, Partial<LockChange>?][]): Moment {
    [cluster.timeMs, index] = [cluster.timeMs + 1000, index + 1];
    const full = changes.map(([change, name, owner, more]) => ({
      index,
      change,
      name,
      owner,
      user: null,
      place: 0,
      token: 1,
      ttlMs: 1,
      ...more,
    }));
    for (const node of nodes) cluster.emit(node, "LocksChanged", { changes: full });
    return deliver();
  }
  function deliver(): Moment {
    for (const event of cluster.events.splice(0)) history.add(event.nodeId, event, event.wallTime);
    return endOf(cluster.timeMs);
  }
  const namesAt = (moment: Moment, source = history) => overviewIn(source, moment).locks.items.map(({ name }) => name);
  const claim = { name: "fetched", owner: "r", user: null, token: 1, ttlMs: 1 };

  it("comes from the member that is furthest, and from the output of `rxraft events` too", async () => {
    const first = cluster.lines;
    const moment = change("b", ["granted", "x", "r1"]);
    expect(namesAt(moment)).toEqual(["x"]);
    const last = JSON.stringify(history.facts.at(-1)?.item);
    expect(namesAt(moment, (await openRecording(new Blob([first, last]))).history)).toEqual(["x"]);
  });

  it("is unknown after a gap until the tables come, which may overtake their events", () => {
    change("abc", ["granted", "x", "r1"]);
    const before = defined(history.facts.at(-1)); // a missed event may follow in the same millisecond
    for (const node of "abc") cluster.emit(node, "PeerContacted");
    cluster.events.length = 0;
    const after = change("abc", ["granted", "y", "r1"]);
    expect(applicationIn(history, after)?.sources).toBeUndefined();

    const { seq } = defined(history.metricsAt(after).get("a"));
    const claims = [claim, { ...claim, name: "y" }, { ...claim, name: "z" }];
    history.ledgerOf("a")?.anchor({ type: "rows", runId: "run-1", seq: seq + 1, rows: { claims } });
    history.ledgerOf("b")?.anchor({ type: "rows", runId: "run-0", seq, rows: {} });
    history.ledgerOf("c")?.anchor({ type: "failed", failure: "too old" });
    const last = change("abc", ["granted", "z", "r1"]);
    expect([before, after, last].map((moment) => namesAt(moment))).toEqual([
      ["x"],
      ["fetched", "y"],
      ["fetched", "y", "z"],
    ]);
    expect(applicationIn(history, last)).toMatchObject({ unknown: ["b"], failures: new Map([["too old", ["c"]]]) });
  });

  it("keeps its past when writes push the events out of the history, also in a recording", async () => {
    history = new History(600_000);
    const moments = [
      change("abc", ["granted", "x", "r1"]),
      change("abc", ["released", "x", "r1"], ["granted", "y", "r1"]),
    ];
    for (let i = 0; i < 300; i += 1, cluster.timeMs += 1) cluster.write();
    deliver();
    expect(history.facts.filter(({ item }) => isEvent(item) && item.type === "LocksChanged").length).toBeLessThan(6);
    const opened = await openRecording(await saveRecording({ history, endMs: cluster.timeMs, cursor: null }));
    for (const source of [history, opened.history])
      expect(
        moments.map((moment) =>
          source
            .ledgerOf("a")
            ?.at(moment)
            ?.mirror.rows()
            .claims.map(({ name }) => name),
        ),
      ).toEqual([["x"], ["y"]]);
  });

  it("forgets its oldest changes when they outgrow their space, and stays right", () => {
    history = new History(600_000);
    const moments = Array.from({ length: 400 }, (_, i) => change("a", ["granted", `${i}`, "r1"]));
    const sizeAt = (i: number) => history.ledgerOf("a")?.at(defined(moments[i]))?.mirror.locks.size;
    expect([sizeAt(399), sizeAt(10), sizeAt(350)]).toEqual([400, undefined, 351]);
  });

  it("shows nothing after a broken line of a recording's tables", async () => {
    for (const name of ["x", "y", "z"]) change("a", ["granted", name, "r1"]);
    const text = await (await saveRecording({ history, endMs: cluster.timeMs, cursor: null })).text();
    const opened = (await openRecording(new Blob([text.replace('"name":"y"', '"name":7')]))).history;
    expect(opened.skipped).toBe(1);
    const moments = opened.facts.filter(({ item }) => item.type === "LocksChanged");
    expect(moments.map((moment) => opened.ledgerOf("a")?.at(moment)?.mirror.locks.size)).toEqual([
      1,
      undefined,
      undefined,
    ]);
  });

  it("is absent if the nodes have no locks", () => {
    cluster = new ScriptedCluster();
    expect(applicationIn(history, deliver())).toBeNull();
  });

  it("tells the locks of one dead holder as one incident, and counts many", () => {
    const { timeMs } = change("abc", ["expired", "x", "r1"], ["granted", "x", "r2", { place: 1, token: 2 }]);
    change("abc", ["expired", "y", "r1"], ["expired", "w", "r9", { place: 1, token: null }]);
    change(
      "abc",
      ...["1", "2", "3", "4"].map((name): Parameters<typeof change>[1] => [
        "expired",
        name,
        "tab\u2063",
        { user: "ann" },
      ]),
    );
    change("abc", ["expired", "z", "the wait after a recovery"]);
    expect(storiesOf(history)).toEqual([
      `r1 stopped renewing x and y; r2 has held x since ${clock(timeMs)}; nobody was waiting for y.`,
      "ann (tab) stopped renewing 4 locks.",
    ]);
  });

  it("tells each failing job and an overdue slot once", () => {
    for (const name of ["x", "y", "x"]) {
      cluster.timeMs += 1000;
      cluster.emit("a", "JobEnded", { name, slot: null, attempt: 1, outcome: "failed", error: "no", ms: 20 });
    }
    for (const node of "abc") cluster.emit(node, "SlotsOverdue", { count: 1, slots: [{ name: "z", slot: 0 }] });
    deliver();
    expect(storiesOf(history)).toEqual([
      'The job "x" (attempt 1) has failed on a after 20 ms: no. This recurred for 2 s.',
      'The job "y" (attempt 1) has failed on a after 20 ms: no.',
      'The schedule "z" has not started its slot 1970-01-01T00:00:00.000Z; check the process that runs the schedule, or if it is retired, run rxraft reset-schedule.',
    ]);
  });

  it("shows the pipes of the furthest member with their holders, and those that wait anywhere, also in a recording", async () => {
    cluster.emit("a", "PipesMeasured", { pipes: [pipeStatus("retired"), waitingPipe("hook"), waitingPipe("new")] });
    cluster.emit("b", "EntriesApplied", { to: { index: 100, term: 1 } });
    cluster.emit("b", "PipeStarted", { name: "hook" });
    cluster.emit("b", "PipesMeasured", { pipes: [pipeStatus("hook", { backlog: 2 })] });
    const moment = change("abc", ["granted", "pipe/hook", "c"]);
    const opened = await openRecording(await saveRecording({ history, endMs: cluster.timeMs, cursor: moment }));
    for (const source of [history, opened.history]) {
      expect([...source.problems]).toEqual([]);
      expect(applicationIn(source, LATEST)?.pipes).toMatchObject([
        { name: "hook", backlog: 2, holder: { owner: "c" } },
        { name: "new", waitsFor: "c is too old", holder: null },
      ]);
    }
  });

  it("takes no measurement of pipes for a change, and skips a malformed one", () => {
    deliver();
    const { length } = history.changes;
    cluster.emit("a", "PipesMeasured", { pipes: [pipeStatus("hook")] });
    cluster.emit("a", "PipesMeasured", { pipes: [pipeStatus("hook", { ageMs: "old" as never })] });
    deliver();
    expect([history.changes.length, history.skipped]).toEqual([length, 1]);
  });

  it("tells each warning of a pipe once, although the members' numbers differ", () => {
    for (const [code, text] of [
      ["RXRAFT_PIPE_BACKLOG", '"x" lags by'],
      ["RXRAFT_PIPE_BACKLOG", '"y" lags by'],
      ["RXRAFT_PIPE_OVERFLOW", '"x" has lost'],
    ] as const)
      for (const [i, node] of ["a", "b", "c"].entries())
        cluster.emit(node, "WarningRaised", { code, message: `the pipe ${text} ${5 + i}` });
    deliver();
    expect(storiesOf(history)).toEqual([
      'The pipe "x" lags by 5.',
      'The pipe "y" lags by 5.',
      'The pipe "x" has lost 5.',
    ]);
  });

  it("tells failing timers once for all members, and neither other timers nor wills", () => {
    for (const error of [null, "no", "no"]) {
      [cluster.timeMs, index] = [cluster.timeMs + 1000, index + 1];
      for (const node of "abc") {
        cluster.emit(node, "ClientsGone", { index, clients: [7] });
        cluster.emit(node, "TimersFired", { index, count: 2, failed: error === null ? 0 : 1, error });
      }
    }
    deliver();
    expect(storiesOf(history)).toEqual(["Entry 102 has fired 2 timers; 1 failed: no. This recurred for 1 s."]);
    expect([...history.problems]).toEqual([]);
  });
});
