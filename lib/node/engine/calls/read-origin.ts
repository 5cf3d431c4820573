/**
 * The payload of a `readIndex` request, which may save the leader a round of heartbeats (see `core/lease.ts`):
 *
 *     f64 the follower's term · f64 its incarnation
 */
import type { NodeId } from "../../../core/entry.js";
import type { ReadOrigin } from "../../../core/turn.js";

const NUMBER_BYTES = 8;
const ORIGIN_BYTES = 2 * NUMBER_BYTES;

/** Call this only after all reads of the request have begun. */
export function encodeReadOrigin({ term, incarnation }: Omit<ReadOrigin, "id">): Uint8Array {
  const view = new DataView(new ArrayBuffer(ORIGIN_BYTES));
  view.setFloat64(0, term);
  view.setFloat64(NUMBER_BYTES, incarnation);
  return new Uint8Array(view.buffer);
}

/** Returns null for any other payload. The read then waits for a round, which is always safe. */
export function decodeReadOrigin(from: NodeId, payload: Uint8Array): ReadOrigin | null {
  if (payload.length !== ORIGIN_BYTES) return null;
  const view = new DataView(payload.buffer, payload.byteOffset, ORIGIN_BYTES);
  const term = view.getFloat64(0);
  const incarnation = view.getFloat64(NUMBER_BYTES);
  // To the core, the incarnation 0 means "unknown", and matches every other.
  return isPositiveInteger(term) && isPositiveInteger(incarnation) ? { id: from, term, incarnation } : null;
}

function isPositiveInteger(value: number): boolean {
  return Number.isSafeInteger(value) && value > 0;
}
