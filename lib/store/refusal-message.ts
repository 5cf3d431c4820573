import { textOf } from "../base/errors.js";
import type { LogIndex } from "../core/entry.js";
import { kindOfException, unexpectedAt } from "./exceptions.js";

/** Like `refusalMessageOf`, but without the text of a bug. */
export function safeRefusalOf(thrown: unknown, index: LogIndex): string {
  return kindOfException(thrown) === "bug" ? unexpectedAt(index) : textOf(refusalMessageOf(thrown));
}

/**
 * The message of an exception that refuses a logged entry. Every member stores it with the outcome, so this rule must
 * never change. Unlike `messageOf`, it knows only real errors.
 */
export function refusalMessageOf(thrown: unknown): string {
  if (!isError(thrown)) return textOf(thrown);
  const { errors } = thrown as Partial<AggregateError>;
  if (thrown.message !== "" || !Array.isArray(errors)) return thrown.message;
  return errors.map((each) => (isError(each) ? each.message : textOf(each))).join("; ");
}

/** Also true for an error of another realm, such as one of Node.js inside Jest. */
function isError(value: unknown): value is Error {
  return value instanceof Error || Object.prototype.toString.call(value) === "[object Error]";
}
