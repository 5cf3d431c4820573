import { EncodingError } from "../base/errors.js";
import { HOLE, isBuffer, kindOf, MAX_DEPTH, notPlainData, problemOf, PROTO_KEY, TOO_DEEP } from "./plain-data.js";

/** The MessagePack extension types that rxraft uses. Only `timestamp` is part of the MessagePack standard. */
export const EXTENSION = Object.freeze({ undefined: 0, utf16: 1, buffer: 2, timestamp: 0xff });

/** Small results of `encode` share buffers of this size. Allocating a buffer for each result is eight times slower. */
const POOL_BYTES = 8 << 10;
/** If the working buffer grows beyond this size, it is replaced with a small one after use. */
const MAX_KEPT_BYTES = 256 << 10;

/** Half of a surrogate pair, as in `"😀".slice(1)`. UTF-8 has no encoding for it. */
const LONE_SURROGATE = /\p{Surrogate}/u;
const UTF8 = new TextEncoder();

/** An array or object whose children are being written. */
interface OpenContainer {
  readonly container: Readonly<Record<string | number, unknown>>;
  /** Null for an array. */
  readonly keys: readonly string[] | null;
  readonly count: number;
  written: number;
}

/**
 * Writes plain data (see plain-data.ts) as MessagePack (https://msgpack.org). The encoder uses an explicit stack
 * instead of recursion, so that it can pause between any two values.
 */
export class Encoder {
  #bytes = new Uint8Array(POOL_BYTES);
  #view = new DataView(this.#bytes.buffer);
  #length = 0;
  #pool = new ArrayBuffer(0);
  #pooled = 0;
  #stack: OpenContainer[] = [];
  #values = 0;
  #keepsBuffers = false;

  /**
   * @param maxValues the limit on the total number of nested values and object keys in one input.
   * @param kindOfValue decides how a value is written, and which values are refused.
   */
  constructor(
    private readonly maxValues: number,
    private readonly kindOfValue = kindOf,
  ) {}

  /**
   * @param reserveBytes leaves this many bytes at the beginning of the result, for the caller to fill.
   * @throws {EncodingError} if the value is not plain data.
   */
  encode(value: unknown, reserveBytes = 0): Uint8Array {
    this.#begin(value, reserveBytes);
    return this.#nextSlice(Infinity);
  }

  /** Like `encode`, but yields the result in slices. Each slice except the last has at least `sliceBytes` bytes. */
  *slices(value: unknown, sliceBytes: number, keepsBuffers = false): Generator<Uint8Array> {
    this.#keepsBuffers = keepsBuffers;
    this.#begin(value, 0);
    do yield this.#nextSlice(sliceBytes);
    while (this.#stack.length > 0);
  }

  #begin(value: unknown, reserveBytes: number): void {
    this.#stack = [];
    this.#values = 1;
    this.#length = 0;
    while (this.#length < reserveBytes) this.#writeByte(0);
    this.#write(value);
  }

  #nextSlice(sliceBytes: number): Uint8Array {
    const stack = this.#stack;
    while (stack.length > 0 && this.#length < sliceBytes) {
      const open = stack[stack.length - 1] as OpenContainer;
      if (open.written === open.count) {
        stack.pop();
        continue;
      }
      const key = open.keys?.[open.written] ?? open.written;
      open.written += 1;
      const child = open.container[key];
      if (typeof key === "string") this.#writeString(key);
      else if (child === undefined && !(key in open.container)) throw this.#refusal(HOLE);
      this.#write(child);
    }
    return this.#take();
  }

  /** Writes a value. For an array or object, writes only the header. */
  #write(value: unknown): void {
    this.#reserve(15); // enough for any header, number or date
    if (typeof value === "number") return this.#writeNumber(value);
    if (typeof value === "string") return this.#writeString(value);
    if (typeof value === "boolean") return this.#writeByte(value ? 0xc3 : 0xc2);
    if (value === null) return this.#writeByte(0xc0);
    if (value === undefined) return this.#writeHeader(0xd4, 2, EXTENSION.undefined << 8);
    switch (this.kindOfValue(value)) {
      case "primitive":
        return this.#writeBigint(value as bigint); // all other primitives were handled above
      case "array":
        return this.#open(value, null, (value as unknown[]).length);
      case "object": {
        const keys = Object.keys(value);
        if (keys.includes("__proto__")) throw this.#refusal(PROTO_KEY);
        return this.#open(value, keys, keys.length);
      }
      case "bytes":
        return this.#writeBytes(value as Uint8Array);
      case "date":
        return this.#writeDate(Number(value));
      case null:
        throw this.#refusal(problemOf(value));
    }
  }

  #open(container: unknown, keys: readonly string[] | null, count: number): void {
    if (this.#stack.length >= MAX_DEPTH) throw this.#refusal(TOO_DEEP);
    this.#values += keys === null ? count : 2 * count;
    if (this.#values > this.maxValues)
      throw new EncodingError(`the value has more than ${this.maxValues} parts; split it, or pass it as a Uint8Array`);
    if (count < 16) this.#writeByte((keys === null ? 0x90 : 0x80) + count);
    else if (count <= 0xffff) this.#writeHeader(keys === null ? 0xdc : 0xde, 2, count);
    else this.#writeHeader(keys === null ? 0xdd : 0xdf, 4, count);
    this.#stack.push({ container: container as OpenContainer["container"], keys, count, written: 0 });
  }

  #writeNumber(value: number): void {
    if (value >>> 0 === value && !Object.is(value, -0))
      return value < 0x80 ? this.#writeByte(value) : this.#writeShortest(0xcc, value);
    if ((value | 0) === value && value < 0)
      return value >= -32 ? this.#writeByte(value) : this.#writeHeader(0xd2, 4, value);
    this.#writeByte(0xcb);
    this.#view.setFloat64(this.#length, value);
    this.#length += 8;
  }

  #writeBigint(value: bigint): void {
    this.#writeByte(value < 0n ? 0xd3 : 0xcf);
    this.#view.setBigUint64(this.#length, value);
    this.#length += 8;
  }

  #writeString(text: string): void {
    this.#reserve(6 + 3 * text.length);
    if (text.length < 32 && this.#writeAscii(text)) return;
    if (LONE_SURROGATE.test(text)) return this.#writeUtf16(text);
    // The header's size depends on the text's UTF-8 length, which is not known yet. So encode the text after a gap for
    // the largest header, then write the header and close the gap.
    const start = this.#length + 5;
    const { written } = UTF8.encodeInto(text, this.#bytes.subarray(start));
    this.#writeShortest(0xd9, written);
    this.#bytes.copyWithin(this.#length, start, start + written);
    this.#length += written;
  }

  /** Writes a short text faster than `TextEncoder` does. For non-ASCII text, has no effect and returns false. */
  #writeAscii(text: string): boolean {
    for (let i = 0; i < text.length; i += 1) {
      const code = text.charCodeAt(i);
      if (code >= 0x80) return false;
      this.#bytes[this.#length + 1 + i] = code;
    }
    this.#writeByte(0xa0 + text.length);
    this.#length += text.length;
    return true;
  }

  #writeUtf16(text: string): void {
    this.#writeShortest(0xc7, 2 * text.length);
    this.#writeByte(EXTENSION.utf16);
    for (let i = 0; i < text.length; i += 1) this.#view.setUint16(this.#length + 2 * i, text.charCodeAt(i));
    this.#length += 2 * text.length;
  }

  #writeBytes(bytes: Uint8Array): void {
    const isExtension = this.#keepsBuffers && isBuffer(bytes);
    this.#reserve(6 + bytes.length);
    this.#writeShortest(isExtension ? 0xc7 : 0xc4, bytes.length);
    if (isExtension) this.#writeByte(EXTENSION.buffer);
    this.#bytes.set(bytes, this.#length);
    this.#length += bytes.length;
  }

  /** Writes a timestamp of 12 bytes: nanoseconds, then seconds since 1970. */
  #writeDate(ms: number): void {
    const seconds = Math.floor(ms / 1000);
    this.#writeHeader(0xc7, 1, 12);
    this.#writeHeader(EXTENSION.timestamp, 4, (ms - seconds * 1000) * 1e6);
    this.#view.setBigInt64(this.#length, BigInt(seconds));
    this.#length += 8;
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
    this.#writeByte(token);
    for (let shift = 8 * (width - 1); shift >= 0; shift -= 8) this.#writeByte(number >> shift);
  }

  #writeByte(byte: number): void {
    this.#bytes[this.#length++] = byte;
  }

  #reserve(bytes: number): void {
    if (this.#length + bytes > this.#bytes.length) this.#resize(2 * this.#length + bytes);
  }

  #resize(size: number): void {
    const bytes = new Uint8Array(size);
    bytes.set(this.#bytes.subarray(0, this.#length));
    this.#bytes = bytes;
    this.#view = new DataView(bytes.buffer);
  }

  /** Returns a copy of the written bytes, and empties the working buffer. */
  #take(): Uint8Array {
    const result = this.#allocate(this.#length);
    result.set(this.#bytes.subarray(0, this.#length));
    this.#length = 0;
    if (this.#bytes.length > MAX_KEPT_BYTES) this.#resize(POOL_BYTES);
    return result;
  }

  #allocate(size: number): Uint8Array {
    if (size > POOL_BYTES / 2) return new Uint8Array(size);
    if (this.#pooled + size > this.#pool.byteLength) {
      this.#pool = new ArrayBuffer(POOL_BYTES);
      this.#pooled = 0;
    }
    this.#pooled += size;
    return new Uint8Array(this.#pool, this.#pooled - size, size);
  }

  #refusal(problem: string): EncodingError {
    return notPlainData(
      ["value", ...this.#stack.map(({ keys, written }) => keys?.[written - 1] ?? written - 1)],
      problem,
    );
  }
}
