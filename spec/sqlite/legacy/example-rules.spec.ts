/** Pins how the calls apply that the SQLite example of rxraft 0.1.0 has logged. Its log has no migrations. */
import type { Context, Sql } from "../../../lib/open/sqlite/index.js";
import { recorded } from "../../support/recorded.js";
import { execute } from "../databases.js";
import { notes, PROGRAM } from "../example-0.1.0/program.js";
import { call, CLUSTER_TIME, type OldLog, oldLogs, PROPOSER_TIME, refusal } from "./old-log.js";

const DONE = { value: undefined };
const transactions = { ...PROGRAM.transactions, execute, look: ({ now }: Context) => now };
const starNew = (text: string) => ({ ...call("starNew", text), version: 2 });
const columns = (sql: Sql) =>
  sql<{ name: string }>`SELECT name FROM pragma_table_info('notes')`.map(({ name }) => name);

function expectRulesOfExample(log: OldLog, text: string): void {
  expect(log.apply(starNew(text))).toEqual([DONE]);
  expect(log.read(notes).at(-1)).toMatchObject({ text, stars: 5 });
  expect(log.run("stamp")).toEqual(refusal("current_timestamp differs between nodes"));
  expect(log.run("insist", "never")).toEqual(refusal("could undo other callers' transactions"));
  expect(log.run("look")).toEqual({ value: PROPOSER_TIME });
}

describe("a logged call of the example", () => {
  const openLog = oldLogs();
  const open = () => openLog({ migrations: PROGRAM.migrations, transactions });

  it("first runs the migrations that it needs, from the program, and undoes them if it is refused", async () => {
    const log = await open();
    expect([log.run("add", "one"), log.machine.version]).toEqual([{ value: 1 }, 1]);
    expect([log.apply(starNew("one")), log.machine.version]).toEqual([[refusal("UNIQUE")], 1]);
    expect(log.read(columns)).not.toContain("stars");
    expect([log.apply(starNew("two")), log.machine.version]).toEqual([[DONE], 2]);
    expect(log.read(notes)).toEqual([
      { id: 1, text: "one", at: PROPOSER_TIME, seed: "seed", stars: null },
      { id: 2, text: "two", at: null, seed: null, stars: 5 },
    ]);
  });

  it("keeps the example's rules and its proposer's clock until a logged migration, also across restarts", async () => {
    const log = await open();
    expectRulesOfExample(log, "one");
    await log.restart();
    expectRulesOfExample(log, "two");

    expect(log.migrate("")).toEqual(DONE);
    for (const text of ["three", "four"]) {
      expect(log.apply(starNew(text))).toEqual([refusal("last_insert_rowid() differs")]);
      expect(log.apply(call("stamp"), call("insist", text), call("look"))).toEqual([
        DONE,
        DONE,
        { value: CLUSTER_TIME },
      ]);
      await log.restart();
    }
  });

  it("keeps those rules if the first logged migration is refused, which already follows the strict ones", async () => {
    const log = await open();
    expectRulesOfExample(log, "one");
    expect(log.migrate("SELECT last_insert_rowid()")).toEqual(refusal("last_insert_rowid() differs"));
    expectRulesOfExample(log, "two");
    await log.restart();
    expectRulesOfExample(log, "three");
  });

  it.each([
    ["SELECT random()", "random differs between nodes"],
    ["SELECT randomblob(4)", "randomblob differs between nodes"],
    ["SELECT CURRENT_DATE", "current_date differs between nodes"],
    ["SELECT CURRENT_TIME", "current_time differs between nodes"],
    ["COMMIT", '"COMMIT" could undo'],
    ["/* first */ savepoint own", '"savepoint" could undo'],
    ["CREATE TABLE own (n UNIQUE ON CONFLICT ROLLBACK)", '"CONFLICT ROLLBACK" could undo'],
    ["CREATE TABLE own (n REFERENCES notes DEFERRABLE INITIALLY DEFERRED)", '"INITIALLY DEFERRED" could undo'],
    ["PRAGMA defer_foreign_keys = ON", '"defer_foreign_keys" could undo'],
  ])("is refused for %s", async (text, reason) => {
    const log = await open();
    log.apply(starNew("one"));
    expect(log.run("execute", text)).toEqual(refusal(reason));
  });

  it.each([
    "SELECT 'or rollback; commit'",
    "SELECT changes()",
    "CREATE TABLE own (n)",
    "CREATE TRIGGER own AFTER INSERT ON notes BEGIN SELECT 1; END",
  ])("may run %s", async (text) => {
    const log = await open();
    log.apply(starNew("one"));
    expect(log.run("execute", text)).toEqual({ value: expect.any(Array) });
  });

  it("is a transition with its proposer's clock", async () => {
    const log = await open();
    const { notes: transitions } = recorded(log.machine.transitions.values);
    log.run("add", "one");
    expect(transitions).toEqual([
      { id: "1:1", index: 1, origin: "dispatch", action: ["add", "one"], now: PROPOSER_TIME, value: 1 },
    ]);
  });
});
