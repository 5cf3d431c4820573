import { type Codec, encodeToBytes } from "../../base/ports.js";
import { kindOf } from "../../base/codec/plain-data.js";

/**
 * Encodes the results that the session table stores. Many state machines give nearly every command the same result, such
 * as `undefined`. Such results share their bytes, and are encoded only once.
 */
export class ResultEncoder<R> {
  private constant: { readonly value: R; readonly bytes: Uint8Array } | null = null;

  constructor(private readonly codec: Codec<R>) {}

  /** Returns null if encoding fails. The replicas stay consistent, because encoding fails on all of them. */
  encode(value: R): Uint8Array | null {
    if (this.constant !== null && Object.is(this.constant.value, value)) return this.constant.bytes;
    try {
      // A copy, because the codec may return a view that would keep a large buffer alive.
      const bytes = new Uint8Array(encodeToBytes(this.codec, value));
      if (isConstant(value)) this.constant = { value, bytes };
      return bytes;
    } catch {
      return null;
    }
  }
}

/** True for a value that can never change: a primitive, or a frozen plain object of primitives. */
function isConstant(value: unknown): boolean {
  if (isPrimitive(value)) return true;
  if (!Object.isFrozen(value) || kindOf(value) !== "object") return false;
  return Object.values(Object.getOwnPropertyDescriptors(value)).every(
    (field) => "value" in field && isPrimitive(field.value),
  );
}

function isPrimitive(value: unknown): boolean {
  return value === null || (typeof value !== "object" && typeof value !== "function");
}
