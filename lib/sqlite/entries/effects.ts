/** What the log holds from the changeover on. No member runs the application's code to apply these entries. */
import { fieldsOf } from "../../base/fields.js";
import type { TimerEdit } from "../../store/coordination/timer-table.js";
import type { Reduced } from "../../store/reducer/replicated-machine.js";

export type EffectEntry = Changeover | Probe | Effect | TriedMigration;

/** Ends the rules of `openSqlite`. */
export interface Changeover {
  readonly kind: "changeover";
}

/** Writes nothing: its basis is about the `WriterLine`, or asks for an answer that the session table has. */
export interface Probe {
  readonly kind: "probe";
}

/** What a statement may depend on, besides the rows. */
export interface Circumstances {
  readonly now: number;
  readonly seed: string;
  /** The number of migrations before the entry. */
  readonly schema: number;
  /** The version of SQLite in the trial. */
  readonly sqlite: string;
  /** At least `SCHEMA_RULES_FORMAT` if its rules hold. Missing where they make no difference to a declared transaction. */
  readonly format?: number;
}

/** What a transaction did on the member that ran it. */
export interface Effect extends Circumstances {
  readonly kind: "effect";
  /** The name of the transaction and its arguments, for `actions()`. Empty for an `SqlBatch`. */
  readonly action: readonly unknown[];
  /** The name of the timer or will that has fired. */
  readonly timer?: string;
  readonly texts: readonly string[];
  readonly writes: readonly Write[];
  /**
   * Since `DEFERRAL_FORMAT`: ascending positions in `writes`. Foreign keys are deferred from the first to just before the
   * second, from the third to just before the fourth, and so on.
   */
  readonly deferralSwitches?: readonly number[];
  readonly outcome: Reduced;
}

/** `text` is a position in `texts`, or one of `TIMER_WRITES`. */
export type Write = readonly [text: number, values: readonly unknown[], outcome: WriteOutcome];

/** The number of changed rows, or the code of an error that the transaction has caught. */
export type WriteOutcome = number | string;

/** The first value of each is the name of the timer. */
export const TIMER_WRITES = { set: -1, remove: -2 } as const;

/** A migration that has succeeded on the member that tried it. */
export interface TriedMigration extends Circumstances {
  readonly kind: "migration";
  readonly text: string;
  /** What `timerMigrations` has changed. Missing if nothing. */
  readonly timers?: readonly TimerEdit[];
}

export const PROBE: Probe = Object.freeze({ kind: "probe" });

const KINDS: readonly unknown[] = ["changeover", "probe", "effect", "migration"] satisfies EffectEntry["kind"][];

export function isEffectEntry(command: unknown): command is EffectEntry {
  return KINDS.includes(fieldsOf(command)["kind"]);
}

export function isOfSqlBatch({ action }: Effect): boolean {
  return action.length === 0;
}

export function isKind<K extends EffectEntry["kind"]>(kind: K, command: unknown): command is EffectEntry & { kind: K } {
  return fieldsOf(command)["kind"] === kind;
}
