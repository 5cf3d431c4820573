import { randomUUID } from "node:crypto";
import { ActionRefusedError, CommandTooLargeError, StorageError, StorageFullError } from "../../../base/errors.js";
import { encodeCommand, keepingBuffers } from "../../../base/codec/index.js";
import { DEFERRAL_FORMAT, SCHEMA_RULES_FORMAT } from "../../../base/formats.js";
import { invariant } from "../../../core/invariant.js";
import { bytesOf, type WillOwner, type Timer, type TimerEdit } from "../../../store/coordination/timer-table.js";
import { timerCalls, type TimerScope } from "../../../store/context.js";
import { kindOfException, safeMessageOf, UNEXPECTED, unwrapped } from "../../../store/exceptions.js";
import { MisplacedOptionsError } from "../../../store/misplaced-options.js";
import { timerEdits } from "../../../store/reducer/timer-edits.js";
import type { Reduced } from "../../../store/reducer/replicated-machine.js";
import { rollBack } from "../../file/batch-transaction.js";
import type { Admission } from "../../disk/admission.js";
import { codeOf, reasonOf } from "../../base/driver.js";
import { accepted, actionCodec, calleeOf, callOf, valueCodec } from "../../entries/calls.js";
import { copyOfArguments, invoke } from "../../base/invoke.js";
import { problemIn } from "../../migrations/checks/leftovers.js";
import type { SqlBatch } from "../../base/plain-sql.js";
import type { TransactionContext } from "../../base/program.js";
import { pastingIn } from "../../text/pasting.js";
import { type Definition, definitionsOf, inexactCallIn } from "../../text/schema.js";
import { type ApplyContext, repeatWrites } from "../../applying/apply.js";
import { deferForeignKeys, Deferral, isOfForeignKey } from "../../statements/deferred-foreign-keys.js";
import { type Circumstances, type Effect, TIMER_WRITES, type TriedMigration } from "../../entries/effects.js";
import { requireFinished } from "../../statements/orm-connection.js";
import { RebuildLosses } from "../../migrations/checks/rebuild-losses.js";
import type { Hazard } from "../../migrations/checks/schema-faults.js";
import { hasOnlySeeds } from "../../migrations/checks/seeds.js";
import { NO_COUNTERS, NO_WRITES } from "../../statements/reading.js";
import { Recording } from "../../statements/recording.js";
import { mayDefer, runStatements } from "./sql-batch.js";
import { StoppedWrites } from "../../migrations/checks/stopped-writes.js";
import { DATABASE_TIMER_BYTES, type StoredTimer } from "../../timers/timer-index.js";
import { actionOf, timerIn, timerNamesIn, valuesOf } from "../../timers/timer-rows.js";
import { onlyAdds } from "../../statements/migration-script.js";
import { rowidCheckOf, WriteGuard } from "../../statements/write-guard.js";

/** These errors say nothing about the call, so another member may succeed. */
const OF_THIS_MEMBER = /^SQLITE_(IOERR|CORRUPT(?!_VTAB)|NOTADB|NOMEM|CANTOPEN|READONLY|BUSY|PROTOCOL|PERM)/;

/** Before the first pipe, probably nobody reads the result of a timer, so only a small one is logged. */
const UNPIPED_RESULT_BYTES = 4 << 10;
/** More than the command around an entry takes. */
const ENVELOPE_BYTES = 1 << 10;

export interface Caller {
  readonly user: string;
  readonly client: WillOwner | null;
  /** The user whose share the new timers take. */
  readonly payer: string;
}

export interface Tried {
  readonly entry: Effect | TriedMigration;
  /** What the transaction has thrown. */
  readonly error?: unknown;
}

/**
 * Runs the application's code inside a savepoint that is rolled back. Each call sees the writes of the earlier ones.
 * A trial is synchronous, so no query sees them. A method that throws has written nothing.
 */
export class Trial {
  /** True once SQLite has run out of room. */
  hasFilledDisk = false;
  /** The share of `PipeAdmission.windowBytes` that its transitions take. */
  shareOfPipeWindow = 0;
  private readonly schema: number;
  /** By how much the timers have grown in this trial. */
  private timerBytes = 0;
  /** The timers that this trial may have written, as they were before it. */
  private readonly appliedTimers = new Map<string, StoredTimer | undefined>();
  private hasAssumedTimers = false;
  /** True once a call without a savepoint has left rows or savepoints that the next call must not see. */
  private isDirty = false;

  /** @param needingSavepoint the names of the transactions that have made a trial dirty. This trial adds to them. */
  constructor(
    private readonly place: ApplyContext,
    readonly now: number,
    private readonly maxEntryBytes: number,
    private readonly admission: Admission,
    private readonly needingSavepoint: Set<string>,
  ) {
    this.schema = place.tables.version;
    place.transaction.beginTrial();
  }

  /** False once the transaction is gone, as after `OR ROLLBACK`, or is dirty. The entries so far stay valid. */
  get isOpen(): boolean {
    return this.place.runner.db.inTransaction && !this.isDirty;
  }

  /** False if the next work item needs a trial of its own. */
  get takesMore(): boolean {
    return this.isOpen && !this.admission.isSpent && this.shareOfPipeWindow < 1;
  }

  end(): void {
    this.place.transaction.endTrial();
  }

  /**
   * Writes what an entry of the log will write once it is applied. Returns false if that has another outcome than in
   * the entry's own trial, or might have. The trial must then end.
   */
  assume(effect: Effect): boolean {
    this.checkOpen();
    const { runner, disk } = this.place;
    if (disk.upkeep.isTight) return false; // rows that never commit must not take the last room
    if (effect.schema !== this.schema || effect.sqlite !== runner.sqliteVersion) return false;
    try {
      // The entry may leave its savepoint open, and the next transaction could roll back to it.
      if (effect.texts.some((text) => runner.prepare(text).kind === "savepoint")) return false;
      for (const name of timerNamesIn(effect)) this.appliedTimer(name);
      for (const [text, values] of effect.writes)
        if (text === TIMER_WRITES.set) this.timerBytes += this.growthBy(timerIn(values));
      this.hasAssumedTimers ||= effect.writes.some(([text]) => text < 0);
      return repeatWrites(this.place, effect) === null;
    } catch {
      rollBack(runner.db); // if the entry is committed, applying it meets the cause and reports it
      return false;
    }
  }

  /** @throws {StorageError | StorageFullError | CommandTooLargeError | MisplacedOptionsError} */
  call(action: readonly unknown[], caller: Caller, mustReadOptions = false): Tried {
    const tried = this.record(action, (recording) => this.run(recording, action, caller, mustReadOptions));
    if (tried.error instanceof MisplacedOptionsError) throw tried.error;
    return tried;
  }

  /** Throws like `call`. */
  batch(batch: SqlBatch): Tried & { entry: Effect } {
    const circumstances = this.circumstances(true);
    const tried = this.record([], (recording) => runStatements(batch, recording), circumstances);
    // A batch that works without deferring doesn't need the check, which reads whole tables.
    if (tried.entry.outcome.ok || !isOfForeignKey(tried.error) || !this.isOpen || !mayDefer(batch)) return tried;
    return this.deferredBatch(batch);
  }

  /**
   * Runs the transaction of a timer, and deletes the timer even if that refuses on purpose. Returns null if the timer is
   * no longer due, or stays because of a bug.
   * @param failure is taken as the transaction's exception, without running it.
   */
  fire(name: string, failure?: Error): Tried | null {
    const { timers, program, versions, bugs } = this.place;
    const applied = this.appliedTimer(name);
    const timer = timers.get(name);
    if (timer === undefined || !timers.checkRunnable(timer) || timer.time > this.now) return null;
    const action = actionOf(timer);
    let result: unknown;
    const { entry, error } = this.record(failure ? action.slice(0, 1) : action, (recording) => {
      if (failure !== undefined) throw failure;
      this.timersOf(recording).cancel(name);
      result = this.run(recording, action, { user: "", client: null, payer: timer.user });
    });
    if (entry.outcome.ok) return { entry: this.withResult({ ...entry, timer: name }, result) };
    // The code may not fit the timer or the schema, and a timer has no caller who could try another member.
    const mayNotFit = program.migrations.length !== this.schema || versions.isMigrationWaiting;
    if (mayNotFit || kindOfException(error) !== "refusal") {
      if (applied !== undefined) timers.index.park(applied, this.now);
      if (mayNotFit) timers.warnOfMisfit(timer);
      else bugs.noteParked(error, `the transaction ${action[0]}`, name);
      return null;
    }
    if (this.isOpen) timers.statementOf(TIMER_WRITES.remove).run(name);
    return { entry: { ...entry, timer: name, writes: [[TIMER_WRITES.remove, [name], 1]] }, error };
  }

  /**
   * Must be the first step of a trial, and ends it.
   * @param followsRestore true if the member has started from a backup. The migration may then be an old one that the
   * cluster repeats, so its `hazards` are only warned of.
   * @throws {ActionRefusedError} if the migration fails. Also throws like `call`.
   */
  migrate(text: string, followsRestore = false): Tried & { readonly hazards: readonly string[] } {
    const { runner, transaction } = this.place;
    const entry = { kind: "migration", text, ...this.circumstances(true) } as const;
    this.end();
    transaction.flush();
    return runner.migrating(() => {
      try {
        transaction.beginTrial();
        const before = definitionsOf(runner.db);
        const stopped = new StoppedWrites(runner, entry, this.place.program.migrations, before);
        const losses = new RebuildLosses(runner.db, text, this.place.program.migrations.slice(this.schema + 1));
        this.runMigration(entry, before);
        this.admission.admit();
        const timers = this.timerEdits();
        const mistakes = [pastingIn(text), inexactCallIn(text)].filter((message) => message !== null);
        const found: Hazard[] = mistakes.map((message) => ({ message, isRefused: true }));
        found.push(...losses.check(), ...stopped.check());
        this.end();
        const refused = found.find(({ isRefused }) => isRefused);
        if (refused !== undefined && !followsRestore) this.refuseIfNew(entry, refused.message);
        const hazards = [...new Set(found.filter(({ isWarnedOf }) => !isWarnedOf).map(({ message }) => message))];
        return { entry: timers.length === 0 ? entry : { ...entry, timers }, hazards };
      } catch (error) {
        this.throwIfLocal(error);
        throw new ActionRefusedError(reasonOf(error), { cause: error });
      } finally {
        this.end();
      }
    });
  }

  private deferredBatch(batch: SqlBatch): Tried & { entry: Effect } {
    const { runner } = this.place;
    const deferral = new Deferral(runner);
    try {
      const tried = this.record(
        [],
        (recording) => runStatements(batch, recording, (isOn) => deferral.set(isOn, recording)),
        { format: DEFERRAL_FORMAT, ...this.circumstances(false) },
      );
      return tried.entry.outcome.ok ? { entry: { deferralSwitches: deferral.switches, ...tried.entry } } : tried;
    } finally {
      deferForeignKeys(runner.db, false);
    }
  }

  /** Call it outside any `try` that makes a refusal of an error. */
  private checkOpen(): void {
    invariant(this.isOpen, () => "a trial has lost its transaction, so its next write would be committed");
  }

  /** A timer has no caller, so its transaction may return anything. A result that the log can't take is left out. */
  private withResult(entry: Effect, result: unknown): Effect {
    if (result === undefined) return entry;
    try {
      if (!this.place.journal.hasTable) encodeCommand(valueCodec, result, UNPIPED_RESULT_BYTES);
      const whole = { ...entry, outcome: accepted(result, this.place.keepsBuffers()) };
      encodeCommand(actionCodec, whole, this.maxEntryBytes - ENVELOPE_BYTES, 0, true);
      return whole;
    } catch {
      return entry;
    }
  }

  private record(
    action: readonly unknown[],
    code: (recording: Recording) => unknown,
    circumstances = this.circumstances(this.place.runner.dependsOnFormat),
  ): Tried & { entry: Effect } {
    this.checkOpen();
    const { runner, sql, slow } = this.place;
    const { timerBytes } = this;
    const counters = action.length === 0 ? NO_COUNTERS : NO_WRITES;
    const recording = new Recording(runner, circumstances, this.maxEntryBytes, slow, counters);
    const { now, seed, schema, sqlite, format } = recording.entry;
    const effect = ({ texts, writes }: Pick<Effect, "texts" | "writes">, outcome: Reduced): Effect => {
      const entry = { kind: "effect", action, now, seed, schema, sqlite, texts, writes, outcome } as const;
      return format === undefined ? entry : { format, ...entry };
    };
    const name = (action[0] as string | undefined) ?? "a batch of plain SQL";
    const hasSavepoint = action.length === 0 || this.needsSavepoint(name);
    try {
      if (hasSavepoint) recording.watched(() => sql`SAVEPOINT raft_call`);
      recording.watched(() => this.admission.begin());
      const result = slow.time("transaction", name, () => code(recording));
      const outcome = accepted(result, action.length > 0 && this.place.keepsBuffers());
      if (recording.fatal !== null) throw recording.fatal;
      if (hasSavepoint) recording.watched(() => sql`RELEASE raft_call`);
      else if (recording.hasSavepoints) this.markDirty(name);
      if (recording.writes.length > 0) recording.require(() => this.admission.admit(recording));
      return { entry: effect(recording, outcome) };
    } catch (thrown) {
      const error = recording.fatal ?? thrown;
      this.timerBytes = timerBytes;
      if (recording.fatal !== null) rollBack(runner.db);
      else if (hasSavepoint) runner.db.exec("ROLLBACK TO raft_call; RELEASE raft_call");
      else if (recording.mayHaveWritten) this.markDirty(name);
      this.throwIfLocal(recording.fatal);
      const message = action.length === 0 ? reasonOf(error) : refusalOf(error);
      return { entry: effect({ texts: [], writes: [] }, { ok: false, message }), error };
    } finally {
      recording.end();
    }
  }

  /**
   * A savepoint copies each page that the call changes into a journal file, and most transactions never throw after a
   * write. `Admission` measures that journal, so a call goes without only if the whole trial has a savepoint.
   */
  private needsSavepoint(name: string): boolean {
    return this.needingSavepoint.has(name) || !this.place.transaction.hasBatches || !this.admission.isFarFromLimits;
  }

  private markDirty(name: string): void {
    this.isDirty = true;
    this.needingSavepoint.add(name);
  }

  private run(
    recording: Recording,
    [name, ...args]: readonly unknown[],
    caller: Caller,
    mustReadOptions = false,
  ): unknown {
    const { user, client, payer } = caller;
    const { program, access, keepsBuffers } = this.place;
    const encode = (action: unknown): Uint8Array => {
      callOf(program, action);
      return encodeCommand(actionCodec, action, Infinity, 0, keepsBuffers());
    };
    const { at, whenGone, cancel } = timerCalls(() => ({ client, payer, timers: this.timersOf(recording) }), {
      encode,
    });
    const { now, seed } = recording.entry;
    return access.inTransaction(recording.execute, (sql, orm) => {
      const context: TransactionContext = {
        sql,
        orm,
        now,
        seed,
        user,
        client: client?.id ?? 0,
        at,
        whenGone,
        cancel,
      };
      const callee = calleeOf(program, name as string);
      const call = (copy: readonly unknown[]): unknown => requireFinished(invoke(callee.handler, context, copy));
      if (!mustReadOptions) return call(copyOfArguments(args));
      return this.place.optionReads.require(callee, copyOfArguments(args), call, () => recording.writes.length > 0);
    });
  }

  private timersOf(recording: Recording): TimerScope["timers"] {
    const { timers } = this.place;
    const write = (kind: number, values: readonly unknown[]): void => {
      // The row would get another name than the one in the log.
      if (/\p{Surrogate}/u.test(values[0] as string))
        throw new TypeError("the name of the timer has half a surrogate pair");
      recording.writeTimer(kind, timers.statementOf(kind), values);
    };
    return {
      capacity: DATABASE_TIMER_BYTES,
      cancel: (name) => {
        recording.watched(() => this.appliedTimer(name));
        write(TIMER_WRITES.remove, [name]);
      },
      set: (timer: Timer) => {
        const growth = recording.watched(() => this.growthBy(timer));
        const exceeded = growth === 0 ? null : timers.index.exceededBy(timer.user, this.timerBytes + growth);
        // `timerBytes` is an upper bound. Unlike a refusal, this error lets the call run again on the applied state.
        if (exceeded !== null && this.hasAssumedTimers)
          throw (recording.fatal = new StorageFullError("the timers may be full"));
        if (exceeded !== null) return exceeded;
        write(TIMER_WRITES.set, valuesOf(timer));
        this.timerBytes += growth;
        return null;
      },
    };
  }

  private growthBy(timer: Timer): number {
    const old = this.appliedTimer(timer.name);
    return Math.max(0, bytesOf(timer) - (old?.user === timer.user ? bytesOf(old) : 0));
  }

  /** Call it before each write to a timer, because the write hides the applied row. */
  private appliedTimer(name: string): StoredTimer | undefined {
    if (!this.appliedTimers.has(name)) this.appliedTimers.set(name, this.place.timers.get(name));
    return this.appliedTimers.get(name);
  }

  private runMigration(entry: TriedMigration, before: readonly Definition[]): void {
    const { runner, tables } = this.place;
    const { db } = runner;
    const ownDefinitions = tables.definitions;
    try {
      runner.runScript(entry.text, entry, (statement) => {
        if (/\b(raft|dbstat)/i.test(statement)) new WriteGuard(db).admitInMigration(statement);
      });
    } catch (cause) {
      this.throwIfLocal(cause);
      const pasting = pastingIn(entry.text);
      throw pasting === null ? cause : new Error(`${reasonOf(cause)}; ${pasting}`, { cause });
    }
    if (tables.definitions !== ownDefinitions) throw new Error("it changes a table of rxraft");
    if (!onlyAdds(entry.text)) rowidCheckOf(db)(); // an addition chooses no rowid
    const problem = problemIn(db, { text: entry.text, before });
    if (problem !== null) throw new Error(problem);
  }

  /** Call it after `end`. A new cluster may be repeating a list that has shipped, so it refuses only the last. */
  private refuseIfNew(entry: TriedMigration, hazard: string): void {
    const { runner, program } = this.place;
    if (!hasOnlySeeds(runner, entry, program.migrations.slice(0, this.schema))) throw new Error(hazard);
    if (program.migrations.length === this.schema + 1)
      throw new Error(`${hazard}. If this migration has shipped, keep it, and append another, which may be empty`);
  }

  private timerEdits(): TimerEdit[] {
    const { program, timers, bugs, keepsBuffers } = this.place;
    const rewrite = program.timerMigrations?.[this.schema + 1];
    if (rewrite === undefined) return [];
    const codec = keepingBuffers(actionCodec, keepsBuffers);
    try {
      return timerEdits(timers.all(), DATABASE_TIMER_BYTES, rewrite, codec, (action) => callOf(program, action));
    } catch (cause) {
      if (OF_THIS_MEMBER.test(codeOf(cause))) throw cause; // the rows are read on the way
      const option = `timerMigrations.${this.schema + 1}`;
      bugs.noteMigration(cause, option);
      throw new Error(`${option} has failed: ${safeMessageOf(cause)}`, { cause });
    }
  }

  private circumstances(dependsOnFormat: boolean): Circumstances {
    const always = { now: this.now, seed: randomUUID(), schema: this.schema, sqlite: this.place.runner.sqliteVersion };
    return dependsOnFormat ? { format: SCHEMA_RULES_FORMAT, ...always } : always;
  }

  /** A refusal would be logged, and an idempotency key would remember it. */
  private throwIfLocal(cause: unknown): void {
    if (cause instanceof CommandTooLargeError || cause instanceof StorageFullError) throw cause;
    const code = codeOf(cause);
    if (code === "SQLITE_FULL" && !this.hasRunOutOfIds()) {
      this.hasFilledDisk = true;
      throw new StorageFullError("the database has no room for the transaction; change fewer rows at a time", {
        cause,
      });
    }
    if (OF_THIS_MEMBER.test(code))
      throw new StorageError("transaction", `this member's database has failed (${reasonOf(cause)}); check its disk`, {
        cause,
      });
  }

  /** A table with AUTOINCREMENT says "full" after the largest id. */
  private hasRunOutOfIds(): boolean {
    return (
      this.admission.isDiskAmple && definitionsOf(this.place.runner.db).some(({ name }) => name === "sqlite_sequence")
    );
  }
}

/** What the log says of a transaction that has thrown. Only this member has the text of a bug. */
function refusalOf(error: unknown): string {
  if (kindOfException(error) === "bug") return UNEXPECTED;
  return reasonOf(typeof error === "string" ? error : unwrapped(error));
}
