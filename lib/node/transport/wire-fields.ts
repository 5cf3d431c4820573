import { isValidId, type LogId, type NodeId } from "../../core/entry.js";

/**
 * The fields of a message, in the part of MessagePack that messages use: whole numbers, booleans, null, texts, bytes
 * and arrays. Each field goes straight between its message and the bytes, with no list of values in between.
 */

/** Small messages share buffers of this size. A buffer is never written twice, so a socket may keep a message. */
const SLAB_BYTES = 16 << 10;

/** The longest header of a field: a token and a double. */
export const MAX_FIELD_BYTES = 9;

const ENCODER = new TextEncoder();
const DECODER = new TextDecoder("utf-8", { ignoreBOM: true });

export class FieldWriter {
  #bytes = Buffer.alloc(0);
  #start = 0;
  #at = 0;

  /** Begins a part of at most `maxBytes`, of which the first `skipped` are left to the caller. */
  begin(maxBytes: number, skipped = 0): void {
    if (this.#at + maxBytes > this.#bytes.length) {
      this.#bytes = Buffer.allocUnsafeSlow(Math.max(SLAB_BYTES, maxBytes));
      this.#at = 0;
    }
    this.#start = this.#at;
    this.#at += skipped;
  }

  /** Returns the part that `begin` has begun. */
  end(): Uint8Array {
    return new Uint8Array(this.#bytes.buffer, this.#start, this.#at - this.#start);
  }

  /** Announces an array, whose elements follow. */
  array(length: number): void {
    if (length < 16) this.#bytes[this.#at++] = 0x90 + length;
    else this.#header(0xdd, length);
  }

  uint(value: number): void {
    if (value >>> 0 !== value) {
      this.#bytes[this.#at] = 0xcb; // a double, because other decoders make a bigint of a 64-bit integer
      this.#at = this.#bytes.writeDoubleBE(value, this.#at + 1);
    } else if (value < 0x80) this.#bytes[this.#at++] = value;
    else this.#header(0xce, value);
  }

  boolean(value: boolean): void {
    this.#bytes[this.#at++] = value ? 0xc3 : 0xc2;
  }

  logId({ index, term }: LogId): void {
    this.uint(index);
    this.uint(term);
  }

  /** Takes up to 3 bytes for each character. Half of a surrogate pair becomes U+FFFD. */
  textOrNull(text: string | null): void {
    if (text === null) return void (this.#bytes[this.#at++] = 0xc0);
    const encoded = ENCODER.encode(text);
    this.#header(0xdb, encoded.length);
    this.#copy(encoded);
  }

  bytes(value: Uint8Array): void {
    this.bytesHeader(value.length);
    this.#copy(value);
  }

  /** Announces bytes, which follow in a part of their own. */
  bytesHeader(length: number): void {
    if (length >= 0x100) return this.#header(0xc6, length);
    this.#bytes[this.#at] = 0xc4;
    this.#bytes[this.#at + 1] = length;
    this.#at += 2;
  }

  #copy(value: Uint8Array): void {
    this.#bytes.set(value, this.#at);
    this.#at += value.length;
  }

  #header(token: number, number: number): void {
    const bytes = this.#bytes;
    const at = this.#at;
    bytes[at] = token;
    bytes[at + 1] = number >>> 24;
    bytes[at + 2] = number >>> 16;
    bytes[at + 3] = number >>> 8;
    bytes[at + 4] = number;
    this.#at = at + 5;
  }
}

/** Reads the fields of a message in order. Each method throws an `Error` if the next field is missing or invalid. */
export class FieldReader {
  /** The kind of the message, for errors. */
  type = "message";
  #at = 0;
  /** The number of values after the kind, and how many values are still to come, in all arrays. */
  readonly #length: number;
  #left = 1;

  /** @param message a plain `Uint8Array`, because its views become payloads. */
  constructor(readonly message: Uint8Array) {
    const token = message[0] ?? 0;
    if (!(token >> 4 === 9 || token === 0xdc || token === 0xdd)) throw new Error("message is not an array");
    this.#length = this.array("") - 1;
  }

  get hasMore(): boolean {
    return this.#left > 0;
  }

  /** Reads a safe integer ≥ 0. */
  uint(field: string): number {
    const token = this.#token();
    if (token < 0x80) return token;
    if (token >= 0xcc && token <= 0xce) return this.#number(1 << (token - 0xcc));
    const value = token === 0xcb ? this.#double() : NaN;
    if (!Number.isSafeInteger(value) || value < 0) throw this.bad(field, "a whole number ≥ 0");
    return value + 0; // −0 becomes 0
  }

  uint32(field: string): number {
    const value = this.uint(field);
    if (value > 0xffffffff) throw this.bad(field, "below 2^32");
    return value;
  }

  boolean(field: string): boolean {
    const token = this.#token();
    if (token !== 0xc2 && token !== 0xc3) throw this.bad(field, "true or false");
    return token === 0xc3;
  }

  /** Reads an optional `true`. */
  flag(): boolean {
    return this.hasMore && this.message[this.#at] === 0xc3 && this.#token() === 0xc3;
  }

  /** Returns a view of the message. */
  bytes(field: string): Uint8Array {
    return this.#take(this.#lengthOfBytes(field));
  }

  /** Like `bytes`, but only adds their start and their end in `message` to `bounds`. */
  locateBytes(field: string, bounds: number[]): void {
    bounds.push(this.#skip(this.#lengthOfBytes(field)), this.#at);
  }

  get isAtText(): boolean {
    const token = this.message[this.#at] ?? 0;
    return token >> 5 === 5 || (token >= 0xd9 && token <= 0xdb);
  }

  text(field: string, maxLength: number): string {
    const text = this.#text();
    if (text === null || text.length > maxLength) throw this.bad(field, `a text of at most ${maxLength} characters`);
    return text;
  }

  idOrNull(field: string): NodeId | null {
    if (this.message[this.#at] === 0xc0 && this.#token() === 0xc0) return null;
    const id = this.#text();
    if (id === null || !isValidId(id)) throw this.bad(field, "a node id or null");
    return id;
  }

  /** Reads a value from `list` that was sent as its position in the list. */
  oneOf<T>(field: string, list: readonly T[]): T {
    const value = list[this.uint(field)];
    if (value === undefined) throw this.bad(field, `below ${list.length}`);
    return value;
  }

  /** Returns the length of an array. Its elements are the next fields. */
  array(field: string): number {
    const token = this.#token();
    if (token >> 4 !== 9 && token !== 0xdc && token !== 0xdd) throw this.bad(field, "an array");
    const length = token < 0xdc ? token - 0x90 : this.#number(token === 0xdc ? 2 : 4);
    this.#left += length;
    return length;
  }

  logId(field: string): LogId {
    return { index: this.uint(field), term: this.uint(field) };
  }

  /** @throws {Error} when there are more fields or bytes */
  end(): void {
    if (this.hasMore) throw new Error(`${this.type} has ${this.#length} values; expected ${this.#length - this.#left}`);
    if (this.#at < this.message.length) throw new Error(`${this.type} is followed by more bytes`);
  }

  bad(field: string, expected: string): Error {
    return new Error(`${this.type}.${field} is not ${expected}`);
  }

  #lengthOfBytes(field: string): number {
    const token = this.#token();
    if (token < 0xc4 || token > 0xc6) throw this.bad(field, "bytes");
    return this.#number(1 << (token - 0xc4));
  }

  /** Null if the field is no text. Bytes that are no UTF-8 become U+FFFD. */
  #text(): string | null {
    const { isAtText } = this;
    const token = this.#token();
    if (!isAtText) return null;
    return DECODER.decode(this.#take(token < 0xc0 ? token - 0xa0 : this.#number(1 << (token - 0xd9))));
  }

  #token(): number {
    if (this.#left === 0) throw new Error(`${this.type} has only ${this.#length} values`);
    this.#left -= 1;
    return this.message[this.#skip(1)] as number;
  }

  #number(width: number): number {
    let number = 0;
    for (let at = this.#skip(width); at < this.#at; at += 1) number = number * 256 + (this.message[at] as number);
    return number;
  }

  #double(): number {
    return new DataView(this.message.buffer, this.message.byteOffset).getFloat64(this.#skip(8));
  }

  #take(length: number): Uint8Array {
    return this.message.subarray(this.#skip(length), this.#at);
  }

  /** Moves past `length` bytes, and returns where they begin. */
  #skip(length: number): number {
    const at = this.#at;
    if (at + length > this.message.length) throw new Error(`${this.type} is truncated`);
    this.#at = at + length;
    return at;
  }
}
