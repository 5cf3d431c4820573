import { readdirSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { ActionRefusedError, type ReducerContext, systemClock } from "../../../lib/index.js";
import type { TransactionContext } from "../../../lib/open/sqlite/index.js";
import { restoreBackup, saveBackup } from "../../../lib/ops/recovery/index.js";
import { DATABASE_TIMER_BYTES, TimerIndex } from "../../../lib/sqlite/timers/timer-index.js";
import { SqliteMachine } from "../../../lib/sqlite/machine.js";
import { openTestDatabases, openTestStores } from "../../../lib/testing/index.js";
import { Dice } from "../../../lib/testing/simulation/plan.js";
import { shrink } from "../disk/support.js";
import { clockAhead, clusters, dropLog, until } from "../members.js";
import { add, NOTES, texts } from "../databases.js";
import { long } from "../../support/long.js";

/** Without a time, it cancels the timer. */
type Step = readonly [name: string, time?: number, text?: string];

function take({ at, cancel }: Pick<TransactionContext, "at" | "cancel">, steps: readonly Step[]): void {
  for (const [name, time, text = name] of steps)
    if (time === undefined) cancel(name);
    else at(name, time, ["add", text]);
}

const HOUR_MS = 3_600_000;
const PROGRAM = {
  migrations: [NOTES],
  transactions: {
    add,
    take,
    regret(context: TransactionContext, steps: readonly Step[]) {
      take(context, steps);
      throw new Error("no");
    },
    join: ({ whenGone }: TransactionContext, name: string) => whenGone(name, ["add", name]),
  },
};

describe("what a database remembers of its timers", () => {
  const cluster = clusters();
  afterEach(() => jest.restoreAllMocks());

  long(it)("gives the order of a reducer, although rows are replaced and their rowids are used again", async () => {
    type Action = ["take", Step[]] | ["add", string];
    await using databases = await openTestDatabases(PROGRAM);
    await using reducers = await openTestStores({
      ids: ["a"],
      initial: [] as string[],
      context: true,
      reducer(fired: string[], action: Action, context: ReducerContext<Action>) {
        if (action[0] === "add") return [...fired, action[1]];
        take(context, action[1]);
        return fired;
      },
    });
    const dice = new Dice(2, "timers");
    const dueAt = Math.ceil(databases.clock.wallTime()) + HOUR_MS;
    const stepsOf = (call: number): Step[] =>
      Array.from({ length: dice.whole(1, 4) }, (_, at) => {
        const name = `t${dice.whole(0, call >> 2)}`;
        return dice.whole(0, 2) === 0 ? [name] : [name, dueAt + dice.whole(0, 3), `${name} of ${call}.${at}`];
      });
    const calls = Array.from({ length: 200 }, (_, call) => stepsOf(call));
    await Promise.all(calls.map((steps) => databases.member("a").run("take", steps)));
    await expect(databases.member("b").run("regret", calls.flat())).rejects.toThrow(ActionRefusedError);
    await Promise.all(calls.map((steps) => reducers.member("a").dispatch(["take", steps])));

    const { timers, fullness } = databases.member("a").metrics.value.application ?? {};
    const restarted = await databases.restart("c");
    await databases.caughtUp();
    expect(restarted.metrics.value.application).toMatchObject({ timers, fullness });
    await databases.advance(2 * HOUR_MS);
    await reducers.advance(2 * HOUR_MS);
    const expected = reducers.member("a").state.value;
    expect(expected.length).toBeGreaterThan(20);
    for (const db of databases.members) expect(await db.read(texts)).toEqual(expected);
    for (const db of databases.members) expect(db.metrics.value.application).toMatchObject({ timers: 0 });
  });

  it("lets a full table replace a timer, but gives the room of a cancelled one only to later calls", async () => {
    await using test = await openTestDatabases({ ...PROGRAM, ids: ["a"] });
    const [db, time] = [test.member("a"), test.clock.wallTime() + HOUR_MS];
    jest.replaceProperty(DATABASE_TIMER_BYTES, "all", 500);
    await db.run("take", [["a", time]]);
    await db.run("take", [["a", time + 1]]);
    await db.run("take", [["a"], ["a", time + 2]]);
    await expect(db.run("take", [["a"], ["b", time]])).rejects.toThrow("bytes of the timers");
    await db.run("take", [["a"]]);
    await db.run("take", [["b", time]]);
    await test.advance(2 * HOUR_MS);
    expect(await db.read(texts)).toEqual(["b"]);
  });

  it("follows a will that another client takes over, and one that becomes a timer", async () => {
    await using test = await openTestDatabases({ ...PROGRAM, ids: ["a"] });
    const [db, ann, bob] = [
      test.member("a"),
      await test.connect({ state: false }),
      await test.connect({ state: false }),
    ];
    for (const name of ["timer", "taken over", "cancelled", "first", "second"]) await ann.dispatch(["join", name]);
    await bob.dispatch(["join", "taken over"]);
    await db.run("take", [["timer", test.clock.wallTime() + 60_000], ["cancelled"]]);
    await ann.stop();
    await test.advance(70_000);
    expect(await db.read(texts)).toEqual(["first", "second", "timer"]);
    await bob.stop();
    await test.advance(2_000);
    expect(await db.read(texts)).toEqual(["first", "second", "timer", "taken over"]);
    expect(db.metrics.value.application?.timers).toBe(0);
  });

  it("still fits the rows after the file is shrunk", async () => {
    await using test = await openTestDatabases({ ...PROGRAM, ids: ["a"] });
    const [db, time] = [test.member("a"), test.clock.wallTime() + 60_000];
    await db.run("take", [["a", time], ["b", time + 1], ["c", time], ["d", time], ["a"]]);
    await shrink(db);
    await db.run("take", [["c"]]);
    await test.advance(70_000);
    expect(await db.read(texts)).toEqual(["d", "b"]);
  });

  long(it)(
    "is read in slices at a start, from the leader's snapshot and from a backup, and each timer fires once",
    async () => {
      const [count, dueAt] = [600, Date.now() + HOUR_MS];
      const steps = Array.from({ length: count }, (_, at): Step => [
        `${"x".repeat(1_000)}${at}`,
        dueAt + (at % 7),
        `${at}`,
      ]);
      const members = await cluster("a", "b", "c");
      const [a, b] = await members.openAll(PROGRAM);
      await a.run("take", steps);
      await b.read(texts);
      for (const db of [a, b]) await dropLog(db);

      const added = jest.spyOn(TimerIndex.prototype, "add");
      const seenAtTurns = new Set<number>();
      const noteTurn = (resume: () => void) =>
        systemClock.yield(() => (seenAtTurns.add(added.mock.calls.length), resume()));
      const clock = { ...systemClock, yield: noteTurn };
      await members.wipe("c");
      for (const snapshotsReceived of [1, 0]) {
        await members.stop("c");
        added.mockClear();
        seenAtTurns.clear();
        const c = await members.open("c", PROGRAM, { clock });
        await c.read(texts);
        await until(c, ({ application }) => application?.timers === count);
        expect(c.metrics.value.counters).toMatchObject({ snapshotsReceived });
        expect([...seenAtTurns].filter((seen) => seen > 0 && seen < count)).toHaveLength(2);
      }

      const [restored, backup] = [await cluster("a"), `${members.nodeOf("a").dataDir}.backup`];
      await saveBackup(a, backup);
      await restoreBackup(backup, { id: "a", peers: restored.peers, dataDir: restored.nodeOf("a").dataDir });
      const later = await restored.open("a", PROGRAM, { clock: clockAhead(2 * HOUR_MS) });
      await until(later, ({ application }) => application?.timers === 0 && application.timersFired > 0);
      const expected = steps.toSorted(([, one = 0], [, other = 0]) => one - other).map(([, , text]) => text);
      expect(await later.read(texts)).toEqual(expected);
    },
  );

  it("is not read from a snapshot whose file has gone, and no empty file takes its place", async () => {
    const members = await cluster("a");
    const open = jest.spyOn(SqliteMachine.prototype, "open");
    await members.openAll(PROGRAM);
    const { disk } = open.mock.contexts[0] as SqliteMachine;
    await expect(disk.adopt({ index: 9, term: 2 })).rejects.toMatchObject({ code: "ENOENT" });
    expect(readdirSync(dirname(members.fileOf("a"))).filter((name) => name.startsWith("received"))).toEqual([]);
  });

  it("leaves no file behind if a crash has interrupted the reading of a snapshot", async () => {
    const members = await cluster("a");
    await members.openAll(PROGRAM);
    await members.stop("a");
    const directory = dirname(members.fileOf("a"));
    writeFileSync(join(directory, "received-9-2.sqlite-wal"), "");
    await members.openAll(PROGRAM);
    expect(readdirSync(directory).filter((name) => name.startsWith("received"))).toEqual([]);
  });
});
