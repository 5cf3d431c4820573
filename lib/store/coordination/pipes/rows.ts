import { msgpackCodec } from "../../../base/codec/index.js";
import type { LogIndex } from "../../../core/entry.js";

/** A place in the sequence of transitions. One entry may fire several timers, so `nth` counts within the entry, from 1. */
export interface Position {
  readonly index: LogIndex;
  readonly nth: number;
}

/** A transition as the journal keeps it. The row `restored` marks the beginning of a new history, and has `nth` 0. */
export interface Row extends Position {
  readonly origin: (typeof ORIGINS)[number];
  /** When it was proposed, in ms since 1970; 0 if the log doesn't say. */
  readonly time: number;
  /** True if the action has got `time` as its `now`. */
  readonly hasNow?: boolean;
  /** True if `action` is in the format of the application's `commandCodec`. Otherwise it is MessagePack. */
  readonly hasCustomCodec?: boolean;
  readonly action?: Uint8Array | undefined;
  readonly value?: Uint8Array | undefined;
  readonly user?: string | undefined;
  readonly timer?: string | undefined;
  readonly refusal?: string | undefined;
}

/*
 * Rows as bytes, big-endian, one after the other:
 *
 *   length u32  index f64  nth u32  time f64  flags u8  actionLength u32  valueLength u32  action  value  texts
 *
 * `length` is that of the whole row. `flags` has the place of the origin in `ORIGINS`, plus `HAS_NOW` and
 * `HAS_CUSTOM_CODEC`. `texts` is `[user, timer, refusal]` as MessagePack, or empty if the row has none of them.
 */
const AT = { index: 4, nth: 12, time: 16, flags: 24, actionLength: 25, valueLength: 29, action: 33 } as const;
const ORIGINS = ["dispatch", "timer", "will", "migration", "restored"] as const;
const HAS_NOW = 16;
const HAS_CUSTOM_CODEC = 32;

/** More than a row takes beside its action, its value and its texts. */
const ROW_BYTES = 48;
/** A refusal is cut to this size. It always counts with all of it, because its text may differ between members. */
export const REFUSAL_BYTES = 1_000;
const NOTHING = new Uint8Array(0);

type Texts = readonly [user?: string | undefined, timer?: string | undefined, refusal?: string | undefined];

const textsCodec = msgpackCodec<Texts>();

/** What a row counts against the journal's bound. It decides which rows are dropped, so a change needs a new format. */
export function sizeOf({ action = NOTHING, value = NOTHING, user = "", timer = "", refusal }: Row): number {
  return rowBytesOf(action.length + value.length, user + timer) + (refusal === undefined ? 0 : REFUSAL_BYTES);
}

export function rowBytesOf(encodedBytes: number, texts = ""): number {
  return ROW_BYTES + encodedBytes + 3 * texts.length;
}

export function isBefore(a: Position, b: Position): boolean {
  return a.index < b.index || (a.index === b.index && a.nth < b.nth);
}

/** Rows that are being collected. A backlog in bytes costs the garbage collector nothing, unlike one in objects. */
export class RowBuffer {
  private length: number;
  private view: DataView;

  /** @param memory the rows so far, which it never changes. */
  constructor(private memory: Uint8Array = NOTHING) {
    this.length = memory.length;
    this.view = viewOf(memory);
  }

  /** Later rows leave the result as it is. */
  get bytes(): Uint8Array {
    return this.memory.subarray(0, this.length);
  }

  add(row: Row): void {
    const { action = NOTHING, value = NOTHING } = row;
    const texts = textsOf(row);
    const length = AT.action + action.length + value.length + texts.length;
    const start = this.extend(length);
    const { memory, view } = this;
    const flags = (row.hasNow === true ? HAS_NOW : 0) + (row.hasCustomCodec === true ? HAS_CUSTOM_CODEC : 0);
    view.setUint32(start, length);
    view.setFloat64(start + AT.index, row.index);
    view.setUint32(start + AT.nth, row.nth);
    view.setFloat64(start + AT.time, row.time);
    view.setUint8(start + AT.flags, ORIGINS.indexOf(row.origin) + flags);
    view.setUint32(start + AT.actionLength, action.length);
    view.setUint32(start + AT.valueLength, value.length);
    memory.set(action, start + AT.action);
    memory.set(value, start + AT.action + action.length);
    memory.set(texts, start + length - texts.length);
  }

  /** Returns where the new bytes begin. */
  private extend(bytes: number): number {
    const start = this.length;
    if (start + bytes > this.memory.length) {
      const larger = new Uint8Array(4 * start + bytes);
      larger.set(this.bytes);
      [this.memory, this.view] = [larger, viewOf(larger)];
    }
    this.length += bytes;
    return start;
  }
}

/** Decodes the rows after a position. Their actions and values are views of `bytes`. */
export function rowsIn(bytes: Uint8Array, after: Position): Row[] {
  const view = viewOf(bytes);
  const rows: Row[] = [];
  for (let start = 0; start < bytes.length; start += Math.max(AT.action, view.getUint32(start))) {
    const position = { index: view.getFloat64(start + AT.index), nth: view.getUint32(start + AT.nth) };
    if (isBefore(after, position)) rows.push(rowAt(bytes, view, start, position));
  }
  return rows;
}

function rowAt(bytes: Uint8Array, view: DataView, start: number, { index, nth }: Position): Row {
  const flags = view.getUint8(start + AT.flags);
  const valueAt = start + AT.action + view.getUint32(start + AT.actionLength);
  const textsAt = valueAt + view.getUint32(start + AT.valueLength);
  const end = start + view.getUint32(start);
  const [user, timer, refusal] = textsAt === end ? [] : textsCodec.decode(bytes.subarray(textsAt, end));
  return {
    index,
    nth,
    origin: ORIGINS[flags % HAS_NOW] as Row["origin"],
    time: view.getFloat64(start + AT.time),
    hasNow: (flags & HAS_NOW) !== 0,
    hasCustomCodec: (flags & HAS_CUSTOM_CODEC) !== 0,
    action: bytes.subarray(start + AT.action, valueAt),
    value: valueAt === textsAt ? undefined : bytes.subarray(valueAt, textsAt),
    user,
    timer,
    refusal,
  };
}

function textsOf({ user = "", timer, refusal }: Row): Uint8Array {
  if (user === "" && timer === undefined && refusal === undefined) return NOTHING;
  return textsCodec.encode([user, timer, refusal === undefined ? undefined : shortened(refusal)]);
}

/** Also replaces half a surrogate pair, with which the whole text would take two bytes for each character. */
function shortened(refusal: string): string {
  const bytes = new Uint8Array(REFUSAL_BYTES);
  const { written } = new TextEncoder().encodeInto(refusal, bytes);
  return new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytes.subarray(0, written));
}

function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
}
