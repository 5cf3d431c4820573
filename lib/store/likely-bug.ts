/**
 * Tells a bug from an exception that refuses an action on purpose. Every member parks a reducer's timer by this rule, also
 * in a replay. So the rule reads nothing that differs between members, such as a stack, and a change needs a new format.
 */
import { CommandTooLargeError, ConfigError, EncodingError, OverloadedError, textOf } from "../base/errors.js";

/** Unlike `instanceof`, a name matches the errors of other realms, and no subclass of the application. */
const BUG_CLASS = /^(Type|Reference|Syntax|URI|ImpureCall)Error$/;
/** Programs validate with `RangeError`. Only the text tells those of V8 and better-sqlite3 from theirs. */
const BUILT_IN_RANGE_ERROR =
  /^(Maximum call stack|Division by zero|Invalid (time value|count value|(typed array|array|string) length)|The number \S+ cannot be converted|Too (few|many) parameter values|Missing named parameter|The supplied SQL string)/;
/** These may refuse the input of a caller. Unlike a `CHECK` or a `UNIQUE`, they hardly stop a timer on purpose. */
const NO_RULE_FOR_TIMERS = /^SQLITE_CONSTRAINT_(NOTNULL|DATATYPE|FOREIGNKEY)$/;

type Thrown = Error & { readonly code?: unknown };

/** Takes any value. Returns the error without an ORM's wrapper, or null unless it looks like a bug. */
export function likelyBugIn(thrown: unknown, isOfTimer: boolean): Error | null {
  try {
    const outer = Object(thrown) as Thrown;
    const error = /^Drizzle(Query)?Error$/.test(outer.constructor.name) ? (Object(outer.cause) as Thrown) : outer;
    return isBug(error) || (isOfTimer && isBugOfTimer(error)) ? error : null;
  } catch {
    return null; // only the application makes values that can't be read, so this one was thrown on purpose
  }
}

function isBug(error: Thrown): boolean {
  const { name } = error.constructor;
  if (name === "RangeError") return BUILT_IN_RANGE_ERROR.test(error.message);
  const isOfSql = error.code === "SQLITE_ERROR" || error.code === "SQLITE_MISMATCH";
  return BUG_CLASS.test(name) || isOfSql || error instanceof EncodingError || error instanceof ConfigError;
}

/** A caller would hear that its action has met a limit, and could try again. A timer has no caller. */
function isBugOfTimer(error: Thrown): boolean {
  const hasMetLimit = error instanceof OverloadedError || error instanceof CommandTooLargeError;
  return hasMetLimit || NO_RULE_FOR_TIMERS.test(textOf(error.code));
}
