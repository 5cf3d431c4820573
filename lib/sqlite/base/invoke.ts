import { isPromise } from "../../base/ports.js";
import { kindOfCopied } from "../../base/codec/plain-data.js";
import type { AnyTransactions } from "./program.js";

/** Calls the application's function. @param args a copy from `copyOfArguments`. */
export function invoke(transaction: AnyTransactions[string], context: object, args: readonly unknown[]): unknown {
  const value = transaction(context as never, ...(args as never[]));
  if (!isPromise(value)) return value;
  value.catch(() => undefined); // an unhandled rejection would end the process
  throw new TypeError("the transaction has returned a Promise; it must not be async");
}

/** A transaction may change its arguments, and may have to run again. */
export function copyOfArguments(args: readonly unknown[]): unknown[] {
  return args.map(copyOf);
}

/** `structuredClone` is slow for bytes, and would turn a `Buffer` into a `Uint8Array`. */
function copyOf(value: unknown): unknown {
  switch (kindOfCopied(value)) {
    case "array":
      return (value as unknown[]).map(copyOf);
    case "object":
      return Object.fromEntries(Object.entries(value as object).map(([key, field]) => [key, copyOf(field)]));
    case "bytes":
      return Uint8Array.prototype.slice.call(value);
    case "date":
      return new Date(value as Date);
    default:
      return value;
  }
}
