/** The rule by which a `fire` entry of `PARKING_FORMAT` parks a timer. Such entries replay by it, so it must never change. */
import { CommandTooLargeError, ConfigError, EncodingError, OverloadedError, textOf } from "../base/errors.js";

/** Unlike `instanceof`, a name matches the errors of other realms, and no subclass of the application. */
const BUG_CLASS = /^(Type|Reference|Syntax|URI|ImpureCall)Error$/;
const BUILT_IN_RANGE_ERROR =
  /^(Maximum call stack|Division by zero|Invalid (time value|count value|(typed array|array|string) length)|The number \S+ cannot be converted|Too (few|many) parameter values|Missing named parameter|The supplied SQL string)/;
const SQL_BUG = /^SQLITE_(ERROR|MISMATCH|CONSTRAINT_(NOTNULL|DATATYPE|FOREIGNKEY))$/;
const OWN_CLASSES = [EncodingError, ConfigError, OverloadedError, CommandTooLargeError];

type Thrown = Error & { readonly code?: unknown };

/** Takes any value. */
export function parksByEarlierRule(thrown: unknown): boolean {
  try {
    const outer = Object(thrown) as Thrown;
    const error = /^Drizzle(Query)?Error$/.test(outer.constructor.name) ? (Object(outer.cause) as Thrown) : outer;
    const { name } = error.constructor;
    const isBug = name === "RangeError" ? BUILT_IN_RANGE_ERROR.test(error.message) : BUG_CLASS.test(name);
    return isBug || SQL_BUG.test(textOf(error.code)) || OWN_CLASSES.some((type) => error instanceof type);
  } catch {
    return false; // only the application makes values that can't be read
  }
}
