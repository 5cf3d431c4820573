import { cpSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import Database from "better-sqlite3";
import { InvariantError } from "../../../lib/core/invariant.js";
import { StorageError, StorageFullError } from "../../../lib/index.js";
import { loadDriver } from "../../../lib/sqlite/base/driver.js";
import type { Effect, EffectEntry } from "../../../lib/sqlite/entries/effects.js";
import type { Sql, TransactionContext } from "../../../lib/open/sqlite/index.js";
import { SqliteMachine } from "../../../lib/sqlite/machine.js";
import { VirtualClock } from "../../../lib/testing/index.js";
import { defined } from "../../support/defined.js";
import { scratchDirectories } from "../support.js";
import { NOTES, PROGRAM, texts } from "../databases.js";

const SCHEMA = `${NOTES};
  CREATE VIRTUAL TABLE words USING fts5 (text);
  CREATE TRIGGER indexed AFTER INSERT ON notes BEGIN INSERT INTO words VALUES (new.text); END;
  CREATE TRIGGER polite BEFORE INSERT ON notes WHEN new.text = 'rude' BEGIN SELECT RAISE(ROLLBACK, 'be polite'); END`;
function plan({ at, whenGone }: TransactionContext): void {
  at("timer", 1_000, ["add", "later"]);
  whenGone("will", ["add", "gone"]);
}
const CALLER = { user: "", payer: "", client: { id: 1, isRenewing: true } };
const program = { migrations: [SCHEMA], transactions: { ...PROGRAM.transactions, plan }, logsEffects: true as const };

const OR_ROLLBACK = ["execute", "INSERT OR ROLLBACK INTO notes (id) VALUES (1)"];
const ACKNOWLEDGED = ["one", "two"];

/** A member's database without a node, so that only the test moves the time. */
class Member {
  readonly clock = new VirtualClock();
  readonly machine: SqliteMachine;
  index = 0;

  constructor(readonly directory: string) {
    this.machine = new SqliteMachine({ driver: loadDriver(), directory, program, clock: this.clock });
  }

  /** The machine's own connection, through which a test causes faults. */
  get connection(): Database.Database {
    return this.machine["opened"].file.db;
  }

  try(...action: unknown[]): EffectEntry {
    return this.machine.rehearse(0, 4 << 20, (trial) => trial.call(action, CALLER)).entry;
  }

  apply(...entries: EffectEntry[]) {
    const batch = entries.map((command) => ({ index: (this.index += 1), term: 1, command }));
    return this.machine.apply(batch, `mark ${this.index}`);
  }

  run(...action: unknown[]) {
    return defined(this.apply(this.try(...action))[0]);
  }

  migrate(text: string): void {
    this.apply(this.machine.rehearse(0, 4 << 20, (trial) => trial.migrate(text)).entry);
  }
}

describe("the commits of openDatabase", () => {
  const emptyDirectory = scratchDirectories();
  let member: Member;

  /** What a start would find if the process were killed now. */
  async function afterKill(directory = member.directory) {
    const restarted = new Member(emptyDirectory());
    cpSync(directory, restarted.directory, { recursive: true });
    const mark = await restarted.machine.open();
    const found = { mark, texts: restarted.machine.query(texts) };
    await restarted.machine.close();
    return found;
  }

  /** Lets each statement with this text fail as SQLite does when it can't write: it rolls back the transaction. */
  function failing(text: string, code: string, method: "run" | "all" = "run") {
    const statements = Object.getPrototypeOf(member.connection.prepare("SELECT 1")) as Database.Statement;
    const run = statements[method] as (...values: unknown[]) => never;
    return jest.spyOn(statements, method).mockImplementation(function (this: Database.Statement, ...values) {
      if (!this.source.startsWith(text)) return run.apply(this, values);
      this.database.exec("ROLLBACK");
      throw new Database.SqliteError("the disk has failed", code);
    });
  }

  beforeEach(async () => {
    member = new Member(emptyDirectory());
    await member.machine.open();
    member.apply({ kind: "changeover" });
    member.migrate(SCHEMA);
    for (const text of ACKNOWLEDGED) member.run("add", text);
  });
  afterEach(async () => {
    jest.restoreAllMocks();
    if (member.machine.isOpen) await member.machine.close();
  });

  it("come 200 ms after a batch, even on an idle member, and a kill leaves the rows of the stored mark", async () => {
    await member.clock.advance(199);
    expect(member.machine.query(texts)).toEqual(ACKNOWLEDGED);
    expect(await afterKill()).toEqual({ mark: "mark 2", texts: [] });
    await member.clock.advance(1);
    expect(await afterKill()).toEqual({ mark: "mark 4", texts: ACKNOWLEDGED });
  });

  it("assert that neither a batch nor a trial comes inside a trial, and lose no row by that", () => {
    const entry = member.try("add", "three");
    for (const intrude of [() => member.apply(entry), () => member.try("add", "four")])
      expect(() => member.machine.rehearse<unknown>(0, 4 << 20, intrude)).toThrow(InvariantError);
    expect(member.machine.query(texts)).toEqual(ACKNOWLEDGED);
  });

  it("assert that a migration has a batch of its own", () => {
    const { entry } = member.machine.rehearse(0, 4 << 20, (trial) => trial.migrate("CREATE TABLE more (id)"));
    expect(() => member.apply(member.try("add", "three"), entry)).toThrow(InvariantError);
  });

  it("come at once when the entries reach 1 MiB", async () => {
    member.run("add", " ".repeat(300_000));
    expect(await afterKill()).toMatchObject({ mark: "mark 2" });
    member.run("add", " ".repeat(300_000));
    expect(await afterKill()).toMatchObject({ mark: "mark 6" });
  });

  it("never include the writes of a trial", async () => {
    member.try("add", "tried");
    await member.clock.advance(200);
    member.try("add", "tried again");
    expect(member.machine.query(texts)).toEqual(ACKNOWLEDGED);
    expect((await afterKill()).texts).toEqual(ACKNOWLEDGED);
  });

  it("are not needed for a comparison to see a batch", async () => {
    const before = member.machine.comparable();
    expect(before.data).toMatchObject({ notes: { 2: { text: "two" } } });
    await member.clock.advance(200);
    expect(member.machine.comparable()).toEqual(before);
  });

  it("end a savepoint that a transaction has left open, so that no later one rolls back to it", () => {
    member.run("execute", "SAVEPOINT forgotten");
    member.run("add", "three");
    const { error } = member.machine.rehearse(0, 4 << 20, (trial) =>
      trial.call(["execute", "ROLLBACK TO forgotten"], { user: "", payer: "", client: null }),
    );
    expect(error).toHaveProperty("message", "no such savepoint: forgotten");
    expect(member.machine.query(texts)).toEqual([...ACKNOWLEDGED, "three"]);
  });

  it("come before a migration, which so runs without foreign keys in its trial and afterwards", () => {
    const text = "DROP TABLE parents; CREATE TABLE parents (id INTEGER PRIMARY KEY); INSERT INTO parents VALUES (1)";
    member.migrate("CREATE TABLE parents (id INTEGER PRIMARY KEY); CREATE TABLE children (id REFERENCES parents)");
    member.run("execute", "INSERT INTO parents VALUES (1)");
    member.run("execute", "INSERT INTO children VALUES (1)");
    const { entry } = member.machine.rehearse(0, 4 << 20, (trial) => trial.migrate(text));
    member.run("add", "three");
    expect(member.apply(entry)).toMatchObject([{ ok: true }]);
    expect(member.machine.query(texts)).toEqual([...ACKNOWLEDGED, "three"]);
  });

  it("stay shared while the database is copied, when each one makes the write-ahead log longer", async () => {
    const chunks = member.machine.snapshot();
    member.run("add", "three");
    expect(await afterKill()).toMatchObject({ mark: "mark 4" });
    await member.clock.advance(200);
    expect(await afterKill()).toMatchObject({ mark: "mark 5" });
    await buffer(chunks);
  });

  describe.each<[string, () => unknown]>([
    ["nothing has failed", () => undefined],
    ["a trial has met OR ROLLBACK", () => expect(member.try(...OR_ROLLBACK)).toMatchObject({ outcome: { ok: false } })],
    [
      "a trial has met RAISE(ROLLBACK)",
      () => expect(member.try("add", "rude")).toMatchObject({ outcome: { message: "be polite" } }),
    ],
    [
      "a trial has filled the disk",
      () => {
        member.connection.pragma("max_page_count = 100");
        expect(() => member.try("add", " ".repeat(1 << 20))).toThrow(StorageFullError);
      },
    ],
    [
      "the rollback of a trial has failed",
      () => {
        const fault = failing("ROLLBACK TO", "SQLITE_IOERR_READ");
        expect(() => member.try("add", "tried")).toThrow(StorageError);
        fault.mockRestore();
      },
    ],
    [
      "a commit has met an I/O error",
      async () => {
        const fault = failing("COMMIT", "SQLITE_IOERR_WRITE");
        await member.clock.advance(200);
        expect(fault.mock.results.at(-1)?.type).toBe("throw");
        fault.mockRestore();
      },
    ],
  ])("after %s", (_, cause) => {
    beforeEach(async () => void (await cause()));

    it("a query sees every applied batch, also in a full-text index", () => {
      expect(member.machine.query(texts)).toEqual(ACKNOWLEDGED);
      expect(member.machine.query((sql: Sql) => sql`SELECT text FROM words('two')`)).toEqual([{ text: "two" }]);
    });

    it("a trial sees them", () => {
      expect(member.try("execute", "UPDATE notes SET text = ''")).toMatchObject({ writes: [[0, [], 2]] });
    });

    it("the next batch follows them", async () => {
      const entry = { kind: "effect", action: ["execute"], now: 0, seed: "", schema: 1, sqlite: "" } as const;
      const outcome = { ok: true, result: new Uint8Array() } as const;
      member.apply({ ...entry, texts: ["UPDATE notes SET text = upper(text)"], writes: [[0, [], 2]], outcome });
      await member.clock.advance(200);
      expect(await afterKill()).toEqual({ mark: "mark 5", texts: ["ONE", "TWO"] });
    });

    it("a checkpoint stores them", async () => {
      member.machine.sync("synced", 0);
      expect(await afterKill()).toEqual({ mark: "synced", texts: ACKNOWLEDGED });
    });

    it("a copy has them", async () => {
      const other = new Member(emptyDirectory());
      await other.machine.open();
      await other.machine.restore(member.machine.snapshot(), "restored");
      expect(other.machine.query(texts)).toEqual(ACKNOWLEDGED);
      await other.machine.close();
    });

    it("a stop leaves them in the file", async () => {
      await member.machine.close();
      const file = new Database(join(member.directory, "db.sqlite"));
      expect(file.prepare("SELECT text FROM notes").pluck().all()).toEqual(ACKNOWLEDGED);
      file.close();
    });
  });

  it("keep the batches before an entry that diverges, and its neighbours", async () => {
    const diverged = jest.fn();
    member.machine.diverged.subscribe(diverged);
    const [duplicate, last] = [member.try("execute", "INSERT INTO notes VALUES (3, 'x')"), member.try("add", "four")];
    const outcomes = member.apply(member.try("add", "three"), duplicate, last);
    expect(outcomes.map(({ ok }) => ok)).toEqual([true, false, true]);
    expect(await afterKill()).toEqual({ mark: "mark 7", texts: [...ACKNOWLEDGED, "three", "four"] });
    expect(diverged).toHaveBeenCalledTimes(1);
  });

  it("write the same random values, timers and due wills again, and announce nothing twice", () => {
    const all = (sql: Sql) => [sql`SELECT * FROM notes`, sql`SELECT * FROM raft_timers`];
    member.run("execute", "INSERT INTO notes (text) VALUES (random())");
    member.run("plan");
    const firing = { firing: { limit: 1, silent: [CALLER.client.id] }, entryContext: { now: 5 } };
    member.machine.apply([{ index: 7, term: 1, command: undefined as never, ...firing }], "mark 7");
    const heard = jest.fn();
    const before = member.machine.query(all);
    expect(before).toMatchObject([{ length: 3 }, [{ time: 1_000 }, { time: 5, client: null }]]);
    member.machine.current.subscribe(heard);
    member.machine.timers.fires.subscribe(heard);
    heard.mockClear();
    member.try(...OR_ROLLBACK);
    expect(member.connection.inTransaction).toBe(false);
    expect(member.machine.query(all)).toEqual(before);
    expect(heard).not.toHaveBeenCalled();
  });

  it("let queries, trials and checkpoints fail for as long as the batches can't be written again", async () => {
    member.try(...OR_ROLLBACK);
    const fault = failing("INSERT", "SQLITE_FULL", "all");
    expect(() => member.machine.query(texts)).toThrow(StorageFullError);
    expect(() => member.try("add", "three")).toThrow(StorageFullError);
    expect(() => member.machine.sync("synced", 0)).toThrow("the disk has failed");
    fault.mockRestore();
    expect(await afterKill()).toEqual({ mark: "mark 2", texts: [] });
    expect(member.machine.query(texts)).toEqual(ACKNOWLEDGED);
  });

  it("warn once while they fail for lack of room, let queries go on, and are made up for", async () => {
    const codes: string[] = [];
    const ofNode = { id: "a", now: 0, equalIndex: 0, keyBytes: 0, keepsBuffers: true, noteBasis: () => undefined };
    member.machine.member = { ...ofNode, warn: (code) => codes.push(code) };
    const fault = failing("COMMIT", "SQLITE_FULL");
    await member.clock.advance(5_000);
    expect([codes, member.machine.query(texts)]).toEqual([["RXRAFT_COMMIT_FAILED"], ACKNOWLEDGED]);
    fault.mockRestore();
    await member.clock.advance(1_000);
    expect(await afterKill()).toEqual({ mark: "mark 4", texts: ACKNOWLEDGED });
  });

  it("keep a copy when only a checkpoint finds no room", async () => {
    const chunks = member.machine.snapshot();
    const fault = failing("COMMIT", "SQLITE_FULL");
    expect(() => member.machine.sync("synced", 0)).toThrow("the disk has failed");
    fault.mockRestore();
    expect((await buffer(chunks)).includes("two")).toBe(true);
  });

  it("throw if a batch has another outcome the second time", () => {
    member.try(...OR_ROLLBACK);
    member.connection.exec("CREATE TRIGGER odd BEFORE INSERT ON notes BEGIN SELECT RAISE(IGNORE); END");
    expect(() => member.machine.query(texts)).toThrow(StorageError);
    member.connection.exec("DROP TRIGGER odd");
  });

  it("apply a batch once whose first commit has failed because a copy had the room", async () => {
    const chunks = member.machine.snapshot();
    const large = " ".repeat(1 << 20); // is committed at once
    const entry = member.try("add", large);
    const fault = failing("COMMIT", "SQLITE_FULL");
    const { pragma } = member.connection;
    jest.spyOn(member.connection, "pragma").mockImplementation((text) => {
      fault.mockRestore(); // the copy is given up
      return pragma.call(member.connection, text);
    });
    member.apply(entry);
    member.try(...OR_ROLLBACK);
    expect(member.machine.query(texts)).toEqual([...ACKNOWLEDGED, large]);
    await expect(buffer(chunks)).rejects.toThrow(StorageFullError);
  });

  it("keep a query that meets a damaged page from stopping the writes to other tables", () => {
    member.migrate("CREATE TABLE old (text); INSERT INTO old VALUES ('x')");
    const { connection } = member;
    const page = connection.prepare("SELECT rootpage FROM sqlite_schema WHERE name = 'old'").pluck().get() as number;
    connection.pragma("wal_checkpoint(TRUNCATE)");
    writeFileSync(connection.name, readFileSync(connection.name).fill(0xff, (page - 1) * 4096, page * 4096));
    connection.pragma("shrink_memory");
    const readOld = () => member.machine.query((sql: Sql) => sql`SELECT * FROM old`);
    member.run("add", "three");
    const entry = member.try("add", "four");
    expect(readOld).toThrow(StorageError);
    member.apply(entry);
    member.machine.rehearse(0, 4 << 20, (trial) => {
      expect(readOld).toThrow(StorageError);
      expect(trial.isOpen).toBe(true); // or its next write would be committed
    });
    member.run("add", "five");
    expect(member.machine.query(texts)).toEqual([...ACKNOWLEDGED, "three", "four", "five"]);
  });

  it("write the logged values again, although a subscriber of the transitions has changed its own", () => {
    member.machine.transitions.values.subscribe(({ statements }) => {
      const [text, bytes, named] = defined(statements?.[0]).values as [string, Uint8Array, { name: string }];
      (defined(statements?.[0]).values as unknown[])[0] = "*".repeat(text.length);
      bytes.fill(0);
      named.name = "***";
    });
    member.apply({
      ...(member.try("add", "three") as Effect),
      texts: ["INSERT INTO notes (text) VALUES (? || hex(?) || :name)"],
      writes: [[0, ["secret", Uint8Array.of(7), { name: "ann" }], 1]],
    });
    member.try(...OR_ROLLBACK);
    expect(member.machine.query(texts)).toEqual([...ACKNOWLEDGED, "secret07ann"]);
  });

  it.each([
    ["SQLITE_FULL", StorageFullError],
    ["SQLITE_IOERR_WRITE", StorageError],
  ])("blame the disk and not the migration if the commit before its trial meets %s", (code, error) => {
    failing("COMMIT", code);
    expect(() => member.migrate("CREATE TABLE more (text)")).toThrow(error);
  });
});
