/**
 * An application that blocks its thread can't tell the other members what it is doing. So it prepares a command, which
 * the node's own thread proposes again and again while a piece of work lasts. Without that thread, nothing is proposed.
 */
export interface BusyNotices {
  /** Call it once, after the start. @param commandOf must put the bytes into the command; see `decodeLabel`. */
  prepare(commandOf: (label: Uint8Array) => unknown): void;
  /** Says which work begins now; null when it has ended. */
  setWork(label: WorkLabel | null): void;
}

/** Two numbers that name a piece of work. */
export type WorkLabel = readonly [number, number];

/** Has the length of a label, and stands in its place in the prepared command. No id of a node contains it. */
const PLACEHOLDER = "\0label of work\0\0";

export function placeholder(): Uint8Array {
  return new TextEncoder().encode(PLACEHOLDER);
}

/** Returns a copy of the encoded command, with the label in place of the `placeholder`. */
export function withLabel(payload: Uint8Array, [first, second]: WorkLabel): Uint8Array {
  const copy = Uint8Array.from(payload);
  const view = new DataView(copy.buffer, String.fromCharCode(...copy).indexOf(PLACEHOLDER));
  view.setFloat64(0, first);
  view.setFloat64(8, second);
  return copy;
}

/** Null unless the value is an encoded label. */
export function decodeLabel(value: unknown): WorkLabel | null {
  if (!ArrayBuffer.isView(value) || value.byteLength !== PLACEHOLDER.length) return null;
  const view = new DataView(value.buffer, value.byteOffset);
  return [view.getFloat64(0), view.getFloat64(8)];
}
