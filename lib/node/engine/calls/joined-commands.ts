/**
 * How several commands travel in one `forwardRequest`. It has the operation `admin`, which every transport carries, and
 * its payload begins with a zero, as no other such request does:
 *
 *     request   u8 0 · for each command: u32 length · the command
 *     reply     empty, or u32 the number of commands at the end that the leader has left out
 */
import { ProposalRejectedError } from "../../../base/errors.js";
import type { ForwardRequest } from "../../../base/ports.js";
import { EMPTY_PAYLOAD } from "../../../core/entry.js";

/** A leader decodes the commands of a request without a pause. */
export const MAX_JOINED = { bytes: 512 << 10, commands: 1_024 } as const;

const LENGTH_BYTES = 4;

/** True for a request with one or several commands. */
export function hasCommands({ operation, payload }: ForwardRequest): boolean {
  return operation === "propose" || (operation === "admin" && payload[0] === 0);
}

/** What these commands add to a request. */
export function joinedBytes(payloads: readonly Uint8Array[]): number {
  let bytes = 0;
  for (const { length } of payloads) bytes += LENGTH_BYTES + length;
  return bytes;
}

export function joinCommands(payloads: readonly Uint8Array[]): Pick<ForwardRequest, "operation" | "payload"> {
  if (payloads.length === 1) return { operation: "propose", payload: payloads[0] as Uint8Array };
  const bytes = new Uint8Array(1 + joinedBytes(payloads));
  const view = new DataView(bytes.buffer);
  let at = 1;
  for (const payload of payloads) {
    view.setUint32(at, payload.length);
    bytes.set(payload, at + LENGTH_BYTES);
    at += LENGTH_BYTES + payload.length;
  }
  return { operation: "admin", payload: bytes };
}

/** @throws {ProposalRejectedError} if the request is not what `joinCommands` makes. */
export function splitCommands({ operation, payload: bytes }: ForwardRequest): Uint8Array[] {
  if (operation === "propose") return [bytes];
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  const payloads: Uint8Array[] = [];
  let at = 1;
  while (at + LENGTH_BYTES <= bytes.length && payloads.length < MAX_JOINED.commands) {
    const start = at + LENGTH_BYTES;
    at = start + view.getUint32(at);
    payloads.push(bytes.subarray(start, at));
  }
  if (at !== bytes.length || payloads.length === 0) throw new ProposalRejectedError("the request is malformed");
  return payloads;
}

export function encodeLeftOut(count: number): Uint8Array {
  if (count === 0) return EMPTY_PAYLOAD;
  const bytes = new Uint8Array(LENGTH_BYTES);
  new DataView(bytes.buffer).setUint32(0, count);
  return bytes;
}

export function decodeLeftOut(value: Uint8Array): number {
  return value.length === LENGTH_BYTES ? new DataView(value.buffer, value.byteOffset).getUint32(0) : 0;
}
