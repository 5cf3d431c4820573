import { serialize } from "node:v8";
import { ERROR_CLASSES, textOf } from "../../base/errors.js";

/** scripts/tsconfig.browser.json also checks this file, and its ES2023 lacks this function. */
const { isError } = Error as unknown as { readonly isError: (value: unknown) => value is Error };

/** An error, or any other thrown value, as data that can be sent to another thread. */
export interface EncodedError {
  readonly name: string;
  readonly message: string;
  readonly stack: string;
  /** The error's own fields. A value that can't be sent to another thread is converted to text. */
  readonly fields: Readonly<Record<string, unknown>>;
  readonly cause: EncodedError | null;
  /**
   * Identifies the original thrown object, which the application's thread keeps (see `ErrorCodec`). Null if the error
   * originated in the node's thread. `ABORTED` has the special id −1.
   */
  readonly originalId: number | null;
}

/**
 * The node's thread aborts calls with this error. The application's thread replaces the error with the `reason` of the
 * caller's `AbortSignal`.
 */
export const ABORTED = new Error("the application aborted the call");

const ABORTED_ID = -1;

/** How many thrown objects ("originals") the application's thread keeps. It drops the oldest first. */
const MAX_ORIGINALS = 256;

const MAX_CAUSES = 16;

const CLASSES: Readonly<Record<string, { readonly prototype: object } | undefined>> = {
  ...ERROR_CLASSES,
  TypeError,
  RangeError,
  SyntaxError,
  ReferenceError,
  EvalError,
  URIError,
};

/**
 * Encodes errors for the other thread. If the class of an error is in `CLASSES`, the error arrives as an instance of
 * this class. Any other error arrives as an `Error` with the same name. Fields and causes are kept. The application's
 * thread keeps the errors that it has sent recently. If the node's thread sends one of them back, for example as the
 * cause of a fatal error, the application gets the original object.
 */
export class ErrorCodec {
  readonly #originals = new Map<number, unknown>();
  readonly #ids = new WeakMap<object, number>();
  #nextId = 1;

  /** @param keepsOriginals true in the application's thread */
  constructor(private readonly keepsOriginals: boolean) {}

  encode(thrown: unknown, depth = 0): EncodedError {
    const originalId = thrown === ABORTED ? ABORTED_ID : this.#idOf(thrown);
    // In Jest, the errors of Node.js's own modules are not instances of the global `Error`.
    if (!(thrown instanceof Error || isError(thrown)))
      return { name: "Error", message: textOf(thrown), stack: "", fields: {}, cause: null, originalId };
    const { name, message, stack = "", cause } = thrown;
    const isCaused = cause !== undefined && depth < MAX_CAUSES;
    return {
      name,
      message,
      stack,
      fields: fieldsOf(thrown),
      cause: isCaused ? this.encode(cause, depth + 1) : null,
      originalId,
    };
  }

  /** @param abortReason returned in place of `ABORTED` */
  decode(encoded: EncodedError, abortReason?: unknown): unknown {
    const { originalId } = encoded;
    if (originalId === ABORTED_ID) return abortReason;
    if (originalId !== null && this.#originals.has(originalId)) return this.#originals.get(originalId);
    const error = new Error(
      encoded.message,
      encoded.cause === null ? undefined : { cause: this.decode(encoded.cause, abortReason) },
    );
    const known = Object.hasOwn(CLASSES, encoded.name) ? CLASSES[encoded.name] : undefined;
    if (known !== undefined) Object.setPrototypeOf(error, known.prototype);
    else if (encoded.name !== "Error")
      Object.defineProperty(error, "name", { value: encoded.name, writable: true, configurable: true });
    Object.defineProperty(error, "stack", { value: encoded.stack, writable: true, configurable: true });
    Object.assign(error, encoded.fields);
    if (originalId !== null) this.#ids.set(error, originalId);
    return error;
  }

  /**
   * Returns the `originalId` of a thrown object. The application's thread keeps each object under a new id. In the
   * node's thread, an error has an id only if it came from the application's thread. For any other error, returns null.
   */
  #idOf(thrown: unknown): number | null {
    if (!this.keepsOriginals)
      return typeof thrown === "object" && thrown !== null ? (this.#ids.get(thrown) ?? null) : null;
    const originalId = this.#nextId++;
    this.#originals.set(originalId, thrown);
    this.#originals.delete(originalId - MAX_ORIGINALS);
    return originalId;
  }
}

/** Returns the error's own fields without `cause`, `stack` and `message`, which `EncodedError` has separately. */
function fieldsOf(error: Error): Record<string, unknown> {
  const fields: Record<string, unknown> = {};
  for (const [name, value] of Object.entries(error)) {
    if (name !== "cause" && name !== "stack" && name !== "message")
      fields[name] = isCloneable(value) ? value : textOf(value);
  }
  return fields;
}

function isCloneable(value: unknown): boolean {
  if (typeof value !== "object" || value === null) return typeof value !== "function" && typeof value !== "symbol";
  try {
    serialize(value);
    return true;
  } catch {
    return false;
  }
}
