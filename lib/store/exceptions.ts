/**
 * Tells an exception that refuses an action on purpose from a bug. A bug parks a timer, where a refusal drops it. And the
 * text of a bug may quote any user's data, so only the member's own log and the `cause` of an error may have it.
 *
 * Every member judges a reducer's exceptions by this rule, also in a replay. So it reads nothing that differs between
 * members, such as a message or a stack, and a change needs a new format.
 */
import { TooManyPartsError } from "../base/codec/encoder.js";
import { AccessError, CommandTooLargeError, messageOf, OverloadedError, RaftError, textOf } from "../base/errors.js";
import type { LogIndex } from "../core/entry.js";

/** A `limit` is one of rxraft. It parks a timer, but its text quotes no data. */
export type ExceptionKind = "refusal" | "limit" | "bug";

/** What stands for the text of a bug, until the index of its entry is known. */
export const UNEXPECTED = "unexpected error; the member's log has the reason";

/** The constraints that are the application's rules. The id of a row is a primary key too. */
const SQL_RULE = /^SQLITE_CONSTRAINT_(TRIGGER|CHECK|UNIQUE|PRIMARYKEY|ROWID)$/;

const KIND = Symbol.for("rxraft.exceptionKind");

type Thrown = Error & { readonly code?: unknown; readonly errno?: unknown };

/** Takes any value. */
export function kindOfException(thrown: unknown): ExceptionKind {
  if (typeof thrown === "string") return "refusal";
  try {
    const error = unwrapped(thrown);
    if (KIND in error) return error[KIND] as ExceptionKind;
    if (error instanceof TooManyPartsError) return "limit";
    if (isOnPurpose(error)) return "refusal";
    return error instanceof OverloadedError || error instanceof CommandTooLargeError ? "limit" : "bug";
  } catch {
    return "bug"; // it can't even be read
  }
}

/** Gives its kind to an error that rxraft throws into the application's code, and that is no `RaftError`. */
export function withKind<E extends Error>(error: E, kind: "limit" | "bug"): E {
  return Object.defineProperty(error, KIND, { value: kind, configurable: true });
}

/** The text that callers, events and pipes get for a bug. */
export function unexpectedAt(index: LogIndex): string {
  return `unexpected error at entry ${index}; the member's log has the reason`;
}

/** Completes the refusal of a transaction, which is logged before its index is known. */
export function refusalAt(message: string, index: LogIndex): string {
  return message === UNEXPECTED ? unexpectedAt(index) : message;
}

/** The message of an exception that belongs to no entry, as far as anybody may see it. */
export function safeMessageOf(thrown: unknown): string {
  return kindOfException(thrown) === "bug" ? UNEXPECTED : messageOf(thrown);
}

/** Returns the error without an ORM's wrapper, whose message lists the values of the statement. */
export function unwrapped(thrown: unknown): Thrown {
  const outer = Object(thrown) as Thrown;
  // A minifier renames the classes of Drizzle.
  const isWrapper = "cause" in outer && (outer.name === "DrizzleError" || ("query" in outer && "params" in outer));
  return isWrapper ? (Object(outer.cause) as Thrown) : outer;
}

function isOnPurpose(error: Thrown): boolean {
  const code = textOf(error.code);
  // `RESTRICT` has the code of a trigger. Only one member runs a transaction, so its text may count.
  if (code.startsWith("SQLITE_"))
    return SQL_RULE.test(code) && !error.message.endsWith("FOREIGN KEY constraint failed");
  if (error instanceof RaftError) return error instanceof AccessError || !hasOwnClass(error);
  if (isOfNode(error)) return false;
  // Unlike `instanceof`, this also knows the classes of other realms.
  const type = error.constructor;
  const isBuiltIn = Function.prototype.toString.call(type).endsWith("{ [native code] }");
  return !isBuiltIn || type.name === "Error";
}

/** False for a subclass of the application. See `recogniseAcrossCopies`. */
function hasOwnClass(error: RaftError): boolean {
  return Object.hasOwn(Object.getPrototypeOf(error) as object, Symbol.for(`rxraft.${error.name}`));
}

/** The errors of Node.js pass for a plain `Error`, or have classes that are written in JavaScript. */
function isOfNode(error: Thrown): boolean {
  const isDisguised =
    error.constructor.name === "Error" && Object.getPrototypeOf(error) !== error.constructor.prototype;
  return (
    (isDisguised && textOf(error.code).startsWith("ERR_")) ||
    (Number(error.errno) < 0 && error.constructor.name === "Error") ||
    error.code === "ERR_ASSERTION" ||
    (error.constructor.name === "DOMException" && Object.prototype.toString.call(error) === "[object DOMException]")
  );
}
