import Database from "better-sqlite3";
import { filter, from, map } from "rxjs";
import { pipeTransitions, StorageFullError } from "../../../lib/index.js";
import { type Sql, type TransactionContext, TransactionRefusedError } from "../../../lib/open/sqlite/index.js";
import { saveBackup } from "../../../lib/ops/recovery/index.js";
import { exportDatabase } from "../../../lib/ops/sqlite-files/export.js";
import { JournalTable } from "../../../lib/sqlite/applying/pipe-journal-table.js";
import { SqliteMachine } from "../../../lib/sqlite/machine.js";
import { openTestDatabases } from "../../../lib/testing/index.js";
import { DOCS, MIB, smallDisks } from "../../sqlite/disk/support.js";
import { clusters } from "../../sqlite/members.js";

const PROGRAM = {
  migrations: [`${DOCS.migrations[0]}; CREATE TABLE raft_journal (name UNIQUE); INSERT INTO raft_journal VALUES (1)`],
  transactions: {
    ...DOCS.transactions,
    measure: (_: TransactionContext, text: string) => ({ length: text.length }),
    execute: ({ sql }: TransactionContext, text: string) => void sql([text] as never),
    plan: ({ at, now }: TransactionContext, ...names: string[]) => names.forEach((name) => at(name, now, [name])),
    returnMap: ({ sql }: TransactionContext) => new Map([[1, sql`INSERT INTO docs VALUES ('map', '')`]]),
    returnMuch: ({ sql }: TransactionContext) => [sql`INSERT INTO docs VALUES ('much', '')`, "x".repeat(MIB)],
  },
};

const journals = (sql: Sql) => sql<{ name: string }>`SELECT name FROM sqlite_schema WHERE name GLOB 'raft_journal_*'`;

describe("a pipe of a database", () => {
  const cluster = clusters();
  afterEach(() => jest.restoreAllMocks());

  it("narrows the action and the result by the name of the transaction", async () => {
    await using members = await openTestDatabases(PROGRAM);
    const seen: [string, number][] = [];
    pipeTransitions(members.member("a"), "hook", (batch) =>
      from(batch).pipe(
        filter((each) => each.transaction === "measure" && each.refusal === undefined),
        map(({ action, value }) => seen.push([action[1], value.length])),
      ),
    );
    await members.member("a").run("measure", "tea");
    await members.advance(100);
    expect(seen).toEqual([["tea", 3]]);
  });

  it("promises a value in its types, unless it includes refusals", async () => {
    await using members = await openTestDatabases(PROGRAM);
    const [db, lengths] = [members.member("a"), [] as number[]];
    pipeTransitions(db, "accepted", ([each]) => each?.transaction === "measure" && lengths.push(each.value.length));
    // @ts-expect-error a refused transaction has no value
    pipeTransitions(db, "all", ([each]) => each?.transaction === "measure" && lengths.push(each.value.length), {
      includeRefusals: true,
    });
    await db.run("measure", "tea");
    await members.advance(100);
    expect(lengths).toEqual([3, 3]);
  });

  it("lets a timer take effect in its turn although its result can't be logged", async () => {
    await using members = await openTestDatabases({ ...PROGRAM, node: { maxCommandBytes: MIB } });
    const [db, seen] = [members.member("a"), [] as unknown[]];
    pipeTransitions(
      db,
      "hook",
      ([each]) => each?.origin === "timer" && seen.push([each.timer, each.value, each.refusal]),
    );
    await db.run("plan", "returnMuch", "returnMap");
    await members.advance(2_000);
    expect(seen).toEqual([
      ["returnMuch", undefined, undefined],
      ["returnMap", undefined, undefined],
    ]);
    expect(await db.read((sql) => sql`SELECT name FROM docs`)).toEqual([{ name: "much" }, { name: "map" }]);
  });

  it("has a table only from its start, which no transaction can write, and which an export leaves out", async () => {
    const members = await cluster("a");
    const db = await members.open("a", PROGRAM);
    expect(await db.read(journals)).toEqual([]);
    const index = await pipeTransitions(db, "hook", () => undefined).started;
    expect(await db.read(journals)).toEqual([{ name: `raft_journal_${index}` }]);
    await expect(db.run("execute", `DELETE FROM raft_journal_${index}`)).rejects.toThrow(TransactionRefusedError);
    await db.run("execute", "INSERT INTO raft_journal VALUES (2)");
    const file = `${members.nodeOf("a").dataDir}.backup`;
    await saveBackup(db, file);
    await exportDatabase(file, `${file}.sqlite`);
    const copy = new Database(`${file}.sqlite`);
    const tables = copy.prepare("SELECT name FROM sqlite_schema WHERE type = 'table' ORDER BY name").pluck().all();
    copy.close();
    expect(tables).toEqual(["docs", "raft_journal"]);
  });

  it("keeps each transition once although SQLite rolls back, and a commit finds the disk full", async () => {
    await using members = await openTestDatabases({ ...PROGRAM, ids: ["a"] });
    const db = members.member("a");
    const pipe = pipeTransitions(db, "hook", () => undefined);
    await members.advance(1_000).then(() => pipe.stop());
    await db.run("measure", "x".repeat(40_000));
    await expect(db.run("execute", "INSERT OR ROLLBACK INTO raft_journal VALUES (1)")).rejects.toThrow(
      TransactionRefusedError,
    );
    await members.advance(500);
    const write = jest.spyOn(JournalTable.prototype, "write").mockImplementationOnce(() => {
      throw new Database.SqliteError("database or disk is full", "SQLITE_FULL");
    });
    await db.run("execute", "SAVEPOINT commits_at_once");
    expect(write).toHaveBeenCalledTimes(2);
    const seen: unknown[] = [];
    pipeTransitions(
      await members.restart("a"),
      "hook",
      ([each]) => seen.push([each?.transaction, each?.refusal !== undefined]),
      { includeRefusals: true },
    );
    await members.advance(3_000);
    expect(seen).toEqual([
      ["measure", false],
      ["execute", true],
      ["execute", false],
    ]);
  });

  it("has its room set aside, so that a full backlog leaves the rows as much as an empty one", async () => {
    smallDisks(() => 10 * MIB);
    await using members = await openTestDatabases({ ...PROGRAM, ids: ["a"] });
    const db = members.member("a");
    const pipe = pipeTransitions(db, "hook", () => undefined, { maxBacklogBytes: 4 * MIB });
    await pipe.started.then(() => pipe.stop());
    const fill = async () => {
      for (let count = 0; count < 6; count += 1) await db.run("add", "row", MIB / 2).then(() => members.advance(1_000));
      await expect(db.run("add", "row", MIB)).rejects.toThrow(StorageFullError);
    };
    await fill();
    for (let count = 0; count < 60; count += 1) await db.run("measure", "x".repeat(100_000));
    await db.run("remove", "row");
    await members.advance(1_500);
    expect(db.metrics.value.application?.pipes?.[0]?.missed).toBeGreaterThan(0);
    await fill();
  });

  it("does not start if its reservation would stop the writes, and keeps its bound if a larger one would", async () => {
    smallDisks(() => 10 * MIB);
    await using members = await openTestDatabases({ ...PROGRAM, ids: ["a"] });
    const [db, onError, seen] = [members.member("a"), jest.fn(), [] as unknown[]];
    const pipeWith = (options = {}) =>
      pipeTransitions(db, "hook", ([each]) => seen.push(each?.transaction), { onError, ...options });
    const refused = pipeWith();
    await db.run("add", "row", MIB / 2);
    expect(onError).toHaveBeenCalledWith(expect.any(StorageFullError));
    expect(cluster.warnings).toContainEqual(expect.stringMatching(/PIPE_WAITS.*lower its maxBacklogBytes/));
    await refused.stop();
    const small = pipeWith({ maxBacklogBytes: MIB });
    await small.started.then(() => small.stop());
    pipeWith();
    await db.run("measure", "tea");
    await members.advance(1_500);
    expect([seen.at(-1), db.metrics.value.application?.pipes?.[0]?.maxBacklogBytes]).toEqual(["measure", MIB]);
  });

  it("delivers the outcome that the caller has got, although its holder has other rows and rolls the entry back", async () => {
    const opening = jest.spyOn(SqliteMachine.prototype, "open");
    await using members = await openTestDatabases({ ...PROGRAM, node: { compare: false } });
    const seen: unknown[] = [];
    await members.member("a").run("add", "tea", 3);
    pipeTransitions(
      members.member("c"),
      "hook",
      ([each]) => each?.action && seen.push([each.transaction, each.refusal]),
    );
    await members.advance(1_000);
    (opening.mock.contexts[2] as { opened: { file: { db: Database.Database } } }).opened.file.db.exec(
      "DELETE FROM docs",
    );
    await members.member("a").run("remove", "tea");
    await members.advance(1_000);
    expect([seen, cluster.warnings]).toEqual([[["remove", undefined]], [expect.stringContaining("c has rolled back")]]);
  });

  it("goes on measuring its backlog after a read has failed", async () => {
    await using members = await openTestDatabases({ ...PROGRAM, ids: ["a"] });
    const db = members.member("a");
    await db.migrate(1);
    const pipe = pipeTransitions(db, "hook", () => undefined);
    await members.advance(3_000).then(() => pipe.stop());
    const load = jest.spyOn(JournalTable.prototype, "load").mockImplementationOnce(() => {
      throw new Database.SqliteError("disk I/O error", "SQLITE_IOERR_READ");
    });
    await db.run("measure", "x".repeat(40_000));
    await members.advance(3_000);
    expect([load.mock.results[0]?.type, db.metrics.value.application?.pipes?.[0]?.backlog]).toEqual(["throw", 1]);
  });
});
