import { BehaviorSubject, Subject } from "rxjs";
import type { Page } from "../base/comparable.js";
import type { DiskMachine } from "../base/disk-machine.js";
import { messageOf, StoppedError, StorageError } from "../base/errors.js";
import type { Clock, Committed } from "../base/ports.js";
import type { Warn, WarningCode } from "../base/warning.js";
import { isPipeCommand } from "../store/coordination/pipes/commands.js";
import type { LogId, LogIndex, NodeId } from "../core/entry.js";
import { invariant, InvariantError } from "../core/invariant.js";
import type { OwnDatabase } from "../node/engine/databases/own-database.js";
import { REJOIN } from "../node/engine/databases/start.js";
import { BugWarnings } from "../store/bug-warnings.js";
import type { Shown } from "../store/reducer/shown-state.js";
import { RecentExceptions } from "../store/recent-exceptions.js";
import type { Reduced, StoreEntry } from "../store/reducer/replicated-machine.js";
import type { Basis } from "../store/sessions/basis.js";
import { TransitionFeed } from "../store/transition-feed.js";
import { idOf } from "../store/transitions.js";
import { isDamage } from "./file/damage.js";
import { DatabaseDisk } from "./disk/disk.js";
import { codeOf, type Database, type Driver, reasonOf } from "./base/driver.js";
import { Access } from "./statements/application-access.js";
import { loggedOutcomeOf, type Divergence } from "./applying/apply.js";
import { DatabaseJournal } from "./applying/pipe-journal.js";
import { type EffectEntry, isEffectEntry, isKind } from "./entries/effects.js";
import { EffectsMachine } from "./effects-machine.js";
import type { OpenTransaction } from "./applying/open-transaction.js";
import { type Execute, readerOf } from "./statements/execute.js";
import { TableTracker } from "./queries/table-tracker.js";
import { type StoredTimer, TimerIndex } from "./timers/timer-index.js";
import { TimerRows } from "./timers/timer-rows.js";
import type { Trial } from "./writing/trial/trial.js";
import { type Entry, entryOf, isMigration, type Migration } from "./entries/calls.js";
import { DatabaseFile } from "./file/file.js";
import type { BatchReport, Connected, Files, InnerMachine } from "./applying/inner-machine.js";
import type { Rules } from "./legacy/connection.js";
import { LegacyMachine } from "./legacy/machine.js";
import { type Conflict, conflictBetween } from "./migrations/checks/edited-list.js";
import { type LoggedMigration, OwnTables } from "./file/own-tables.js";
import { pageOf } from "./file/comparison-pages.js";
import type { MemberProgram, Sql, SqliteState } from "./base/program.js";
import { SlowStatements } from "./statements/slow-statements.js";
import { isTransition, transitionOf } from "./entries/transitions.js";
import { VersionWatch } from "./file/version-watch.js";
import { TableVersions } from "../store/queries/table-versions.js";

/** Without a function, the answer is the `SqliteState`. */
export type Query = ((sql: Sql) => unknown) | undefined;

interface MachineParts {
  readonly driver: Driver;
  readonly directory: string;
  readonly program: MemberProgram;
  readonly clock: Pick<Clock, "now" | "wallTime" | "schedule" | "yield">;
}

/** What the machine needs of its `DatabaseMember`. No applied entry may depend on it. */
export interface MachineMember {
  readonly id: NodeId;
  readonly warn: Warn;
  readonly now: number;
  /** See `Comparer.equalIndex`. */
  readonly equalIndex: LogIndex;
  /** What the idempotency keys take in a checkpoint. */
  readonly keyBytes: number;
  /** True if the cluster has `LOGGED_BUFFER_FORMAT`. */
  readonly keepsBuffers: boolean;
  noteBasis(basis: Basis, wasStale: boolean, entry: LogId): void;
}

interface Opened extends Connected {
  readonly read: Execute;
  /** Null before the changeover. */
  readonly effects: EffectsMachine | null;
}

type Logged = Entry | EffectEntry;

type News = Pick<Shown<SqliteState>, "hasNewRows">;

/**
 * SQLite as a state machine. It owns the file, and publishes what has changed. From the changeover on, an
 * `EffectsMachine` applies the entries. The changeover is the first entry of a new database of `openDatabase`. Only a
 * database of `openSqlite` has entries before it, and a `LegacyMachine` applies those.
 */
export class SqliteMachine implements DiskMachine<Logged, Reduced, Query, unknown>, OwnDatabase<Logged, Reduced> {
  readonly copiesState = true;
  /** Emits after each batch, and after each restore. The state is the same object until the version changes. */
  readonly current = new BehaviorSubject<Shown<SqliteState>>({ state: Object.freeze({ version: 0 }), index: 0 });
  /** The logged migrations. A change emits before `current` does. */
  readonly migrations = new BehaviorSubject<readonly LoggedMigration[]>([]);
  /** Emits the entry of each migration that this member applies or refuses. */
  readonly migrated = new Subject<LoggedMigration & { readonly index: LogIndex }>();
  /** Says how the file is damaged; null as long as no damage is known. */
  readonly damage = new BehaviorSubject<string | null>(null);
  /** True while a default or a trigger needs a time that it can't get. */
  readonly schemaStopsWrites = new BehaviorSubject(false);
  readonly exceptions = new RecentExceptions();
  readonly bugs = new BugWarnings((...warning) => this.member?.warn(...warning));
  readonly slow = new SlowStatements();
  readonly transitions = new TransitionFeed<SqliteState, unknown>();
  /** Emits the entry of the changeover, or the last entry of a snapshot that includes it. */
  readonly changedOver = new Subject<LogIndex>();
  readonly diverged = new Subject<Divergence>();
  /** Emits if a commit that nobody waits for finds an invariant broken. */
  readonly broken = new Subject<InvariantError>();
  /** Emits regularly while `disk.isApplyBlocked`. */
  readonly applyBlocked = new Subject<void>();
  readonly timers = new TimerIndex();
  readonly journaling = new DatabaseJournal({
    hasChangedOver: () => this.logsEffects,
    upkeep: () => this.disk.upkeep,
    reading: (read) => this.reading(read),
  });
  readonly tracker: TableTracker;
  readonly access: Access;
  /** The tag of all queries. It outlasts a restore. */
  readonly sql: Sql;
  /** Null until the rules of `openSqlite` are needed. */
  private legacy: LegacyMachine | null = null;
  /** True from the changeover on. */
  logsEffects = false;
  /** Null if the program's migrations continue the logged ones. */
  conflict: Conflict | null = null;
  /** Null until the machine has a node. */
  member: MachineMember | null = null;
  private readonly warned = new Set<string>();
  private storedDoubt: LogIndex | null = null;
  private place: Opened | null = null;

  constructor(private readonly parts: MachineParts) {
    this.tracker = new TableTracker(new TableVersions(parts.program.pureQueries));
    const { program } = parts;
    this.access = new Access(
      this.tracker.tracking((text, values, shape) =>
        this.reading(({ read }) =>
          this.inner().read(() => this.slow.time("statement", text, () => read(text, values, shape))),
        ),
      ),
      (text) => this.inner().statementOf(text),
      program.orm,
    );
    this.sql = this.access.sql;
  }

  get isOpen(): boolean {
    return this.place !== null;
  }

  get clock(): MachineParts["clock"] {
    return this.parts.clock;
  }

  get disk(): DatabaseDisk {
    return this.opened.disk;
  }

  get sqliteVersions(): VersionWatch {
    return this.opened.versions;
  }

  get version(): number {
    return this.current.value.state.version;
  }

  get rules(): Rules | "effects" {
    return this.logsEffects ? "effects" : (this.legacy?.rules ?? "example");
  }

  /** A name that the changeover needs, but that the application has taken; null if there is none. */
  get takenName(): string | null {
    return this.logsEffects ? null : (this.place?.tables.takenName ?? null);
  }

  /** `OwnTables.doubtedAt`, until a comparison has found all members equal after that entry. */
  get doubtedAt(): LogIndex | null {
    const { storedDoubt } = this;
    return storedDoubt !== null && storedDoubt > (this.member?.equalIndex ?? 0) ? storedDoubt : null;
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
      const timers = await this.timersIn(file.db);
      const { tables } = this.attach(this.filesOf(file, calendar));
      this.timers.replaceWith(timers);
      this.showAll(tables.index);
      return tables.mark;
    } catch (error) {
      this.place = null;
      calendar.close();
      file.close();
      throw this.noted(error);
    }
  }

  prepare(command: Logged): Logged {
    return entryOf(this.parts.program, command);
  }

  /** Lets `work` try transactions, and rolls them back. Call it only after the changeover. */
  rehearse<T>(now: number, maxEntryBytes: number, work: (trial: Trial) => T): T {
    const { effects } = this.opened;
    invariant(effects !== null, () => "a trial would begin before the changeover");
    return effects.rehearse(now, maxEntryBytes, work);
  }

  /** @param rowids some of those in `timers`. */
  timersAt(rowids: readonly number[]): StoredTimer[] {
    return this.opened.effects?.timersAt(rowids) ?? []; // before the changeover, there are none
  }

  isAlone(command: Logged): boolean {
    if (isEffectEntry(command)) return command.kind !== "effect";
    return isMigration(command) || (isPipeCommand(command) && !this.journaling.hasTable);
  }

  apply(batch: readonly Committed<Logged>[], mark: string): Reduced[] {
    const { index, command, pipe } = batch.at(-1) as StoreEntry<Logged>;
    const changedAt = batch.findLast((entry: StoreEntry<Logged>) => entry.pipe === undefined)?.index;
    const { version } = this;
    const usesOwnClock = this.rules === "example";
    const wills = this.transitions.isObserved || this.journaling.hasTable ? new Set<LogIndex>() : null;
    this.exceptions.trim();
    const { outcomes, changesOnlyRows, hasLoggedMigration } = this.withRoom(() => {
      if (pipe !== undefined && !this.journaling.hasTable) this.createJournal(index);
      if (!this.logsEffects && isKind("changeover", command)) return this.changeOver(index, mark);
      return this.inner().apply({ batch, mark, changedAt: changedAt ?? this.current.value.index, wills });
    });
    this.tracker.noteApplied(batch);
    this.transitions.latest =
      batch.findLast((each) => isTransition(each.command, version))?.index ?? this.transitions.latest;
    if (wills !== null && this.transitions.isObserved)
      for (const [at, entry] of batch.entries()) {
        const known = { version, usesOwnClock, isWill: wills.has(entry.index) };
        const transition = transitionOf(entry, outcomes[at] as Reduced, known);
        if (transition !== null) this.transitions.note(transition);
      }
    if (!changesOnlyRows) this.showAll(index);
    else if (changedAt !== undefined) this.show(changedAt);
    if (hasLoggedMigration) this.migrated.next({ ...(this.migrations.value.at(-1) as LoggedMigration), index });
    if (isKind("changeover", command)) this.changedOver.next(index);
    this.transitions.publish();
    this.journaling.journal.publish();
    return outcomes;
  }

  resultOf({ index, command, firing, pipe }: StoreEntry<Logged>): Reduced {
    return this.opened.tables.resultAt(
      index,
      isEffectEntry(command) || (firing ?? pipe) ? loggedOutcomeOf(command) : undefined,
    );
  }

  results(indexes: readonly LogIndex[]): Reduced[] {
    return indexes.map((index) => this.opened.tables.resultAt(index));
  }

  sync(mark: string, keepResultsAfter: LogIndex): void {
    this.commit();
    const store = (): void =>
      this.opened.file.commitDurably(() => {
        const { tables } = this.opened;
        tables.mark = mark;
        tables.dropResults(keepResultsAfter);
        if (this.storedDoubt !== null && this.doubtedAt === null) tables.forgetDoubt();
      });
    // This checkpoint can wait, so it must not end the backup of a full disk.
    if (this.logsEffects && this.disk.copies.isFrozen) this.reading(store);
    else this.withRoom(store);
  }

  query(query: Query): unknown {
    if (query === undefined) return this.current.value.state;
    if (typeof query !== "function") throw new TypeError("a query is a function, such as (sql) => sql`SELECT 1`");
    return this.answerOnce(() => query(this.sql));
  }

  /** Runs a query that nobody follows. */
  answerOnce<T>(query: () => T): T {
    return this.access.once(this.member?.now ?? this.parts.clock.wallTime(), query);
  }

  comparable(from?: unknown): Page {
    const { journal } = this.journaling;
    const pipes = journal.hasPipes ? journal.comparable : undefined;
    return this.reading(({ file }) => pageOf(file.db, this.version, from as Parameters<typeof pageOf>[2], pipes));
  }

  /** The node reads its copies from `disk`, with ids above 0. */
  snapshot(): AsyncIterable<Uint8Array> {
    const { disk } = this;
    const begun = disk.beginCopy(0, "transfer");
    begun.catch(() => undefined); // the reader gets the error
    return (async function* () {
      try {
        await begun;
        yield* disk.readCopy(0, 0);
      } finally {
        disk.endCopy(0);
      }
    })();
  }

  async restore(chunks: AsyncIterable<Uint8Array>, mark: string): Promise<void> {
    await this.disk.restore(chunks, mark);
  }

  async close(): Promise<void> {
    const { file, calendar, disk } = this.opened;
    this.tracker.invalidateAll();
    try {
      disk.expectClose();
      this.transaction?.close();
    } finally {
      this.place = null;
      calendar.close();
      file.close();
    }
  }

  /** Returns the error to throw for one of SQLite, or for one that it has caused. */
  noted(error: unknown): unknown {
    const cause = error instanceof StorageError ? error.cause : error;
    if (!isDamage(cause)) return error;
    if (this.isOpen) this.transaction?.noteDamage();
    return this.damaged(messageOf(cause), { cause });
  }

  /** For a warning whose cause is found again and again. */
  warnOnce(code: WarningCode, message: string): void {
    if (!this.warned.has(message)) this.member?.warn(code, message);
    this.warned.add(message);
  }

  /** For a warning about this member's disk or driver. Each is news, even if its text is not. */
  private readonly warn: Warn = (code, message) => this.member?.warn(code, `${this.member.id}: ${String(message)}`);

  /**
   * The door to `legacy/`. A new database of `openDatabase` passes it only if something comes before its changeover: an
   * entry of a member that runs `openSqlite`, or a stale read of the node itself.
   */
  private enterLegacy(): LegacyMachine {
    if (this.legacy !== null) return this.legacy;
    const legacy = this.createLegacy();
    if (this.place?.effects === null) legacy.connect(this.place);
    return legacy;
  }

  private createLegacy(): LegacyMachine {
    const legacy = new LegacyMachine({
      program: this.parts.program,
      exceptions: this.exceptions,
      bugs: this.bugs,
      slow: this.slow,
      version: () => this.version,
      reconnect: () => this.reconnect(),
      reattach: () => this.reattach(),
    });
    return (this.legacy = legacy);
  }

  /** Is durable at once, because the code that the earlier entries need may now be deleted. */
  private changeOver(index: LogIndex, mark: string): BatchReport {
    const { file, tables } = this.opened;
    file.commitDurably(() => {
      tables.changeOver();
      tables.advance(mark, index);
    });
    if (this.rules === "example") this.reconnect();
    this.attach(this.opened);
    return { outcomes: [loggedOutcomeOf(null)], changesOnlyRows: false, hasLoggedMigration: false };
  }

  /** The empty table means nothing yet, so it needs no mark. */
  private createJournal(index: LogIndex): void {
    const { file, tables } = this.opened;
    this.transaction?.commit();
    file.db.transaction(() => tables.createJournal(index))();
    this.reattach();
  }

  private filesOf(file: DatabaseFile, calendar: Database): Files {
    const { warn } = this;
    const versions = new VersionWatch(calendar.prepare("SELECT sqlite_version()").pluck().get() as string, warn);
    const disk = new DatabaseDisk({
      file,
      versions,
      warn,
      clock: this.parts.clock,
      rules: () => this.rules,
      reservedForPipes: () => this.journaling.reservedBytes,
      keyBytes: () => this.member?.keyBytes ?? 0,
      commit: () => this.commit(),
      reopen: () => this.reopen(),
      onShrunk: () => this.reattach(),
      prepareAdoption: async (db) => {
        const timers = await this.timersIn(db);
        return () => this.takeNewRows(timers);
      },
      onApplyBlocked: () => this.applyBlocked.next(),
      damaged: (problem) => this.damaged(problem),
      noted: (error) => this.noted(error),
    });
    return { file, calendar, disk, versions };
  }

  /** Reads a database that is not in use yet. Many timers take seconds, so this doesn't block the thread. */
  private async timersIn(db: Database): Promise<TimerIndex> {
    const { program, clock } = this.parts;
    const timers = new TimerIndex();
    if (!new OwnTables(db).logsEffects) return timers;
    const rows = new TimerRows(db, timers, program.transactions, (code, message) => this.warnOnce(code, message));
    await rows.load(() => new Promise((resolve) => clock.yield(resolve)));
    return timers;
  }

  private takeNewRows(timers: TimerIndex): void {
    const wasLegacy = !this.logsEffects && this.version > 0;
    this.damage.next(null);
    const { index } = this.attach(this.opened).tables;
    this.timers.replaceWith(timers);
    this.transitions.latest = index;
    if (index > 0 && this.transitions.isObserved) this.transitions.note({ id: idOf(index), index, origin: "snapshot" });
    this.showAll(index, { hasNewRows: true });
    if (wasLegacy && this.logsEffects) this.changedOver.next(index);
    this.transitions.publish();
  }

  /** The example's transactions may depend on what earlier ones have left in the connection, so it keeps that. */
  private reopen(): void {
    if (this.rules === "example") return void this.opened.file.checkpoint();
    this.transaction?.commitIfRoom();
    if (!this.opened.file.isInPlace) return; // closing the connection could drop the last copy of the rows
    this.reconnect();
    this.reattach();
  }

  private reconnect(): void {
    const { disk, file } = this.opened;
    disk.copies.giveUp("frozen");
    file.reconnect();
  }

  /** Takes a new connection to the same rows into use. */
  private reattach(): void {
    const { file, effects } = this.opened;
    const connected = this.connect(this.opened, new OwnTables(file.db));
    (effects ?? this.legacy)?.connect(connected);
    this.place = { effects, ...connected };
  }

  /** Takes the file's connection into use, and reads what its rows say. They decide which machine applies the log. */
  private attach(files: Files): Opened {
    this.tracker.invalidateAll();
    const tables = new OwnTables(files.file.db);
    this.logsEffects = tables.logsEffects;
    const legacy = this.legacy ?? (tables.needsLegacy ? this.createLegacy() : null);
    legacy?.load(tables);
    this.storedDoubt = tables.doubtedAt;
    files.versions.lacksWritesOf = tables.lacksWritesOf;
    const connected = this.connect(files, tables);
    const effects = this.logsEffects ? this.effectsOn(connected) : null;
    if (effects === null) legacy?.connect(connected);
    this.journaling.load();
    return (this.place = { effects, ...connected });
  }

  private connect({ file, calendar, disk, versions }: Files, tables: OwnTables): Omit<Opened, "effects"> {
    this.journaling.connect(file.db);
    this.tracker.connect(this.logsEffects ? file.db : null);
    return { file, calendar, disk, versions, tables, read: readerOf(file.db) };
  }

  private effectsOn(connected: Connected): EffectsMachine {
    const { program, clock } = this.parts;
    return new EffectsMachine(
      {
        program,
        clock,
        access: this.access,
        slow: this.slow,
        bugs: this.bugs,
        keepsBuffers: () => this.member?.keepsBuffers === true,
        tracker: this.tracker,
        onSchemaChecked: (stopsWrites) => this.schemaStopsWrites.next(stopsWrites),
        journal: this.journaling,
        timers: this.timers,
        reading: (read) => this.reading(read),
        warn: (code, message) => this.warnOnce(code, message),
        onCommitFailed: (error) => {
          if (error instanceof InvariantError) return this.broken.next(error);
          const message = `a commit to the database has failed (${reasonOf(error)}). The log has the writes, and the member tries again; check its disk`;
          this.warn("RXRAFT_COMMIT_FAILED", message);
        },
        onDiverged: (divergence) => this.diverged.next(divergence),
      },
      connected,
    );
  }

  /** If `write` finds the disk full, frees what can be freed, and tries once more. */
  private withRoom<T>(write: () => T, isRetry = false): T {
    const { upkeep } = this.disk;
    try {
      upkeep.makeRoom();
      return write();
    } catch (error) {
      if (codeOf(error) !== "SQLITE_FULL") throw this.noted(error);
      upkeep.freeRoom();
      if (isRetry) throw error;
      return this.withRoom(write, true);
    }
  }

  private commit(): void {
    this.withRoom(() => this.transaction?.commit());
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
    this.journaling.journal.publish();
    if (this.pending === null) this.opened.effects?.warnOfSchema();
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
    return this.opened.effects?.transaction ?? null;
  }

  private inner(): InnerMachine {
    return this.opened.effects ?? this.enterLegacy();
  }

  private get opened(): Opened {
    if (this.place === null) throw new StoppedError("stopped");
    return this.place;
  }
}
