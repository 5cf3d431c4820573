import fs from "node:fs";
import type Database from "better-sqlite3";
import { CommandTooLargeError } from "../../../lib/index.js";
import type { TransactionContext } from "../../../lib/open/sqlite/index.js";
import { loadDriver } from "../../../lib/sqlite/base/driver.js";
import type { EffectEntry } from "../../../lib/sqlite/entries/effects.js";
import { SqliteMachine } from "../../../lib/sqlite/machine.js";
import { VirtualClock } from "../../../lib/testing/index.js";
import { scratchDirectories } from "../support.js";
import { add, execute, NOTES, texts } from "../databases.js";

const LARGEST = "9223372036854775807";
const CALLER = { user: "", payer: "", client: null };

const transactions = {
  add,
  execute,
  bind({ sql }: TransactionContext, text: string, ...values: unknown[]) {
    const parts = text.split("?");
    return sql(Object.assign(parts, { raw: parts }), ...values);
  },
  bindNames({ orm }: TransactionContext, text: string, values: object) {
    return (orm as Database.Database).prepare(text).all(values);
  },
  refuse(context: TransactionContext, after?: "row" | "timer") {
    if (after === "row") add(context, "refused");
    if (after === "timer") context.at("refused", 1_000, ["add", "later"]);
    throw new Error("refused");
  },
  ignoreSize(context: TransactionContext) {
    expect(() => add(context, " ".repeat(2 << 20))).toThrow(CommandTooLargeError);
  },
};

describe("a busy member", () => {
  const emptyDirectory = scratchDirectories();
  let machine: SqliteMachine;
  let index = 0;

  /** Leaves the note "first" applied, but not committed. */
  async function open(schema = "", freeMib = 10_000): Promise<void> {
    jest.spyOn(fs, "statfsSync").mockReturnValue({ bsize: 1 << 20, blocks: freeMib, bavail: freeMib } as fs.StatsFs);
    const migration = `${NOTES}; ${schema}`;
    const program = { migrations: [migration], transactions, orm: (db: unknown) => db, logsEffects: true as const };
    machine = new SqliteMachine({
      driver: loadDriver(),
      directory: emptyDirectory(),
      program,
      clock: new VirtualClock(),
    });
    await machine.open();
    apply([{ kind: "changeover" }]);
    apply([machine.rehearse(0, 1 << 20, (trial) => trial.migrate(migration)).entry]);
    apply(round(["add", "first"]));
  }

  /** Tries as many of the actions as one trial takes. */
  function round(...actions: unknown[][]): EffectEntry[] {
    return machine.rehearse(0, 1 << 20, (trial) =>
      actions.flatMap((action) => (trial.takesMore ? [trial.call(action, CALLER).entry] : [])),
    );
  }

  function apply(entries: EffectEntry[]) {
    return machine.apply(
      entries.map((command) => ({ index: (index += 1), term: 1, command })),
      `mark ${index}`,
    );
  }

  function statementsIn(work: () => unknown): string[] {
    const prototype = Object.getPrototypeOf(machine["opened"].file.db.prepare("SELECT 1")) as Database.Statement;
    const spies = (["run", "get", "all"] as const).map((method) => jest.spyOn(prototype, method));
    work();
    const statements = spies.flatMap(({ mock }) => mock.contexts as Database.Statement[]);
    for (const spy of spies) spy.mockRestore();
    return statements.map(({ source }) => source.trim());
  }

  afterEach(async () => {
    jest.restoreAllMocks();
    await machine.close();
  });

  it.each([
    ["runs nothing but the UPDATE of a further call", 10_000, 0, 1],
    ["measures the database after a call that took some time", 10_000, 3, 3],
    ["gives each call a savepoint and measures it if the disk is small", 200, 0, 5],
  ])("%s", async (_, freeMib, elapsedMs, count) => {
    await open("", freeMib);
    const now = jest.spyOn(performance, "now").mockReturnValue(0);
    machine.rehearse(0, 1 << 20, (trial) => {
      const update = () => trial.call(["execute", "UPDATE notes SET text = 'new' WHERE id = 1"], CALLER);
      update();
      now.mockReturnValue(elapsedMs);
      expect(statementsIn(update)).toHaveLength(count);
    });
  });

  it.each([
    ["refuse", "row"],
    ["refuse", "timer"],
    ["execute", "INSERT OR FAIL INTO notes VALUES (2, 'refused'), (1, 'twice')"],
    ["execute", "SAVEPOINT forgotten"],
  ])("hides what a call leaves behind from the next, and ends a round for that only once: %s %s", async (...action) => {
    await open();
    const next = ["execute", "INSERT INTO notes VALUES (2, 'next')"];
    expect(round(action, next)).toHaveLength(1);
    apply(round(action, next));
    expect(machine.query(texts)).toEqual(["first", "next"]);
  });

  it("goes on with a round after a call that throws before it writes", async () => {
    await open();
    expect(apply(round(["refuse"], ["add", "next"]))).toMatchObject([{ ok: false }, { ok: true }]);
  });

  it("fails a call whose write is too large, even if it catches that error", async () => {
    await open();
    expect(() => round(["ignoreSize"])).toThrow(CommandTooLargeError);
  });

  it.each([
    ["", `UPDATE notes SET id = ${LARGEST}`],
    ["", `UPDATE notes SET (oid, text) = (n, '') FROM (SELECT ${LARGEST} AS n)`],
    [
      `CREATE TABLE t (n); INSERT INTO t (rowid) VALUES (${LARGEST} - 1); CREATE TRIGGER log AFTER DELETE ON notes BEGIN INSERT INTO t VALUES (1); END`,
      "DELETE FROM notes",
    ],
    ["CREATE VIRTUAL TABLE t USING fts5(text); INSERT INTO t VALUES ('')", `UPDATE t SET rowid = ${LARGEST}`],
  ])("refuses the largest rowid also without an INSERT: %s %s", async (schema, text) => {
    await open(schema);
    expect(apply(round(["execute", text]))).toEqual([{ ok: false, message: expect.stringContaining("leaves no id") }]);
  });

  const INSERT = "INSERT INTO t (a, b) VALUES (?, ?)";
  it.each([
    ["without", "CREATE TABLE t (a, b, c DEFAULT (random()))", `${INSERT} RETURNING *`],
    ["without", "CREATE TABLE t (a, b, c DEFAULT 1 REFERENCES notes)", `${INSERT} RETURNING a, b`],
    [
      "without",
      "CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, a, b)",
      `insert into "t" ("id", "a", "b") values (null, ?, ?) returning "id"`,
    ],
    [
      "without",
      "CREATE TABLE t (a PRIMARY KEY, b, c) WITHOUT ROWID",
      "INSERT INTO t VALUES (?, ?, ') RETURNING a') RETURNING b;",
    ],
    ["with", "CREATE TABLE t (a, b)", "INSERT INTO t (a) VALUES (?) RETURNING ?"],
    ["with", "CREATE TABLE t (a, b)", "INSERT INTO t SELECT ?, ? RETURNING a"],
    ["with", "CREATE TABLE t (a PRIMARY KEY, b, parent REFERENCES t)", `${INSERT} RETURNING a`],
    ["with", "CREATE VIRTUAL TABLE t USING fts5(a, b)", `${INSERT} RETURNING a`],
    [
      "with",
      "CREATE TABLE u (a, b); CREATE VIEW t AS SELECT * FROM u; CREATE TRIGGER put INSTEAD OF INSERT ON t BEGIN INSERT INTO u VALUES (new.a, new.b); END",
      `${INSERT} RETURNING a`,
    ],
  ])("writes the rows of the trial %s RETURNING: %s; %s", async (how, schema, text) => {
    await open(schema);
    const read = ["execute", "SELECT * FROM t"];
    const entries = round(["bind", text, "x", "X"], read);
    const statements = statementsIn(() => expect(apply(entries)).toMatchObject([{ ok: true }, { ok: true }]));
    expect(statements.includes(text)).toBe(how === "with");
    expect(apply(round(read))).toEqual(apply(entries.slice(1)));
  });

  it.each(["@", ":", "$"])("applies an insert that has the parameter %sreturning", async (sign) => {
    await open();
    const text = `INSERT INTO notes (text) VALUES (${sign}returning) RETURNING id`;
    expect(apply(round(["bindNames", text, { returning: "next" }]))).toMatchObject([{ ok: true }]);
    expect(machine.query(texts)).toEqual(["first", "next"]);
  });
});
