import { EncodingError } from "../errors.js";
import { Output } from "./output.js";
import { HOLE, isBuffer, kindOf, notPlainData, problemOf, PROTO_KEY, STRICT, TOO_DEEP } from "./plain-data.js";
import { type Cells, Rows } from "./rows.js";
import type { WrittenObjects } from "./sharing.js";

/**
 * The MessagePack extension types that rxraft uses. Only `timestamp` is part of the MessagePack standard. A table
 * is an array of the extension `table`, and then of each key and its row.
 *
 * A state with shared objects (see sharing.ts) has two more, each with a u32. A `reference` has the number of an object.
 * A `laterTable` has the size of a table, whose keys and rows follow the whole state.
 */
export const EXTENSION = Object.freeze({
  undefined: 0,
  utf16: 1,
  buffer: 2,
  table: 3,
  reference: 4,
  laterTable: 5,
  timestamp: 0xff,
});

/** A value has more parts than its codec takes. Unlike other `EncodingError`s, this one quotes none of its keys. */
export class TooManyPartsError extends EncodingError {}

/** Half of a surrogate pair, as in `"😀".slice(1)`. UTF-8 has no encoding for it. */
const LONE_SURROGATE = /\p{Surrogate}/u;
const UTF8 = new TextEncoder();

/** What only a stored state needs. The caller passes it, so that a page's bundle lacks the code. */
export interface OfState {
  readonly cellsOf: (table: Rows) => Cells;
  readonly objects: WrittenObjects | undefined;
}

/** An array or object whose children are being written. */
interface OpenContainer {
  readonly container: Readonly<Record<string | number, unknown>>;
  /** Null for an array. */
  readonly keys: readonly string[] | null;
  /** Null unless it is a table. */
  readonly cells: Cells | null;
  /** A row counts its depth anew, so that a table may be anywhere in a state. */
  readonly depth: number;
  count: number;
  written: number;
}

/**
 * Writes plain data (see plain-data.ts) as MessagePack (https://msgpack.org). The encoder uses an explicit stack
 * instead of recursion, so that it can pause between any two values.
 */
export class Encoder {
  readonly #out = new Output();
  readonly #stack: OpenContainer[] = [];
  #values = 0;
  #ofState: OfState | undefined;
  #objects: WrittenObjects | undefined;
  #keepsBuffers = false;

  /**
   * @param maxValues the limit on the total number of nested values and object keys in one input.
   * @param kindOfValue decides how a value is written, and which values are refused.
   */
  constructor(
    private readonly maxValues: number,
    private readonly kindOfValue = kindOf,
    private readonly grammar = STRICT,
    private readonly adviceOnParts = "split it, or pass it as a Uint8Array",
  ) {}

  /**
   * @param reserveBytes leaves this many bytes at the beginning of the result, for the caller to fill.
   * @param maxBytes ends the work on a result that is far longer than this. The caller checks the exact length.
   * @param keepsBuffers without it, a `Buffer` is written like any `Uint8Array`.
   * @throws {EncodingError} if the value is not plain data.
   * @throws {CommandTooLargeError} see `maxBytes`.
   */
  encode(value: unknown, reserveBytes = 0, maxBytes = Infinity, keepsBuffers = false): Uint8Array {
    this.#keepsBuffers = keepsBuffers;
    this.#begin(value, reserveBytes, maxBytes);
    return this.#nextSlice(Infinity);
  }

  /** Like `encode`, but yields the result in slices. Each slice except the last has at least `sliceBytes` bytes. */
  *slices(value: unknown, sliceBytes: number, ofState?: OfState): Generator<Uint8Array> {
    this.#ofState = ofState;
    this.#objects = ofState?.objects;
    this.#keepsBuffers = ofState !== undefined;
    this.#begin(value, 0, Infinity);
    do yield this.#nextSlice(sliceBytes);
    while (this.#stack.length > 0);
  }

  #begin(value: unknown, reserveBytes: number, maxBytes: number): void {
    const out = this.#out;
    if (this.#stack.length > 0) this.#stack.length = 0; // the last value was refused
    this.#values = 1;
    out.begin(maxBytes);
    out.reserve(reserveBytes);
    for (let i = 0; i < reserveBytes; i += 1) out.byte(0);
    // The rows of all tables wait at the bottom of the stack.
    if (this.#objects) this.#openCells(0, this.#objects);
    this.#write(value);
  }

  #nextSlice(sliceBytes: number): Uint8Array {
    const stack = this.#stack;
    while (stack.length > 0 && this.#out.length < sliceBytes) {
      const open = stack[stack.length - 1] as OpenContainer;
      if (open.written === open.count) stack.pop();
      else this.#writeChild(open);
    }
    return this.#out.take();
  }

  #writeChild(open: OpenContainer): void {
    const { container, keys, cells, written } = open;
    open.written += 1;
    if (cells !== null) return this.#write(cells.next());
    if (keys === null) {
      const child = container[written];
      if (child === undefined && !(written in container)) throw this.#refusal(HOLE);
      return this.#write(child);
    }
    const key = keys[written] as string;
    const child = container[key];
    this.#writeString(key);
    this.#write(child);
  }

  /** Writes a value. For an array or object, writes only the header. */
  #write(value: unknown): void {
    if (typeof value === "string") return this.#writeString(value);
    this.#out.reserve(15); // enough for any header, number or date
    if (typeof value === "number") return this.#writeNumber(value);
    if (typeof value === "boolean") return this.#out.byte(value ? 0xc3 : 0xc2);
    if (value === null) return this.#out.byte(0xc0);
    if (value === undefined) return this.#writeHeader(0xd4, 2, EXTENSION.undefined << 8);
    const number = this.#objects?.find(value);
    if (number !== undefined) return this.#writeNumbered(EXTENSION.reference, number);
    switch (this.kindOfValue(value)) {
      case "primitive":
        return this.#writeBigint(value as bigint); // all other primitives were handled above
      case "array": {
        const items = Array.isArray(value) ? value : [...(value as Iterable<unknown>)];
        return this.#open(items, null, items.length);
      }
      case "object": {
        const keys = Object.keys(value);
        if (keys.includes("__proto__") && !this.grammar.hasProtoKey) throw this.#refusal(PROTO_KEY);
        return this.#open(value, keys, keys.length);
      }
      case "bytes":
        return this.#writeBytes(value as Uint8Array);
      case "date":
        return this.#writeDate(Number(value));
      case null:
        if (this.#ofState && value instanceof Rows) return this.#writeTable(value, this.#ofState);
        throw this.#refusal(problemOf(value));
    }
  }

  #open(container: unknown, keys: readonly string[] | null, count: number): void {
    const stack = this.#stack;
    const depth = stack.length === 0 ? 1 : (stack[stack.length - 1] as OpenContainer).depth + 1;
    if (depth > this.grammar.maxDepth) throw this.#refusal(TOO_DEEP);
    this.#values += keys === null ? count : 2 * count;
    if (this.#values > this.maxValues)
      throw new TooManyPartsError(`the value has more than ${this.maxValues} parts; ${this.adviceOnParts}`);
    if (count < 16) this.#out.byte((keys === null ? 0x90 : 0x80) + count);
    else if (count <= 0xffff) this.#writeHeader(keys === null ? 0xdc : 0xde, 2, count);
    else this.#writeHeader(keys === null ? 0xdd : 0xdf, 4, count);
    stack.push({ container: container as OpenContainer["container"], keys, cells: null, depth, count, written: 0 });
  }

  #writeTable(table: Rows, { objects, cellsOf }: OfState): void {
    if (objects === undefined) {
      this.#writeHeader(0xdd, 4, 1 + 2 * table.size);
      this.#writeHeader(0xd4, 2, EXTENSION.table << 8);
      return this.#openCells(2 * table.size, cellsOf(table));
    }
    this.#writeNumbered(EXTENSION.laterTable, table.size);
    objects.postpone(table);
    (this.#stack[0] as OpenContainer).count += 2 * table.size;
  }

  #openCells(count: number, cells: Cells): void {
    this.#stack.push({ container: {}, keys: null, cells, depth: 0, count, written: 0 });
  }

  #writeNumbered(extension: number, number: number): void {
    this.#out.byte(0xd6);
    this.#writeHeader(extension, 4, number);
  }

  #writeNumber(value: number): void {
    if (value >>> 0 === value && !Object.is(value, -0))
      return value < 0x80 ? this.#out.byte(value) : this.#writeShortest(0xcc, value);
    if ((value | 0) === value && value < 0)
      return value >= -32 ? this.#out.byte(value) : this.#writeHeader(0xd2, 4, value);
    this.#out.byte(0xcb);
    this.#out.memory.view.setFloat64(this.#out.at, value);
    this.#out.at += 8;
  }

  #writeBigint(value: bigint): void {
    this.#out.byte(value < 0n ? 0xd3 : 0xcf);
    this.#out.memory.view.setBigUint64(this.#out.at, value);
    this.#out.at += 8;
  }

  #writeString(text: string): void {
    if (text.length < 32 ? this.#writeShortAscii(text) : this.#writeAscii(text)) return;
    const out = this.#out;
    out.reserve(6 + 3 * text.length, text.length);
    if (LONE_SURROGATE.test(text)) return this.#writeUtf16(text);
    // The header's size depends on the text's UTF-8 length, which is not known yet. So encode the text after a gap for
    // the largest header, then write the header and close the gap.
    const start = out.at + 5;
    const { written } = UTF8.encodeInto(text, out.memory.bytes.subarray(start));
    this.#writeShortest(0xd9, written);
    out.memory.bytes.copyWithin(out.at, start, start + written);
    out.at += written;
  }

  /** Writes a short text faster than `TextEncoder` does. For non-ASCII text, has no effect and returns false. */
  #writeShortAscii(text: string): boolean {
    const out = this.#out;
    const { length } = text;
    out.reserve(1 + length);
    const { at } = out;
    const { bytes } = out.memory;
    for (let i = 0; i < length; i += 1) {
      const code = text.charCodeAt(i);
      if (code >= 0x80) return false;
      bytes[at + 1 + i] = code;
    }
    bytes[at] = 0xa0 + length;
    out.at = at + 1 + length;
    return true;
  }

  /** Writes a text that takes one byte for each character. For any other text, has no effect and returns false. */
  #writeAscii(text: string): boolean {
    const out = this.#out;
    const { length } = text;
    if (text.charCodeAt(0) >= 0x80) return false; // spares most texts of other scripts the attempt
    out.reserve(5 + length, length);
    const start = out.at;
    this.#writeShortest(0xd9, length);
    const isAscii = UTF8.encodeInto(text, new Uint8Array(out.memory.buffer, out.at, length)).read === length;
    out.at = isAscii ? out.at + length : start;
    return isAscii;
  }

  #writeUtf16(text: string): void {
    const out = this.#out;
    this.#writeShortest(0xc7, 2 * text.length);
    out.byte(EXTENSION.utf16);
    for (let i = 0; i < text.length; i += 1) out.memory.view.setUint16(out.at + 2 * i, text.charCodeAt(i));
    out.at += 2 * text.length;
  }

  #writeBytes(bytes: Uint8Array): void {
    const out = this.#out;
    const isExtension = this.#keepsBuffers && isBuffer(bytes);
    out.reserve(6 + bytes.length, bytes.length);
    this.#writeShortest(isExtension ? 0xc7 : 0xc4, bytes.length);
    if (isExtension) out.byte(EXTENSION.buffer);
    out.memory.bytes.set(bytes, out.at);
    out.at += bytes.length;
  }

  /** Writes a timestamp of 12 bytes: nanoseconds, then seconds since 1970. */
  #writeDate(ms: number): void {
    const seconds = Math.floor(ms / 1000);
    this.#writeHeader(0xc7, 1, 12);
    this.#writeHeader(EXTENSION.timestamp, 4, (ms - seconds * 1000) * 1e6);
    this.#out.memory.view.setBigInt64(this.#out.at, BigInt(seconds));
    this.#out.at += 8;
  }

  /**
   * Writes a type byte, then `number` in as few bytes as possible. The type byte is `token` if the number takes 1 byte,
   * `token + 1` for 2 bytes, and `token + 2` for 4 bytes.
   */
  #writeShortest(token: number, number: number): void {
    if (number <= 0xff) this.#writeHeader(token, 1, number);
    else if (number <= 0xffff) this.#writeHeader(token + 1, 2, number);
    else this.#writeHeader(token + 2, 4, number);
  }

  #writeHeader(token: number, width: 1 | 2 | 4, number: number): void {
    this.#out.byte(token);
    for (let shift = 8 * (width - 1); shift >= 0; shift -= 8) this.#out.byte(number >> shift);
  }

  #refusal(problem: string): EncodingError {
    return notPlainData(
      ["value", ...this.#stack.map(({ keys, written }) => keys?.[written - 1] ?? written - 1)],
      problem,
    );
  }
}
