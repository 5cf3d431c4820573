import { OutdatedError, StorageError } from "../../base/errors.js";
import type { LogIndex } from "../../core/entry.js";
import { decodeMark } from "../../node/engine/databases/mark.js";
import type { Reduced } from "../../store/reducer/replicated-machine.js";
import type { Database } from "../base/driver.js";
import { type Migration, outcomeCodec } from "../entries/calls.js";
import type { Sql } from "../base/program.js";
import { dropSamples } from "../text/schema.js";
import { ownSql } from "../base/sql-tag.js";

/** Members don't compare these. */
export const OWN_TABLES = ["raft", "raft_results", "raft_migrations"];
const RESERVED_TABLES = [...OWN_TABLES, "raft_timers"];
export const RESERVED_NAMES = [...RESERVED_TABLES, "raft_guard", "raft_wills"];
/** `openSqlite` has let applications use these. */
const NAMES_OF_CHANGEOVER = ["raft_timers", "raft_wills"];

/** The version of these tables, in `raft.layout`. That column comes with the changeover; without it, the version is 1. */
const LAYOUT = 2;

/** As in the example of rxraft 0.1.0. An insert into a table with row ids would change its `last_insert_rowid()`. */
const FIRST_TABLES = `
  CREATE TABLE raft (mark TEXT, version INTEGER, syncs INTEGER);
  CREATE TABLE raft_results (log_index INTEGER PRIMARY KEY, result BLOB) WITHOUT ROWID;
  INSERT INTO raft VALUES (NULL, 0, 0)`;

const MIGRATIONS_TABLE = `
  CREATE TABLE IF NOT EXISTS raft_migrations (version INTEGER PRIMARY KEY, text TEXT, refusal TEXT) WITHOUT ROWID`;

/** A copy of the example would apply the log by its own rules. It lacks this function, so it can store no mark. */
const GUARD = "this_database_needs_openSqlite_of_rxraft";
const GUARD_TRIGGER = `CREATE TRIGGER IF NOT EXISTS raft_guard BEFORE UPDATE ON raft BEGIN SELECT ${GUARD}(); END`;

/** `applied` is the latest entry that is not of a pipe, and `inherited` the number of migrations that `openDatabase` has not applied itself. */
const CHANGEOVER = `
  ALTER TABLE raft ADD layout INTEGER;
  ALTER TABLE raft ADD applied INTEGER;
  ALTER TABLE raft ADD inherited INTEGER;
  UPDATE raft SET layout = ${LAYOUT}, applied = 0, inherited = version;
  ${MIGRATIONS_TABLE};
  ${GUARD_TRIGGER};
  CREATE TABLE raft_timers (name TEXT PRIMARY KEY, time REAL, user TEXT, payload BLOB, client INTEGER, is_renewing INTEGER);
  CREATE INDEX raft_wills ON raft_timers (client) WHERE client IS NOT NULL`;

/** The columns of `raft` that a database may lack. */
interface Additions {
  readonly layout?: number;
  readonly applied?: LogIndex;
  readonly inherited?: number;
  readonly lacks_writes_of?: string | null;
  readonly journal?: string;
  readonly doubted_at?: LogIndex | null;
}

/** A migration of the log, and what has become of it. */
export interface LoggedMigration {
  readonly version: number;
  readonly text: string;
  /** Null if it has succeeded. */
  readonly refusal: string | null;
}

/** The tables that a program of `openDatabase` must not write. */
export function reservedTablesOf(db: Database): readonly string[] {
  const journal = journalNameOf(db);
  return journal === null ? RESERVED_TABLES : [...RESERVED_TABLES, journal];
}

/** Null until the first entry of a pipe. */
export function journalNameOf(db: Database): string | null {
  if (db.prepare("SELECT 1 FROM sqlite_schema WHERE name = 'raft'").get() === undefined) return null;
  const { journal = "" } = db.prepare<[], Additions>("SELECT * FROM raft").get() ?? {};
  return /^raft_journal_\w+$/.test(journal) ? journal : null;
}

/** The tables in which rxraft keeps the mark, the results of transactions, and the migrations. */
export class OwnTables {
  private readonly sql: Sql;

  constructor(private readonly db: Database) {
    this.sql = ownSql(db);
    db.function(GUARD, () => null);
  }

  /** Creates the tables in an empty database. @throws {StorageError} if the database is not from a node. */
  open(): void {
    const { db } = this;
    if (this.has("raft")) return;
    if (this.sql`SELECT 1 FROM sqlite_schema LIMIT 1`.length > 0)
      throw new StorageError("open", `${db.name} has data that no other node has; move it aside`);
    db.transaction(() => db.exec(FIRST_TABLES))();
  }

  /** Creates the tables in an imported database, which has had `version` migrations. */
  adopt(version: number): void {
    this.db.exec(FIRST_TABLES);
    this.version = version;
    this.changeOver();
  }

  /** Leaves only what the application has created. */
  drop(): void {
    for (const name of this.logsEffects ? reservedTablesOf(this.db) : OWN_TABLES)
      this.db.exec(`DROP TABLE IF EXISTS ${name}`);
  }

  get areThere(): boolean {
    return this.has("raft") && this.has("raft_results");
  }

  /** True after the changeover. @throws {OutdatedError} if a newer rxraft has changed the tables. */
  get logsEffects(): boolean {
    const { layout = 1 } = this.additions;
    if (layout > LAYOUT) throw new OutdatedError(LAYOUT, layout, null, "the layout of rxraft's tables in the database");
    return layout === LAYOUT;
  }

  /** True if `openSqlite` has made the schema and the changeover is still to come. */
  get needsLegacy(): boolean {
    return !this.logsEffects && this.version > 0;
  }

  /** Before the changeover: one of its names that is in use. */
  get takenName(): string | null {
    return NAMES_OF_CHANGEOVER.find((name) => this.has(name)) ?? null;
  }

  /** The entry that `openSqlite` has run with code for a later schema, so that the rows may lack acknowledged writes. */
  get doubtedAt(): LogIndex | null {
    return this.additions.doubted_at ?? null;
  }

  forgetDoubt(): void {
    this.sql`UPDATE raft SET doubted_at = NULL`;
  }

  /** The number of migrations before the changeover. */
  get inherited(): number {
    return this.additions.inherited ?? Infinity;
  }

  /** See `MemberFacts`. */
  get lacksWritesOf(): string | null {
    return this.additions.lacks_writes_of ?? null;
  }

  set lacksWritesOf(version: string | null) {
    if (this.additions.lacks_writes_of === undefined) this.db.exec("ALTER TABLE raft ADD lacks_writes_of TEXT");
    this.sql`UPDATE raft SET lacks_writes_of = ${version}`;
  }

  /** Gives the tables the layout of `openDatabase`. */
  changeOver(): void {
    this.db.exec(CHANGEOVER);
    dropSamples(this.db);
    this.forgetRefusal();
  }

  /**
   * Creates the table of `JournalTable`. Its name has the index of the entry, so that it takes no name from a program.
   * Programs look for its prefix to learn that a pipe has started.
   */
  createJournal(index: LogIndex): void {
    let name = `raft_journal_${index}`;
    while (this.has(name)) name += "_";
    this.db.exec(`
      CREATE TABLE ${name} (id INTEGER PRIMARY KEY, head BLOB, rows BLOB);
      ALTER TABLE raft ADD journal TEXT;
      UPDATE raft SET journal = '${name}'`);
  }

  /** Ends a batch after the changeover. */
  advance(mark: string | null, index: LogIndex): void {
    this.sql`UPDATE raft SET mark = ${mark}, applied = ${index}`;
  }

  get mark(): string | null {
    return this.sql<{ mark: string | null }>`SELECT mark FROM raft`[0]?.mark ?? null;
  }

  set mark(mark: string | null) {
    this.sql`UPDATE raft SET mark = ${mark}`;
  }

  get version(): number {
    return this.sql<{ version: number }>`SELECT version FROM raft`[0]?.version ?? 0;
  }

  set version(version: number) {
    this.sql`UPDATE raft SET version = ${version}`;
  }

  /** The entry that the database has applied last; 0 if there is none. The example may have deleted all its results. */
  get index(): LogIndex {
    const { applied } = this.additions;
    if (applied !== undefined) return applied;
    const [newest] = this.sql<{ log_index: number | null }>`SELECT max(log_index) AS log_index FROM raft_results`;
    return newest?.log_index ?? (this.version === 0 ? 0 : (decodeMark(this.mark)?.index ?? 0));
  }

  /** Only the last one may be refused. Those that the example has applied are missing. */
  get migrations(): LoggedMigration[] {
    return this.has("raft_migrations") ? this.sql`SELECT * FROM raft_migrations ORDER BY version` : [];
  }

  /** What a migration must leave as it is. */
  get definitions(): string {
    const rows = this.sql<{ tbl_name: string }>`
      SELECT tbl_name, sql FROM sqlite_schema WHERE tbl_name LIKE 'raft%' ORDER BY name`;
    const names = this.logsEffects ? reservedTablesOf(this.db) : OWN_TABLES;
    return JSON.stringify(rows.filter((row) => names.includes(row.tbl_name.toLowerCase())));
  }

  addResult(index: LogIndex, outcome: Reduced): void {
    this.sql`INSERT INTO raft_results VALUES (${index}, ${outcomeCodec.encode(outcome)})`;
  }

  /** @param otherwise the result that the entry itself holds. */
  resultAt(index: LogIndex, otherwise?: Reduced): Reduced {
    const [row] = this.sql<{ result: Uint8Array }>`SELECT result FROM raft_results WHERE log_index = ${index}`;
    if (row !== undefined) return outcomeCodec.decode(row.result);
    if (otherwise === undefined) throw new Error(`the database has no result of command ${index}`);
    return otherwise;
  }

  /** Keeps the newest result, for `index`. The counter makes sure that something changes, so that SQLite syncs. */
  dropResults(through: LogIndex): void {
    this.sql`DELETE FROM raft_results WHERE log_index <= ${Math.min(through, this.index - 1)}`;
    this.sql`UPDATE raft SET syncs = syncs + 1`;
  }

  /** Makes room for migrations. Its name is then taken, before a migration can take it. */
  expectMigration(): void {
    this.db.exec(MIGRATIONS_TABLE);
  }

  addMigration({ migration, text }: Migration, outcome: Reduced): void {
    this.sql`REPLACE INTO raft_migrations VALUES (${migration}, ${text}, ${outcome.ok ? null : outcome.message})`;
    if (!outcome.ok) return;
    this.version = migration;
    this.db.exec(GUARD_TRIGGER);
  }

  forgetRefusal(): void {
    if (this.has("raft_migrations")) this.sql`DELETE FROM raft_migrations WHERE refusal IS NOT NULL`;
  }

  private get additions(): Additions {
    return this.db.prepare<[], Additions>("SELECT * FROM raft").get() ?? {};
  }

  has(table: string): boolean {
    return this.sql`SELECT 1 FROM sqlite_schema WHERE name = ${table} COLLATE NOCASE LIMIT 1`.length > 0;
  }
}
