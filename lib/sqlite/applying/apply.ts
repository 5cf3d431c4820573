/** Repeats what transactions and migrations have written in their trials. */
import type { Statement } from "better-sqlite3";
import { StorageError } from "../../base/errors.js";
import type { BugWarnings } from "../../store/bug-warnings.js";
import type { LogIndex } from "../../core/entry.js";
import { invariant } from "../../core/invariant.js";
import type { OptionReads } from "../../store/misplaced-options.js";
import { estimateBytes } from "../../store/pending-bytes.js";
import type { Reduced, StoreEntry } from "../../store/reducer/replicated-machine.js";
import { rollBack, runBatch } from "../file/batch-transaction.js";
import type { Upkeep } from "../disk/upkeep.js";
import { codeOf, reasonOf } from "../base/driver.js";
import { accepted } from "../entries/calls.js";
import type { OwnTables } from "../file/own-tables.js";
import type { MemberProgram, Sql } from "../base/program.js";
import type { VersionWatch } from "../file/version-watch.js";
import type { Access } from "../statements/application-access.js";
import type { DatabaseJournal } from "./pipe-journal.js";
import { deferForeignKeys } from "../statements/deferred-foreign-keys.js";
import {
  type Circumstances,
  type Effect,
  isKind,
  isOfSqlBatch,
  type TriedMigration,
  type Write,
  type WriteOutcome,
} from "../entries/effects.js";
import type { BatchInput } from "./inner-machine.js";
import type { OpenTransaction } from "./open-transaction.js";
import { changesOf, failureOf, OF_THE_DATA } from "../statements/recording.js";
import type { RowTracker } from "../queries/row-tracker.js";
import { type TimerChange, timerNamesIn, type TimerRows } from "../timers/timer-rows.js";
import type { StatementRunner } from "../statements/runner.js";
import type { SlowStatements } from "../statements/slow-statements.js";

/** A new connection replaces the parts, so what outlasts a batch must keep the whole. */
export interface ApplyContext {
  readonly versions: VersionWatch;
  readonly disk: { readonly upkeep: Pick<Upkeep, "isTight"> };
  readonly program: MemberProgram;
  readonly access: Access;
  readonly slow: SlowStatements;
  readonly bugs: BugWarnings;
  readonly optionReads: OptionReads;
  /** True if the cluster has `LOGGED_BUFFER_FORMAT`. */
  readonly keepsBuffers: () => boolean;
  readonly runner: StatementRunner;
  readonly transaction: OpenTransaction;
  readonly tables: OwnTables;
  readonly timers: TimerRows;
  readonly tracker: { readonly rows: RowTracker | null };
  readonly journal: DatabaseJournal;
  /** For rxraft's own statements. */
  readonly sql: Sql;
  /** Hears of an entry that this member has rolled back, because it had another outcome than in its trial. */
  readonly onDiverged: (divergence: Divergence) => void;
}

export interface Divergence {
  readonly index: LogIndex;
  readonly difference: string;
  /** The version of SQLite in the trial. */
  readonly sqlite: string;
}

const DONE = accepted(undefined);
const DIVERGED: Reduced = { ok: false, message: "the members have different rows; run `rxraft compare`" };
const RAW = { isRaw: true };
/** The trial of a batch may have dropped the rows of a `RETURNING`, so it has not shown that they fit into memory. */
const NO_ROWS = { isRaw: true, keeps: () => false };

/** The database stores a result only if it is not this one. */
export function loggedOutcomeOf(command: unknown): Reduced {
  return isKind("effect", command) ? command.outcome : DONE;
}

/** See `InnerMachine.apply`. A migration must come in a batch of its own. */
export function applyEffects(place: ApplyContext, { batch, mark, changedAt, wills }: BatchInput): Reduced[] {
  const { runner, tables, timers, transaction } = place;
  const schema = tables.version;
  const differences = new Map<LogIndex, Divergence>();
  const timerChanges = new Map<LogIndex, readonly TimerChange[]>();
  const run = (entry: StoreEntry<unknown>): Reduced => {
    const { index, command, firing } = entry;
    if (firing !== undefined) timerChanges.set(index, makeWillsDue(timers, entry));
    if (wills !== null && isKind("effect", command) && command.timer !== undefined && timers.wasWill(command.timer))
      wills.add(index);
    const timerNames = isKind("effect", command) ? timerNamesIn(command) : [];
    const removed = timers.byNames(timerNames);
    const difference = repeat(place, entry, schema);
    if (difference === null) {
      if (timerNames.length > 0) timerChanges.set(index, [{ removed, added: timers.byNames(timerNames) }]);
      return loggedOutcomeOf(command);
    }
    timerChanges.delete(index);
    // The proposer may be the wrong one, and must not stop a healthy majority.
    differences.set(index, { index, difference, sqlite: (command as Circumstances).sqlite });
    rollBack(runner.db);
    return DIVERGED;
  };
  const apply = (): Reduced[] =>
    runBatch(runner.db, batch, () => transaction.begin(), {
      run,
      record({ index }, outcome) {
        if (outcome !== DIVERGED) return;
        tables.addResult(index, outcome);
        const { sqlite } = differences.get(index) as Divergence;
        if (sqlite !== runner.sqliteVersion) tables.lacksWritesOf = sqlite;
      },
      finish: () =>
        place.journal.record(batch, wills, (journal) =>
          transaction.add({
            journal,
            bytes: differences.size > 0 ? Infinity : batch.reduce((sum, entry) => sum + bytesToKeep(place, entry), 0),
            redo: () => redo(place, batch, schema),
            storeMark: () => place.tables.advance(mark, changedAt),
          }),
        ),
    });
  const isMigration = batch.some(({ command }) => isKind("migration", command));
  if (isMigration) {
    invariant(batch.length === 1, () => "a migration shares its batch, whose other entries would ignore foreign keys");
    transaction.commit();
    invariant(!runner.db.inTransaction, () => "a migration would run inside a transaction, and so with foreign keys");
  }
  const outcomes = isMigration ? runner.migrating(apply) : apply();
  for (const entry of batch) indexTimers(place, entry, timerChanges.get(entry.index) ?? []);
  timers.index.publish();
  if (differences.size > 0) place.versions.lacksWritesOf = tables.lacksWritesOf;
  for (const divergence of differences.values()) place.onDiverged(divergence);
  return outcomes;
}

/**
 * A migration is committed at once. So is a savepoint, because one that stays open would be visible to the next trial.
 * So is any write on a tight disk, because a batch that doesn't fit can only be split while it is applied.
 */
function bytesToKeep({ runner, disk }: ApplyContext, { command }: StoreEntry<unknown>): number {
  const mustCommit = isKind("effect", command)
    ? command.writes.some(
        ([text]) =>
          disk.upkeep.isTight || (text >= 0 && runner.prepare(command.texts[text] as string).kind === "savepoint"),
      )
    : isKind("migration", command);
  return mustCommit ? Infinity : estimateBytes(command);
}

function redo(place: ApplyContext, batch: readonly StoreEntry<unknown>[], schema: number): void {
  for (const entry of batch) {
    makeWillsDue(place.timers, entry);
    const difference = repeat(place, entry, schema);
    if (difference === null) continue;
    const problem = `entry ${entry.index} had to be applied again after a rollback, and ${difference}`;
    throw new StorageError("transaction", `${problem}; check this member's disk, and restart it`);
  }
}

function makeWillsDue(timers: TimerRows, { firing, entryContext }: StoreEntry<unknown>): TimerChange[] {
  return (firing?.silent ?? []).map((client) => timers.makeDue(client, entryContext?.now ?? 0));
}

/** Says how the outcome differs from that of the trial; null if it doesn't. @throws if this member can't go on. */
function repeat(place: ApplyContext, { index, command: entry }: StoreEntry<unknown>, schema: number): string | null {
  if (!isKind("effect", entry) && !isKind("migration", entry)) return null;
  if (entry.schema !== schema) return `it was tried after migration ${entry.schema}, but this member has had ${schema}`;
  try {
    return entry.kind === "effect" ? repeatWrites(place, entry, place.tracker.rows) : repeatMigration(place, entry);
  } catch (cause) {
    if (!OF_THE_DATA.test(codeOf(cause))) throw cause;
    throw new Error(
      `entry ${index} has worked with SQLite ${entry.sqlite}, but fails with this member's SQLite ${place.runner.sqliteVersion} (${reasonOf(cause)}); install the same better-sqlite3 as on the other members, or replace this member`,
      { cause },
    );
  }
}

/** Says how an outcome differs from that of the trial; null if none does. */
export function repeatWrites(place: ApplyContext, effect: Effect, rows?: RowTracker | null): string | null {
  const { deferralSwitches, writes } = effect;
  if (deferralSwitches === undefined) return repeatRange(place, effect, 0, writes.length, rows);
  try {
    for (const [at, start] of [0, ...deferralSwitches].entries()) {
      deferForeignKeys(place.runner.db, at % 2 === 1);
      const difference = repeatRange(place, effect, start, deferralSwitches[at] ?? writes.length, rows);
      if (difference !== null) return difference;
    }
    return null;
  } finally {
    deferForeignKeys(place.runner.db, false);
  }
}

function repeatRange(
  { runner, timers, slow }: ApplyContext,
  effect: Effect,
  start: number,
  end: number,
  rows?: RowTracker | null,
): string | null {
  for (let position = start; position < end; position += 1) {
    const write = effect.writes[position] as Write;
    const [text, values, logged] = write;
    const statement = text < 0 ? timers.statementOf(text) : runner.prepare(effect.texts[text] as string).statement;
    const startedAt = slow.now;
    const afterWrite = text < 0 ? null : rows?.beforeWrite(effect.texts[text] as string, write);
    const outcome = outcomeOf(runner, statement, values, effect, position);
    afterWrite?.(outcome);
    slow.noteEnd("statement", statement.source, startedAt);
    if (outcome !== logged || !runner.db.inTransaction)
      return `its write ${position + 1} ${described(outcome)} here, but ${described(logged)} in its trial`;
  }
  return null;
}

function outcomeOf(
  runner: StatementRunner,
  statement: Statement,
  values: readonly unknown[],
  entry: Effect,
  position: number,
): WriteOutcome {
  const logged = entry.writes[position]?.[2];
  try {
    const toRun = logged === 1 ? runner.plainInserts.withoutReturning(statement, values) : statement;
    return changesOf(toRun, runner.run(toRun, values, entry, position, isOfSqlBatch(entry) ? NO_ROWS : RAW));
  } catch (error) {
    const failure = failureOf(error);
    if (failure === null) throw error;
    return failure;
  }
}

function repeatMigration({ runner, tables, timers }: ApplyContext, entry: TriedMigration): string | null {
  try {
    runner.runScript(entry.text, entry);
  } catch (error) {
    if (/^(SQLITE_CONSTRAINT|REFUSED)/.test(failureOf(error) ?? ""))
      return `its migration fails here (${reasonOf(error)})`;
    throw error;
  }
  timers.edit(entry.timers ?? []);
  tables.addMigration({ migration: entry.schema + 1, text: entry.text }, DONE);
  return null;
}

function described(outcome: WriteOutcome): string {
  return typeof outcome === "string" ? `failed with ${outcome}` : `changed ${outcome} row${outcome === 1 ? "" : "s"}`;
}

/** Brings the index up to an applied entry, and tells the store of what has fired. */
function indexTimers(
  { timers, tables }: ApplyContext,
  entry: StoreEntry<unknown>,
  changes: readonly TimerChange[],
): void {
  const { index, command, firing } = entry;
  const { fires } = timers.index;
  for (const change of changes) timers.updateIndex(change);
  if (firing !== undefined) {
    // Each change has the wills of one client.
    const gone = changes.flatMap(({ removed }) => removed[0]?.client?.id ?? []);
    fires.next({ type: "begun" });
    fires.next({ type: "ended", index, gone, count: 0, failures: [], isFull: gone.length > 0 });
  }
  if (isKind("migration", command)) timers.reloadAfter(command, tables.migrations);
  if (!isKind("effect", command) || command.timer === undefined) return;
  const failures = command.outcome.ok ? [] : [{ name: command.timer, refusal: command.outcome.message }];
  fires.next({ type: "begun" });
  fires.next({ type: "ended", index, gone: [], count: 1, failures, isFull: timers.index.nextTime < command.now });
}
