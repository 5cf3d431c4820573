import { firstValueFrom, take, toArray } from "rxjs";
import { type TransactionContext, TransactionRefusedError } from "../../lib/open/sqlite/index.js";
import { openTestDatabases } from "../../lib/testing/index.js";
import { recorded } from "../support/recorded.js";
import { catchWarnings } from "../support/warnings.js";

const NOTES = "CREATE TABLE notes (text UNIQUE)";
const INSERT = expect.stringMatching(/^INSERT INTO notes VALUES \(\?\)$/);

const add = ({ sql }: Pick<TransactionContext, "sql">, text: string) => void sql`INSERT INTO notes VALUES (${text})`;

const transactions = {
  add,
  addTwice(context: TransactionContext, text: string) {
    add(context, text);
    expect(() => add(context, text)).toThrow("UNIQUE");
  },
  plan({ at, whenGone, now }: TransactionContext) {
    for (const name of ["first", "second"]) at(name, now + 500, ["add", "rung"]);
    whenGone("tab", ["add", "gone"]);
  },
};
const PROGRAM = { migrations: [NOTES], transactions };
const ANN = { grant: { user: "ann", allow: () => true }, state: false };
const LOGGED = { id: expect.stringMatching(/^\d+:[1-9]$/), index: expect.any(Number), now: expect.any(Number) };
const UNIQUE = expect.stringContaining("UNIQUE");

describe("the transitions of openDatabase", () => {
  it("have the user, the outcome and the statements of each call, timer and will, on every member", async () => {
    using _drops = catchWarnings(/RXRAFT_TIMER_DROPPED/);
    await using test = await openTestDatabases(PROGRAM);
    await Promise.all(test.members.map((db) => db.migrate(1)));
    const seen = test.members.map((db) => recorded(db.transitions).notes);
    const ann = await test.connect(ANN);
    await ann.dispatch(["addTwice", "tea"]);
    await expect(test.member("b").run("add", "tea")).rejects.toThrow(TransactionRefusedError);
    await ann.dispatch(["plan"]);
    await test.advance(2_000);
    await ann.stop();
    await test.advance(2_000);
    const wrote = (text: string) => ({ text: INSERT, values: [text], changes: 1 });
    const caught = { text: INSERT, values: ["tea"], error: "SQLITE_CONSTRAINT_UNIQUE" };
    const expected = [
      { origin: "dispatch", action: ["addTwice", "tea"], user: "ann", statements: [wrote("tea"), caught] },
      { origin: "dispatch", action: ["add", "tea"], refusal: UNIQUE, statements: [] },
      { origin: "dispatch", action: ["plan"], user: "ann", statements: [] },
      { origin: "timer", timer: "first", action: ["add", "rung"], statements: [wrote("rung")] },
      { origin: "timer", timer: "second", action: ["add", "rung"], refusal: UNIQUE, statements: [] },
      { origin: "will", timer: "tab", action: ["add", "gone"], statements: [wrote("gone")] },
    ];
    expect(seen[0]).toEqual(expected.map((each) => ({ ...LOGGED, ...each })));
    expect(seen).toEqual([seen[0], seen[0], seen[0]]);
    for (const { metrics } of test.members)
      expect(metrics.value.application).toMatchObject({ actionsRefused: 1, timersFailed: 1 });
  });

  it("have one value for a migration, and one for a copy of the database", async () => {
    await using test = await openTestDatabases(PROGRAM);
    const c = test.member("c");
    await c.migrate(1);
    const { notes } = recorded(c.transitions);
    const text = "CREATE TABLE tags (name)";
    const a = await test.restart("a", { migrations: [NOTES, text] });
    await a.migrate(2);
    await test.caughtUp();
    test.partition("c");
    const { index } = await a.dispatch(["add", "missed"]);
    await test.caughtUp();
    for (const { node } of [a, test.member("b")]) {
      await node.takeSnapshot();
      node.compactLog(index);
    }
    await test.advance(500);
    test.heal();
    await test.caughtUp();
    expect(notes).toEqual([
      {
        id: expect.stringMatching(/^\d+:[1-9]$/),
        index: expect.any(Number),
        origin: "migration",
        statements: [{ text, values: [] }],
      },
      { id: String(index), index, origin: "snapshot" },
    ]);
  });

  it("leave out what a savepoint has undone", async () => {
    // A number stands for an INSERT.
    const scripts = [
      [1, "SAVEPOINT a", 2, "ROLLBACK TO a", 3, "rollback transaction to savepoint [A]; -- again", 4, "RELEASE a"],
      ["SAVEPOINT a", 1, "SAVEPOINT a", 2, "ROLLBACK TO a", "RELEASE a", 3],
      ["SAVEPOINT a", 1, "SAVEPOINT b", "SAVEPOINT a", 2, "RELEASE b", "ROLLBACK TO a", 3],
      ["SAVEPOINT 'it''s'", 1, "SAVEPOINT s", 2, `/* undo */ ROLLBACK TO "it's"`, 3],
      ["SAVEPOINT é", 1, "SAVEPOINT É", 2, "ROLLBACK TO é", 3],
    ];
    function play({ sql }: TransactionContext, script: (string | number)[]) {
      void sql`DELETE FROM notes`;
      for (const step of script)
        if (typeof step === "number") void sql`INSERT INTO notes VALUES (${step})`;
        else sql(Object.assign([step], { raw: [step] }));
      return sql<{ text: number }>`SELECT text FROM notes`.map(({ text }) => text);
    }
    await using test = await openTestDatabases({ migrations: [NOTES], transactions: { play }, ids: ["a"] });
    const db = test.member("a");
    await db.migrate(1);
    const listed = recorded(db.transitions, ({ statements = [] }) => statements.flatMap(({ values }) => values));
    const rows = [];
    for (const script of scripts) rows.push(await db.run("play", script));
    expect(rows).toEqual([[1, 4], [1, 3], [3], [3], [3]]);
    expect(listed.notes).toEqual(rows);
  });

  it("leave `actions()` its marks after a restart", async () => {
    await using test = await openTestDatabases({ ...PROGRAM, ids: ["a"] });
    const { index } = await test.member("a").dispatch(["add", "tea"]);
    await expect(test.member("a").run("add", "tea")).rejects.toThrow(TransactionRefusedError);
    await test.member("a").node.takeSnapshot();
    const actions = (await test.restart("a")).actions({ from: index });
    const accepted = { index: expect.any(Number), term: expect.any(Number), action: ["add", "tea"] };
    expect(await firstValueFrom(actions.pipe(take(2), toArray()))).toStrictEqual([
      accepted,
      { ...accepted, refusal: UNIQUE },
    ]);
  });
});
