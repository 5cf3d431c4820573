import { randomUUID } from "node:crypto";
import { BehaviorSubject, Subject } from "rxjs";
import type { Page } from "../../base/comparable.js";
import type { DiskMachine } from "../../base/disk-machine.js";
import { messageOf, StoppedError, StorageError } from "../../base/errors.js";
import type { Clock, Committed } from "../../base/ports.js";
import { TimerTable } from "../coordination/timer-table.js";
import type { LogIndex } from "../../core/entry.js";
import type { EntryRules } from "../../node/engine/databases/on-disk.js";
import { REJOIN } from "../../node/engine/databases/start.js";
import { TIMER_BYTES } from "../context.js";
import type { Shown } from "../reducer/shown-state.js";
import { RecentExceptions } from "../recent-exceptions.js";
import type { Reduced, StoreEntry } from "../reducer/replicated-machine.js";
import { TransitionFeed } from "../transitions.js";
import { isDamage } from "./damage.js";
import { codeOf, type Database, type Driver } from "./driver.js";
import { Access } from "./effects/access.js";
import { applyEffects, loggedOutcomeOf, type ApplyContext } from "./effects/apply.js";
import { type EffectEntry, isEffectEntry, isKind } from "./effects/entries.js";
import { OpenTransaction } from "./effects/open-transaction.js";
import { type Execute, readerOf } from "./effects/statements.js";
import { TimerRows } from "./effects/timer-rows.js";
import { Trial } from "./effects/trial.js";
import { Writer } from "./effects/writer.js";
import { type Entry, entryOf, isCall, isMigration, type Migration } from "./entries.js";
import { DatabaseFile } from "./file.js";
import { applyCalls, applyMigration, type ApplyContext as LegacyApplyContext } from "./legacy/apply.js";
import { Connection, type Rules } from "./legacy/connection.js";
import { doubtAbout } from "./legacy/doubt.js";
import { hazardsIn } from "./legacy/hazards.js";
import { type Conflict, conflictBetween } from "./migration-list.js";
import { type LoggedMigration, OwnTables } from "./own-tables.js";
import { pageOf } from "./pages.js";
import type { MemberProgram, Sql, SqliteState } from "./program.js";
import { definitionsOf, refusedTimeIn, storedDateFunctions } from "./schema.js";
import { ownSql } from "./sql.js";
import { transitionOf } from "./transitions.js";

/** Without a function, the answer is the `SqliteState`. */
export type Query = ((sql: Sql) => unknown) | undefined;

interface MachineParts {
  readonly driver: Driver;
  readonly directory: string;
  readonly program: MemberProgram;
  readonly clock: Pick<Clock, "wallTime" | "schedule">;
  /** False if no comparison could end a doubt. */
  readonly compares?: boolean;
}

/** See `ApplyContext.onDiverged`. */
export interface Divergence {
  readonly index: LogIndex;
  readonly difference: string;
}

interface Files {
  readonly file: DatabaseFile;
  readonly calendar: Database;
}

/** What exists while the database is open. */
type Opened = Files & { readonly read: Execute } & (ApplyContext | LegacyApplyContext);

type Logged = Entry | EffectEntry;

type News = Pick<Shown<SqliteState>, "hasNewRows">;

/** SQLite as a state machine. It applies the log by the rules in `legacy/` until the changeover, and then by `effects/`. */
export class SqliteMachine implements DiskMachine<Logged, Reduced, Query, unknown>, EntryRules<Logged, Reduced> {
  /** Emits after each batch, and after each restore. The state is the same object until the version changes. */
  readonly current = new BehaviorSubject<Shown<SqliteState>>({ state: Object.freeze({ version: 0 }), index: 0 });
  /** The logged migrations. A change emits before `current` does. */
  readonly migrations = new BehaviorSubject<readonly LoggedMigration[]>([]);
  /** Emits the entry of each migration that this member applies or refuses. */
  readonly migrated = new Subject<LoggedMigration & { readonly index: LogIndex }>();
  /** Says how the file is damaged; null as long as no damage is known. */
  readonly damage = new BehaviorSubject<string | null>(null);
  readonly exceptions = new RecentExceptions();
  readonly transitions = new TransitionFeed<SqliteState, unknown>();
  /** Emits the entry of the changeover. */
  readonly changedOver = new Subject<LogIndex>();
  readonly diverged = new Subject<Divergence>();
  /** May repeat itself. */
  readonly warnings = new Subject<{ readonly code: `RXRAFT_${string}`; readonly message: string }>();
  readonly timers = new TimerTable(TIMER_BYTES);
  readonly access: Access;
  /** The tag of all queries. It outlasts a restore. */
  readonly sql: Sql;
  rules: Rules | "effects" = "example";
  /** Null if the program's migrations continue the logged ones. */
  conflict: Conflict | null = null;
  /** See `legacy/doubt.ts`. */
  doubtedAt: LogIndex | null = null;
  /** The size of the results that were stored since `boundResults` has last dropped some. */
  newResultBytes = 0;
  private place: Opened | null = null;

  constructor(private readonly parts: MachineParts) {
    const { orm, logsEffects } = parts.program;
    this.access = new Access((text, values, shape) => this.answering(({ read }) => read(text, values, shape)), orm);
    const legacySql: Sql = (text, ...values) =>
      this.answering((place) => (place as LegacyApplyContext).connection.querySql(text, ...values));
    this.sql = logsEffects === true ? this.access.sql : legacySql;
  }

  get isOpen(): boolean {
    return this.place !== null;
  }

  get version(): number {
    return this.current.value.state.version;
  }

  get logsEffects(): boolean {
    return this.rules === "effects";
  }

  get hasTimersTable(): boolean {
    return this.opened.tables.has("raft_timers");
  }

  /** Why the cluster has refused this member's text of the next migration; null if it has not. */
  get refusal(): string | null {
    const last = this.migrations.value.at(-1);
    return last !== undefined && last.text === this.parts.program.migrations[last.version - 1] ? last.refusal : null;
  }

  /** The migration that this member would log next; null if there is none. */
  get pending(): Migration | null {
    const text = this.parts.program.migrations[this.version];
    return text === undefined || this.refusal !== null || this.conflict !== null
      ? null
      : { migration: this.version + 1, text };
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

  prepare(command: Logged): Logged {
    const entry = entryOf(this.parts.program, command);
    return isCall(entry) ? { ...entry, now: this.parts.clock.wallTime(), seed: randomUUID() } : entry;
  }

  /** Lets `work` try transactions, and rolls them back. Call it only after the changeover. */
  rehearse<T>(now: number, maxEntryBytes: number, work: (trial: Trial) => T): T {
    this.opened.file.keepRoom();
    const trial = this.reading((place) => new Trial(place as ApplyContext, now, maxEntryBytes));
    try {
      return work(trial);
    } finally {
      trial.end();
    }
  }

  isAlone(command: Logged): boolean {
    return isEffectEntry(command) ? command.kind !== "effect" : isMigration(command);
  }

  apply(batch: readonly Committed<Logged>[], mark: string): Reduced[] {
    const { index, command } = batch.at(-1) as Committed<Logged>;
    const { version } = this;
    const usesOwnClock = this.rules === "example";
    const wills = this.transitions.isObserved ? new Set<LogIndex>() : null;
    this.exceptions.trim();
    const outcomes = this.withRoom(() => {
      const place = this.opened;
      if ("writer" in place) return applyEffects(place, batch, mark, wills);
      return isKind("changeover", command) ? this.changeOver(index, mark) : this.applyLegacy(place, batch, mark);
    });
    if (wills !== null)
      for (const [at, entry] of batch.entries()) {
        const standing = { version, usesOwnClock, isWill: wills.has(entry.index) };
        const transition = transitionOf(entry, outcomes[at] as Reduced, standing);
        if (transition !== null) this.transitions.note(transition);
      }
    const isPlain = this.logsEffects
      ? !this.isAlone(command)
      : batch.every((each) => isCall(each.command) && each.command.name !== null);
    if (isPlain) this.show(index);
    else this.showAll(index);
    const wasNext = isMigration(command)
      ? command.migration === version + 1
      : isKind("migration", command) && this.version > version;
    if (wasNext) this.migrated.next({ ...(this.migrations.value.at(-1) as LoggedMigration), index });
    if (isKind("changeover", command)) this.changedOver.next(index);
    this.transitions.publish();
    return outcomes;
  }

  resultOf({ index, command, firing }: StoreEntry<Logged>): Reduced {
    return this.opened.tables.resultAt(index, isEffectEntry(command) || firing ? loggedOutcomeOf(command) : undefined);
  }

  results(indexes: readonly LogIndex[]): Reduced[] {
    return indexes.map((index) => this.opened.tables.resultAt(index));
  }

  sync(mark: string, keepResultsAfter: LogIndex): void {
    const { file, tables } = this.opened;
    this.commit();
    this.withRoom(() =>
      file.commitDurably(() => {
        tables.mark = mark;
        tables.dropResults(keepResultsAfter);
        if (this.doubtedAt === null && tables.doubtedAt !== null) tables.doubtedAt = null;
      }),
    );
  }

  query(query: Query): unknown {
    if (query === undefined) return this.current.value.state;
    if (typeof query !== "function") throw new TypeError("a query is a function, such as (sql) => sql`SELECT 1`");
    return query(this.sql);
  }

  /** @throws {DivergedError} while this member may lack acknowledged writes. */
  requireNoDoubt(): void {
    if (this.doubtedAt !== null) throw doubtAbout(this.doubtedAt);
  }

  /** The next checkpoint stores this. After a crash before it, the next comparison ends the doubt again. */
  endDoubt(): void {
    this.doubtedAt = null;
  }

  comparable(from?: unknown): Page {
    return this.reading(({ file }) => pageOf(file.db, this.version, from as Parameters<typeof pageOf>[2]));
  }

  snapshot(): AsyncIterable<Uint8Array> {
    this.commit();
    return this.reading(({ file }) => file.copy((problem) => this.damaged(problem)));
  }

  async restore(chunks: AsyncIterable<Uint8Array>, mark: string): Promise<void> {
    const amend = (db: Database): void => {
      const tables = new OwnTables(db);
      tables.mark = mark;
      tables.dropResults(Infinity);
    };
    this.commit();
    await this.opened.file.replace(chunks, amend, () => {
      this.damage.next(null);
      const { index } = this.attach(this.opened).tables;
      if (index > 0 && this.transitions.isObserved) this.transitions.note({ index, origin: "snapshot" });
      this.showAll(index, { hasNewRows: true });
      this.transitions.publish();
    });
  }

  async close(): Promise<void> {
    const { file, calendar } = this.opened;
    try {
      this.transaction?.close();
    } finally {
      this.place = null;
      calendar.close();
      await file.close();
    }
  }

  /** Returns the error to throw for one of SQLite, or for one that it has caused. */
  noted(error: unknown): unknown {
    const cause = error instanceof StorageError ? error.cause : error;
    if (!isDamage(cause)) return error;
    if (this.isOpen) this.transaction?.noteDamage();
    return this.damaged(messageOf(cause), { cause });
  }

  private applyLegacy(place: LegacyApplyContext, batch: readonly Committed<Logged>[], mark: string): Reduced[] {
    const last = batch.at(-1) as Committed<Logged>;
    const { command } = last;
    if (isMigration(command) && command.migration === this.version + 1) return this.migrate({ ...last, command }, mark);
    const mayDoubt =
      this.version < place.program.migrations.length && this.rules === "strict" && this.parts.compares === true;
    const outcomes = applyCalls(place, batch, mark, mayDoubt);
    const doubtedAt = mayDoubt ? place.tables.doubtedAt : null;
    if (batch.some(({ index }) => index === doubtedAt)) this.doubtedAt = doubtedAt;
    for (const outcome of outcomes) this.newResultBytes += (outcome.ok ? outcome.result : outcome.message)?.length ?? 0;
    return outcomes;
  }

  /** The first migration already follows the strict rules. A replaced function stays so as long as its connection. */
  private migrate(entry: Committed<Migration>, mark: string): Reduced[] {
    const { file } = this.opened;
    if (this.rules === "strict") return applyMigration(this.opened as LegacyApplyContext, entry, mark);
    file.reconnect();
    const outcomes = applyMigration(this.attach(this.opened, "strict") as LegacyApplyContext, entry, mark);
    if (outcomes.every(({ ok }) => ok)) return outcomes;
    file.reconnect();
    this.attach(this.opened);
    return outcomes;
  }

  /** Is durable at once, because the code that the earlier entries need may now be deleted. */
  private changeOver(index: LogIndex, mark: string): Reduced[] {
    const { file, tables } = this.opened;
    this.requireOpenDatabase();
    file.commitDurably(() => {
      tables.changeOver();
      tables.advance(mark, index);
    });
    if (this.rules === "example") file.reconnect();
    this.attach(this.opened);
    return [loggedOutcomeOf(null)];
  }

  /** Takes the file's connection into use. */
  private attach({ file, calendar }: Files, rules?: Rules): Opened {
    const { db } = file;
    const { program } = this.parts;
    const tables = new OwnTables(db);
    const common = { file, calendar, tables, program, read: readerOf(db) };
    this.rules = tables.logsEffects ? "effects" : (rules ?? rulesAfter(tables.migrations));
    this.doubtedAt = this.parts.compares === true ? tables.doubtedAt : null;
    if (this.rules !== "effects") {
      const connection = new Connection(db, this.rules, calendar, (hazard) => this.warnOfHazard(hazard));
      return (this.place = { ...common, connection, exceptions: this.exceptions });
    }
    this.requireOpenDatabase();
    return (this.place = {
      ...common,
      access: this.access,
      sql: ownSql(db),
      writer: new Writer(db, calendar),
      // During a copy, `keepRoom` may need a checkpoint of SQLite at any time.
      transaction: new OpenTransaction(db, this.parts.clock, () => !file.isCopying),
      timers: new TimerRows(db, this.timers, program.transactions, (reason) => this.warnOfTimer(reason)),
      onDiverged: (index, difference) => this.diverged.next({ index, difference }),
    });
  }

  private requireOpenDatabase(): void {
    if (this.parts.program.logsEffects === true) return;
    throw new StorageError(
      "open",
      "the cluster has changed over to openDatabase, whose log openSqlite can't apply; call openDatabase with the same options",
    );
  }

  private warnOfTimer(reason: string): void {
    const message = `a timer needs the transaction ${reason}; it waits for a member that can run it, or until it is cancelled`;
    this.warnings.next({ code: "RXRAFT_TIMER_WAITS", message });
  }

  private warnOfHazard(hazard: string): void {
    if (this.parts.program.logsEffects === true) return;
    this.warnings.next({ code: "RXRAFT_SQL_HAZARD", message: `with openSqlite, ${hazard}; change to openDatabase` });
  }

  private warnOfSchema(): void {
    const definitions = definitionsOf(this.opened.file.db);
    if (this.rules === "strict") for (const hazard of hazardsIn(definitions)) this.warnOfHazard(hazard);
    if (!this.logsEffects || this.pending !== null) return;
    const problem = refusedTimeIn(
      definitions,
      definitions.flatMap(({ sql }) => storedDateFunctions(sql)),
    );
    if (problem !== null)
      this.warnings.next({ code: "RXRAFT_SQL_HAZARD", message: `${problem}; use CURRENT_TIMESTAMP, and stay in UTC` });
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

  private commit(): void {
    this.withRoom(() => this.transaction?.commit());
  }

  private answering<T>(read: (place: Opened) => T): T {
    this.requireNoDoubt();
    return this.reading(read);
  }

  private reading<T>(read: (place: Opened) => T): T {
    try {
      this.transaction?.recover();
      return read(this.opened);
    } catch (error) {
      throw this.noted(error);
    }
  }

  private showAll(index: LogIndex, news?: News): void {
    const { migrations, inherited } = this.opened.tables;
    this.conflict = conflictBetween(this.parts.program.migrations, migrations, inherited);
    this.migrations.next(migrations);
    this.show(index, news);
    this.warnOfSchema();
    if (this.logsEffects && migrations.length === 0) this.warnOfSkipped(inherited);
  }

  /** An imported database has only the count of its migrations, which a person has given. */
  private warnOfSkipped(inherited: number): void {
    const { length } = this.parts.program.migrations;
    if (length >= inherited) return;
    const message = `the database began with ${inherited} migrations, but the program has ${length}, so its next one would never run; if --migrations of rxraft import was too high, fill the list up to ${inherited} with empty texts`;
    this.warnings.next({ code: "RXRAFT_MIGRATION_SKIPPED", message });
  }

  private show(index: LogIndex, news?: News): void {
    const { version } = this.opened.tables;
    const { state } = this.current.value;
    this.current.next(
      version === state.version
        ? { state, index, isRepeat: true, ...news }
        : { state: Object.freeze({ version }), index, ...news },
    );
  }

  private damaged(problem: string, options?: ErrorOptions): StorageError {
    const message = `the database in ${this.parts.directory} is damaged (${problem}). ${REJOIN}`;
    if (this.damage.value === null) this.damage.next(message);
    return new StorageError("read", message, options);
  }

  /** Null before the changeover, when each batch has its own. */
  private get transaction(): OpenTransaction | null {
    const place = this.opened;
    return "transaction" in place ? place.transaction : null;
  }

  private get opened(): Opened {
    if (this.place === null) throw new StoppedError("stopped");
    return this.place;
  }
}

function rulesAfter(migrations: readonly LoggedMigration[]): Rules {
  return migrations.some(({ refusal }) => refusal === null) ? "strict" : "example";
}
