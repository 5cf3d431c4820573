import { ofType } from "../../../lib/index.js";
import { type TransactionContext, TransactionRefusedError } from "../../../lib/open/sqlite/index.js";
import { TIMER_BYTES } from "../../../lib/store/context.js";
import { DATABASE_TIMER_BYTES, TimerIndex } from "../../../lib/sqlite/timers/timer-index.js";
import { openTestDatabases } from "../../../lib/testing/index.js";
import { long } from "../../support/long.js";
import { recorded } from "../../support/recorded.js";
import { clusters } from "../members.js";
import { add, execute, NOTES, texts } from "../databases.js";
import { bugWith } from "../../support/bugs.js";

type Action = readonly [string, ...unknown[]];

const transactions = {
  add,
  execute,
  plan: ({ at, now }: TransactionContext, name: string, ms: number, action: Action) => at(name, now + ms, action),
  drop: ({ cancel }: TransactionContext, name: string) => cancel(name),
  huge: (context: TransactionContext) => add(context, "x".repeat(200_000)),
  regret({ at, cancel, now }: TransactionContext, name: string) {
    cancel(name);
    at("regretted", now, ["add", "regretted"]);
    throw new Error("no");
  },
  join({ whenGone, client, user }: TransactionContext) {
    whenGone(`leave/${client}`, ["add", `${user} has left`]);
  },
};
const PROGRAM = { migrations: [NOTES], transactions };

describe("the timers of openDatabase", () => {
  const { warnings } = clusters();
  afterEach(() => jest.restoreAllMocks());

  it("fire once and in order, also after a restart, unless they are replaced or cancelled", async () => {
    await using test = await openTestDatabases(PROGRAM);
    const db = test.member("b");
    await db.run("plan", "late", 1_000, ["add", "replaced"]);
    await db.run("plan", "late", 70_000, ["add", "late"]);
    await db.run("plan", "early", 60_000, ["add", "early"]);
    await db.run("plan", "never", 60_000, ["add", "cancelled"]);
    await db.run("drop", "never");
    await expect(db.run("regret", "early")).rejects.toThrow(TransactionRefusedError);
    for (const id of ["a", "b", "c"]) await test.restart(id);
    await test.advance(30_000);
    expect(await test.member("a").read(texts)).toEqual([]);
    await test.advance(60_000);
    for (const each of test.members) expect(await each.read(texts)).toEqual(["early", "late"]);
  });

  it("are dropped and reported if their transaction refuses, wait if it is too large, and may cancel a due one", async () => {
    await using test = await openTestDatabases({ ...PROGRAM, node: { maxCommandBytes: 100_000 } });
    const db = test.member("a");
    const fired = recorded(db.events.pipe(ofType("TimersFired")), ({ error }) => error);
    const names = recorded(db.events.pipe(ofType("TimersFired")), ({ failedNames = [] }) => failedNames);
    const actions: Action[] = [
      ["drop", "1"],
      ["add", "cancelled"],
      ["execute", "INSERT OR ROLLBACK INTO notes (id) VALUES (9), (9)"],
      ["huge"],
      ["add", "last"],
    ];
    await Promise.all(actions.map((action, at) => db.run("plan", `${at}`, 1_000, action)));
    await test.advance(3_000);
    expect(await db.read(texts)).toEqual(["last"]);
    expect(fired.notes.filter((error) => error !== null)).toEqual([expect.stringMatching("UNIQUE")]);
    expect(names.notes.flat()).toEqual(["2"]);
    expect(await db.read((sql) => sql`SELECT name FROM raft_timers`)).toEqual([{ name: "3" }]);
  });

  long(it)("wait, without holding up others, until a member has their transaction", async () => {
    await using test = await openTestDatabases({ migrations: [NOTES], transactions: { ...transactions, old: add } });
    await test.member("a").run("plan", "first", 60_000, ["old", "kept"]);
    await test.member("a").run("plan", "second", 61_000, ["add", "punctual"]);
    for (const id of ["a", "b", "c"]) await test.restart(id, PROGRAM);
    await test.advance(90_000);
    expect(await test.member("a").read(texts)).toEqual(["punctual"]);
    expect(warnings).toEqual(Array(3).fill(expect.stringMatching(/^RXRAFT_TIMER_WAITS: .*"old"/)));
    await test.restart("c", { transactions: { old: add } });
    await test.advance(5_000);
    expect(await test.member("a").read(texts)).toEqual(["punctual", "kept"]);
  });

  it("are left to a newer member if the code of an older leader fails", async () => {
    await using test = await openTestDatabases(PROGRAM);
    const id = (await test.leader()).node.id === "a" ? "b" : "a";
    const titled = ({ sql }: TransactionContext) => sql`INSERT INTO notes (title) VALUES ('fired')`;
    const db = await test.restart(id, {
      migrations: [NOTES, "ALTER TABLE notes RENAME text TO title"],
      transactions: { ...transactions, add: titled },
    });
    await db.run("plan", "new", 1_000, ["add", "fired"]);
    await test.advance(3_000);
    expect(await db.read((sql) => sql`SELECT title FROM notes`)).toEqual([{ title: "fired" }]);
    expect(warnings[0]).toMatch(/^RXRAFT_TIMER_WAITS: .*older than the schema/);
  });

  it("are rewritten or dropped by a migration, on members that lack its function too", async () => {
    await using test = await openTestDatabases(PROGRAM);
    for (const name of ["first", "obsolete", "last"]) await test.member("a").run("plan", name, 60_000, ["add", name]);
    await test.restart("b", {
      migrations: [NOTES, ""],
      timerMigrations: {
        2: ([call, text]: [string, string], name) => (name === "obsolete" ? null : [call, text.toUpperCase()]),
      },
    });
    await test.advance(10_000);
    await test.restart("c");
    await test.advance(60_000);
    for (const db of test.members) expect(await db.read(texts)).toEqual(["FIRST", "LAST"]);
    expect(warnings).toEqual([]);
  });

  long(it)("stay as they are, with one warning, if a migration has no function for them", async () => {
    const events: unknown[] = [];
    const reporter = (event: { type: string }) => void (event.type === "TimersNotMigrated" && events.push(event));
    await using test = await openTestDatabases({ ...PROGRAM, node: { reporter } });
    await test.member("a").run("plan", "t", 60_000, ["add", "kept"]);
    for (const id of ["a", "b", "c"]) await (await test.restart(id, { migrations: [NOTES, ""] })).read(texts);
    await test.advance(70_000);
    expect(await test.member("a").read(texts)).toEqual(["kept"]);
    expect(events).toMatchObject([{ version: 2, count: 1 }]);
    expect(warnings).toEqual([expect.stringMatching(/^RXRAFT_TIMERS_NOT_MIGRATED: .*timerMigrations.2/)]);
  });

  it("need no function for a migration that only adds tables, columns or indexes", async () => {
    const additions = [
      "CREATE TABLE tags (name); --> statement-breakpoint\ncreate unique index by_name ON tags (name);",
      "PRAGMA foreign_keys = OFF; BEGIN; ALTER TABLE main.`tags` ADD `drop` DEFAULT '; DROP'; COMMIT",
      "ALTER TABLE tags ADD COLUMN size CHECK (size > 0); CREATE VIRTUAL TABLE words USING fts5(text)",
    ];
    const others = [
      "-- the arguments are now cents",
      "ALTER TABLE tags ADD cents; UPDATE tags SET cents = 100 * size",
      'ALTER TABLE tags RENAME cents TO "add"',
      "CREATE TRIGGER tidy AFTER INSERT ON tags BEGIN DELETE FROM notes; END",
      "CREATE TABLE labels (name); DROP TABLE tags",
    ];
    const migrations = [NOTES, ...additions, ...others];
    await using test = await openTestDatabases({ ...PROGRAM, ids: ["a"] });
    await test.member("a").run("plan", "t", 3_600_000, ["add", "kept"]);
    await (await test.restart("a", { migrations })).run("add", "migrated");
    const versions = warnings.map((warning) => Number(/timerMigrations\.(\d+)/.exec(warning)?.[1]));
    expect(versions.map((version) => migrations[version - 1])).toEqual(others);
  });

  it("refuse a migration that gives them an unknown transaction, and a function without a migration", async () => {
    await using test = await openTestDatabases({ ...PROGRAM, ids: ["a"] });
    await test.member("a").run("plan", "t", 60_000, ["add", "kept"]);
    const timerMigrations = { 2: () => ["ad", "typo"] };
    await expect(openTestDatabases({ ...PROGRAM, timerMigrations })).rejects.toThrow("timerMigrations.2");
    const db = await test.restart("a", { migrations: [NOTES, ""], timerMigrations });
    await expect(db.migrate(2)).rejects.toThrow("timerMigrations.2 has failed");
    expect(db.state.value.version).toBe(1);
  });

  it("refuse an unknown transaction, and more than their room", async () => {
    await using test = await openTestDatabases({ ...PROGRAM, ids: ["a"] });
    const db = test.member("a");
    await expect(db.run("plan", "t", 1, ["ad", "typo"])).rejects.toMatchObject(bugWith('name is "ad"'));
    const limit = jest.replaceProperty(DATABASE_TIMER_BYTES, "all", 1_000);
    const outcomes = await Promise.allSettled(["1", "2", "3"].map((name) => db.run("plan", name, 60_000, ["add", ""])));
    limit.restore();
    expect(outcomes).toMatchObject([
      { status: "fulfilled" },
      { status: "fulfilled" },
      { reason: { reason: expect.stringMatching("bytes of the timers") } },
    ]);
  });

  it("may exceed the room of a reducer's timers, also in a migration", async () => {
    await using test = await openTestDatabases({ ...PROGRAM, ids: ["a"] });
    jest.replaceProperty(TIMER_BYTES, "all", 100);
    await test.member("a").run("plan", "t", 60_000, ["add", "old"]);
    const db = await test.restart("a", { migrations: [NOTES, ""], timerMigrations: { 2: () => ["add", "new"] } });
    await test.advance(61_000);
    expect(await db.read(texts)).toEqual(["new"]);
  });

  it("are loaded and fired by a member that has less room than they take", async () => {
    await using test = await openTestDatabases({ ...PROGRAM, ids: ["a"] });
    for (const name of ["1", "2"]) await test.member("a").run("plan", name, 60_000, ["add", name]);
    jest.replaceProperty(DATABASE_TIMER_BYTES, "all", 100);
    const db = await test.restart("a");
    await test.advance(61_000);
    expect(await db.read(texts)).toEqual(["1", "2"]);
  });

  it("are not read again after a migration that leaves them alone", async () => {
    await using test = await openTestDatabases({ ...PROGRAM, ids: ["a"] });
    await test.member("a").run("plan", "t", 60_000, ["add", "kept"]);
    const load = jest.spyOn(TimerIndex.prototype, "add");
    const db = await test.restart("a", { migrations: [NOTES, "ALTER TABLE notes ADD title"] });
    await db.migrate(2);
    expect(load).toHaveBeenCalledTimes(1); // for the start
    await test.advance(61_000);
    expect(await db.read(texts)).toEqual(["kept"]);
  });

  it("run the will of a client that stops or falls silent, and not that of one that stays", async () => {
    await using test = await openTestDatabases(PROGRAM);
    const joined = async (user: string) => {
      const client = await test.connect({ grant: { user, allow: true }, state: false });
      await client.dispatch(["join"]);
      return client;
    };
    const [ann, bob] = [await joined("ann"), await joined("bob"), await joined("cy")];
    await ann.stop();
    test.cutOff(bob);
    await test.advance(2_000);
    expect(await test.member("a").read(texts)).toEqual(["ann has left"]);
    await test.advance(20_000);
    for (const db of test.members) expect(await db.read(texts)).toEqual(["ann has left", "bob has left"]);
  });
});
