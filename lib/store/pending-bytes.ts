import { OverloadedError } from "../base/errors.js";
import { DEFAULT_LIMITS } from "../node/engine/options.js";

/**
 * Limits the total size of the commands that wait in a client session or in `proposeTo`. A single command may exceed
 * the limit if no other command is waiting.
 */
export class PendingBytes {
  private bytes = 0;

  /** @param option the name of the option that sets `limit`. It appears in the OverloadedError. */
  constructor(
    private readonly limit: number = DEFAULT_LIMITS.maxPendingBytes,
    private readonly option = "maxPendingBytes",
  ) {}

  /**
   * Reserves space for a command, and returns a function that releases the space.
   * @throws {OverloadedError} if the command doesn't fit.
   */
  reserve(bytes: number): () => void {
    this.add(bytes);
    return () => this.remove(bytes);
  }

  /** @throws {OverloadedError} if the command doesn't fit. */
  add(bytes: number): void {
    if (this.bytes > 0 && this.bytes + bytes > this.limit) throw new OverloadedError(this.option, this.limit);
    this.bytes += bytes;
  }

  remove(bytes: number): void {
    this.bytes -= bytes;
  }
}

/** Estimates the encoded length of a command, for `openSession` and `proposeTo`, which have no codec. */
export function estimateBytes(command: unknown): number {
  const objects = new Set<object>();
  let bytes = 0;
  const count = (value: unknown): void => {
    bytes += 8;
    if (typeof value === "string") bytes += value.length;
    else if (ArrayBuffer.isView(value) || value instanceof ArrayBuffer) bytes += value.byteLength;
    else if (typeof value === "object" && value !== null) objects.add(value);
  };
  count(command);
  // `count` adds nested objects to the set during the iteration, so this loop visits them too.
  for (const object of objects)
    if (Array.isArray(object) || object instanceof Map || object instanceof Set) for (const item of object) count(item);
    else
      for (const [key, value] of Object.entries(object)) {
        bytes += key.length;
        count(value);
      }
  return bytes;
}
