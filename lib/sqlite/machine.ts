import { randomUUID } from "node:crypto";
import { BehaviorSubject, Subject } from "rxjs";
import type { Page } from "../base/comparable.js";
import type { DiskMachine } from "../base/disk-machine.js";
import { messageOf, StoppedError, StorageError } from "../base/errors.js";
import type { Committed } from "../base/ports.js";
import type { LogIndex } from "../core/entry.js";
import { REJOIN } from "../engine/databases/start.js";
import type { Shown } from "../store/evolution/shown-state.js";
import { RecentExceptions } from "../store/recent-exceptions.js";
import type { Reduced } from "../store/replicated-machine.js";
import { applyCalls, applyMigration, type Workplace } from "./batch.js";
import { Connection, type Rules } from "./connection.js";
import { isDamage } from "./damage.js";
import { codeOf, type Database, type Driver } from "./driver.js";
import { type Entry, entryOf, isCall, isMigration, type Migration } from "./entries.js";
import { DatabaseFile } from "./file.js";
import { type LoggedMigration, OwnTables } from "./own-tables.js";
import { pageOf } from "./pages.js";
import type { Program, Sql, SqliteState } from "./program.js";

/** Without a function, the answer is the `SqliteState`. */
export type Query = ((sql: Sql) => unknown) | undefined;

interface MachineParts {
  readonly driver: Driver;
  readonly directory: string;
  readonly program: Program;
  readonly wallTime: () => number;
}

/** What exists while the database is open. */
interface Opened extends Workplace {
  readonly file: DatabaseFile;
  readonly calendar: Database;
}

/** SQLite as a state machine. The log holds the names and arguments of transactions, and the texts of migrations. */
export class SqliteMachine implements DiskMachine<Entry, Reduced, Query, unknown> {
  /** Emits after each batch, and after each restore. The state is the same object until the version changes. */
  readonly current = new BehaviorSubject<Shown<SqliteState>>({ state: Object.freeze({ version: 0 }), index: 0 });
  /** The logged migrations. A change emits before `current` does. */
  readonly migrations = new BehaviorSubject<readonly LoggedMigration[]>([]);
  /** Emits the entry of each migration that this member applies or refuses. */
  readonly migrated = new Subject<LoggedMigration & { readonly index: LogIndex }>();
  /** Says how the file is damaged; null as long as no damage is known. */
  readonly damage = new BehaviorSubject<string | null>(null);
  readonly exceptions = new RecentExceptions();
  private place: Opened | null = null;

  constructor(private readonly parts: MachineParts) {}

  get isOpen(): boolean {
    return this.place !== null;
  }

  get version(): number {
    return this.current.value.state.version;
  }

  get rules(): Rules {
    return rulesAfter(this.migrations.value);
  }

  /** Why the cluster has refused this member's text of the next migration; null if it has not. */
  get refusal(): string | null {
    const last = this.migrations.value.at(-1);
    return last !== undefined && last.text === this.parts.program.migrations[last.version - 1] ? last.refusal : null;
  }

  /** The migration that this member would log next; null if there is none. */
  get pending(): Migration | null {
    const text = this.parts.program.migrations[this.version];
    return text === undefined || this.refusal !== null ? null : { migration: this.version + 1, text };
  }

  async open(): Promise<string | null> {
    const { driver, directory } = this.parts;
    const file = await DatabaseFile.open(driver, directory);
    const calendar = new driver.Database(":memory:");
    try {
      new OwnTables(file.db).open();
      const { tables } = this.attach({ file, calendar });
      this.showAll(tables.index);
      return tables.mark;
    } catch (error) {
      this.place = null;
      calendar.close();
      await file.close();
      throw this.noted(error);
    }
  }

  prepare(command: Entry): Entry {
    const entry = entryOf(this.parts.program, command);
    return isMigration(entry) ? entry : { ...entry, now: this.parts.wallTime(), seed: randomUUID() };
  }

  /** A migration must come in a batch of its own. */
  apply(batch: readonly Committed<Entry>[], mark: string): Reduced[] {
    const last = batch.at(-1) as Committed<Entry>;
    const { index, command } = last;
    const isNext = isMigration(command) && command.migration === this.version + 1;
    this.exceptions.trim();
    const outcomes = this.withRoom(() =>
      isNext ? this.migrate({ ...last, command }, mark) : applyCalls(this.opened, batch, mark),
    );
    if (batch.every((entry) => isCall(entry.command) && entry.command.name !== null)) this.show(index);
    else this.showAll(index);
    if (isNext) this.migrated.next({ ...(this.migrations.value.at(-1) as LoggedMigration), index });
    return outcomes;
  }

  results(indexes: readonly LogIndex[]): Reduced[] {
    return indexes.map((index) => this.opened.tables.resultAt(index));
  }

  sync(mark: string, keepResultsAfter: LogIndex): void {
    const { file, tables } = this.opened;
    this.withRoom(() =>
      file.commitDurably(() => {
        tables.mark = mark;
        tables.dropResults(keepResultsAfter);
      }),
    );
  }

  query(query: Query): unknown {
    if (query === undefined) return this.current.value.state;
    if (typeof query !== "function") throw new TypeError("a query is a function, such as (sql) => sql`SELECT 1`");
    return query(this.sql);
  }

  /** The tag of all queries. It outlasts a restore. */
  readonly sql: Sql = (text, ...values) => this.reading(({ connection }) => connection.querySql(text, ...values));

  comparable(from?: unknown): Page {
    // The leader logs a migration between two passes, and a pass over a large database takes long.
    if (this.pending !== null) throw new RangeError("it waits for a migration");
    return this.reading(({ file }) => pageOf(file.db, this.version, from as Parameters<typeof pageOf>[2]));
  }

  snapshot(): AsyncIterable<Uint8Array> {
    return this.reading(({ file }) => file.copy((problem) => this.damaged(problem)));
  }

  async restore(chunks: AsyncIterable<Uint8Array>, mark: string): Promise<void> {
    const amend = (db: Database): void => {
      const tables = new OwnTables(db);
      tables.mark = mark;
      tables.dropResults(Infinity);
    };
    await this.opened.file.replace(chunks, amend, () => {
      this.damage.next(null);
      this.showAll(this.attach(this.opened).tables.index);
    });
  }

  async close(): Promise<void> {
    const { file, calendar } = this.opened;
    this.place = null;
    calendar.close();
    await file.close();
  }

  /** The first migration already follows the strict rules. A replaced function stays so as long as its connection. */
  private migrate(entry: Committed<Migration>, mark: string): Reduced[] {
    const { file, connection } = this.opened;
    if (connection.rules === "strict") return applyMigration(this.opened, entry, mark);
    file.reconnect();
    const outcomes = applyMigration(this.attach(this.opened, "strict"), entry, mark);
    if (outcomes.every(({ ok }) => ok)) return outcomes;
    file.reconnect();
    this.attach(this.opened);
    return outcomes;
  }

  /** Takes the file's connection, which must be new, into use. */
  private attach({ file, calendar }: Pick<Opened, "file" | "calendar">, rules?: Rules): Opened {
    const tables = new OwnTables(file.db);
    rules ??= rulesAfter(tables.migrations);
    const connection = new Connection(file.db, rules, calendar);
    const { exceptions, parts } = this;
    return (this.place = { file, calendar, tables, connection, exceptions, program: parts.program });
  }

  /** A copy is optional work, and must not take the room that a write needs. */
  private withRoom<T>(write: () => T): T {
    const { file } = this.opened;
    try {
      file.keepRoom();
      return write();
    } catch (error) {
      if (codeOf(error) === "SQLITE_FULL" && file.freeRoom()) return this.withRoom(write);
      throw this.noted(error);
    }
  }

  private reading<T>(read: (place: Opened) => T): T {
    try {
      return read(this.opened);
    } catch (error) {
      throw this.noted(error);
    }
  }

  private showAll(index: LogIndex): void {
    this.migrations.next(this.opened.tables.migrations);
    this.show(index);
  }

  private show(index: LogIndex): void {
    const { version } = this.opened.tables;
    const { state } = this.current.value;
    this.current.next(
      version === state.version ? { state, index, isRepeat: true } : { state: Object.freeze({ version }), index },
    );
  }

  /** Returns the error to throw for one of SQLite. */
  private noted(error: unknown): unknown {
    return isDamage(error) ? this.damaged(messageOf(error), { cause: error }) : error;
  }

  private damaged(problem: string, options?: ErrorOptions): StorageError {
    const message = `the database in ${this.parts.directory} is damaged (${problem}). ${REJOIN}`;
    if (this.damage.value === null) this.damage.next(message);
    return new StorageError("read", message, options);
  }

  private get opened(): Opened {
    if (this.place === null) throw new StoppedError("stopped");
    return this.place;
  }
}

function rulesAfter(migrations: readonly LoggedMigration[]): Rules {
  return migrations.some(({ refusal }) => refusal === null) ? "strict" : "example";
}
