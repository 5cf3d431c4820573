/** Tells what the entries of a SQLite store mean to the application. */
import { refusalAt } from "../../store/exceptions.js";
import type { Reduced, StoreEntry } from "../../store/reducer/replicated-machine.js";
import { attribute, type Draft, idOf, type Transition } from "../../store/transitions.js";
import { isKind, isOfSqlBatch } from "./effects.js";
import { statementsOf } from "./written-statements.js";
import { isCall, isMigration, valueCodec } from "./calls.js";
import type { SqliteState } from "../base/program.js";

/** What the machine knew when it applied an entry. */
interface KnownAtEntry {
  /** The number of migrations before the entry. */
  readonly version: number;
  /** True under the rules of the example, which gave a call the clock of its proposer. */
  readonly usesOwnClock: boolean;
  /** True if the entry has fired a will. */
  readonly isWill: boolean;
}

/** The name of the transaction and its arguments; null unless somebody has called a declared transaction. */
export function actionIn(entry: unknown): readonly unknown[] | null {
  if (isKind("effect", entry)) return entry.timer === undefined && !isOfSqlBatch(entry) ? entry.action : null;
  return isCall(entry) && entry.name !== null ? [entry.name, ...entry.args] : null;
}

/** False for an entry that is rxraft's own business. @param version the number of migrations before the entry. */
export function isTransition(entry: unknown, version: number): boolean {
  return isKind("effect", entry) || isNextMigration(entry, version) || (isCall(entry) && entry.name !== null);
}

function isNextMigration(entry: unknown, version: number): entry is { readonly text: string } {
  return isKind("migration", entry) || (isMigration(entry) && entry.migration === version + 1);
}

/** Null unless `isTransition`. */
export function transitionOf(
  entry: StoreEntry<unknown>,
  outcome: Reduced,
  known: KnownAtEntry,
): Transition<SqliteState> | null {
  const transition = draftOf(entry, known);
  if (transition === null) return null;
  transition.id = idOf(entry.index, 1);
  if (outcome.ok) {
    const value = transition.action === undefined ? undefined : outcome.result && valueCodec.decode(outcome.result);
    if (value !== undefined) transition.value = value;
    return transition;
  }
  transition.refusal = refusalAt(outcome.message, entry.index);
  if (transition.statements !== undefined) transition.statements = [];
  return transition;
}

function draftOf(
  { index, command, entryContext }: StoreEntry<unknown>,
  { version, usesOwnClock, isWill }: KnownAtEntry,
): Draft<SqliteState, unknown> | null {
  if (isKind("effect", command)) {
    const { action, timer, now } = command;
    const statements = statementsOf(command);
    if (isOfSqlBatch(command)) return attribute({ index, origin: "dispatch", statements }, entryContext?.user, now);
    if (timer === undefined)
      return attribute({ index, origin: "dispatch", action, statements }, entryContext?.user, now);
    return { index, origin: isWill ? "will" : "timer", action, timer, now, statements };
  }
  if (isNextMigration(command, version))
    return { index, origin: "migration", statements: [{ text: command.text, values: [] }] };
  if (!isCall(command) || command.name === null) return null;
  const now = usesOwnClock ? command.now : entryContext?.now;
  return attribute({ index, origin: "dispatch", action: actionIn(command) }, command.user, now);
}
