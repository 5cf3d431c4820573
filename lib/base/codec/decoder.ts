import { concatBytes } from "../chunks.js";
import { EncodingError } from "../errors.js";
import { EXTENSION } from "./encoder.js";
import { freezeDate } from "./frozen-date.js";
import { bodyBytes, headerBytes, headerNumber } from "./items.js";
import { STRICT } from "./plain-data.js";
import type { RowsBuilder } from "./rows.js";
import type { ReadObjects } from "./sharing.js";

/** An array or map whose children are being read. */
interface OpenContainer {
  readonly parent: OpenContainer | null;
  readonly depth: number;
  readonly container: unknown[] | Record<string, unknown>;
  readonly count: number;
  added: number;
  /** The key whose value comes next; null if a key comes next. Arrays don't use it. */
  key: string | null;
  /** Null unless the array has turned out to be a table. `container` then holds the latest key. */
  readonly rows: RowsBuilder | null;
  /** For a table: how many objects have been numbered before its rows. */
  readonly objectCount: number;
}

/** Makes what only a stored state contains. */
interface OfState {
  readonly newTable: () => RowsBuilder;
  readonly objects: ReadObjects;
}

/** Refuses invalid UTF-8, and keeps a leading U+FEFF. */
const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const NO_BYTES = new Uint8Array(0);

/** The most array elements to preallocate, so that a forged length in a header can't exhaust memory. */
const MAX_PREALLOCATED = 1024;

/** Up to this length, ASCII is decoded faster without `TextDecoder`. */
const SHORT_TEXT_BYTES = 12;
/** Recent keys up to this length are remembered, in a table with `KEY_SLOTS` places. */
const SHORT_KEY_BYTES = 31;
const KEY_SLOTS = 256;

/**
 * Reads one MessagePack value from untrusted bytes. The decoder uses an explicit stack instead of recursion, so it can
 * stop at the end of one chunk and resume with the next.
 *
 * The input is a sequence of "items". An item is a scalar, or the start of an array or map. Each item has a header that
 * begins with a token. Strings, bytes and extensions also have a body.
 */
export class Decoder {
  #bytes: Uint8Array = NO_BYTES;
  #lazyView: DataView | null = null;
  /** The position of the current item in `#bytes`. */
  #at = 0;
  /** The position of `#bytes` in the whole input. */
  #offset = 0;
  /** The bytes of an item that has arrived only in part. At least `#missingBytes` more bytes must arrive. */
  #waiting: Uint8Array[] = [];
  #missingBytes = 0;
  #open: OpenContainer | null = null;
  #values = 0;
  #isComplete = false;
  #result: unknown = undefined;
  /** The tables whose rows follow the whole value, which is then in `#result` already. */
  readonly #laterTables: { readonly rows: RowsBuilder; readonly size: number }[] = [];
  /** Recent ASCII keys by their hash. V8 sets a property much faster if it has seen that very string as a key before. */
  #keys: string[] | null = null;

  /**
   * @param maxValues the most values and map keys of one input. It limits the memory that decoding uses.
   * @param mode `frozen` freezes all arrays, objects and dates of the result. Each `Uint8Array` is a copy in both modes.
   * @param ofState without it, tables and shared objects are refused, and a page's bundle lacks their code.
   */
  constructor(
    private readonly maxValues: number,
    private readonly mode: "copies" | "frozen",
    private readonly ofState?: OfState,
    private readonly grammar = STRICT,
  ) {}

  /**
   * Decodes a whole input. Afterwards, the decoder is ready for the next one.
   * @throws {Error} if the bytes are not exactly one value within the limits.
   */
  decode(bytes: Uint8Array): unknown {
    try {
      this.push(bytes);
      return this.end();
    } finally {
      this.#reset();
    }
  }

  /** Reads all complete items. The caller may reuse the chunk afterwards. */
  push(chunk: Uint8Array): void {
    this.#missingBytes -= chunk.length;
    if (this.#missingBytes > 0) return void this.#waiting.push(new Uint8Array(chunk));
    const bytes = this.#waiting.length === 0 ? chunk : concatBytes([...this.#waiting.splice(0), chunk]);
    this.#bytes = bytes;
    this.#lazyView = null;
    this.#offset += this.#at;
    this.#at = 0;
    while (this.#at < bytes.length) {
      if (this.#isComplete) throw this.#malformed("trailing bytes");
      const token = bytes[this.#at] as number;
      const body = this.#at + headerBytes(token);
      const end = body > bytes.length ? body : body + bodyBytes(token, bytes, this.#at, body);
      if (end > bytes.length) {
        this.#missingBytes = end - bytes.length;
        return void this.#waiting.push(new Uint8Array(bytes.subarray(this.#at)));
      }
      this.#readItem(token, body, end);
      this.#at = end;
    }
  }

  /** Returns the value. @throws {Error} if it is incomplete. */
  end(): unknown {
    if (!this.#isComplete) throw this.#malformed("truncated");
    return this.#result;
  }

  #reset(): void {
    this.#bytes = NO_BYTES;
    this.#lazyView = this.#open = null;
    this.#at = this.#offset = this.#missingBytes = this.#values = 0;
    if (this.#waiting.length > 0) this.#waiting = [];
    this.#isComplete = false;
    this.#result = undefined;
  }

  #headerNumber(body: number): number {
    return headerNumber(this.#bytes, this.#at, body);
  }

  #readItem(token: number, body: number, end: number): void {
    this.#values += 1;
    if (this.#values > this.maxValues) throw this.#malformed(`more than ${this.maxValues} values`);
    if (token >= 0x80 && token < 0xa0) this.#openContainer(token < 0x90, token & 0x0f);
    else if (token < 0xd4) this.#add(this.#readScalar(token, body, end));
    else if (token >= 0xdc && token < 0xe0) this.#openContainer(token >= 0xde, this.#headerNumber(body));
    else if (token === 0xd4 && this.#bytes[body] === EXTENSION.table) this.#openTable();
    else if (token === 0xd6 && this.#bytes[body] === EXTENSION.laterTable) this.#addLaterTable(body + 1);
    else this.#add(this.#readScalar(token, body, end));
  }

  /** Turns the array that has just begun into a table. */
  #openTable(): void {
    const open = this.#open;
    const isFirst = open?.added === 0 && Array.isArray(open.container) && open.count % 2 === 1;
    if (!isFirst) throw this.#malformed("table that is not allowed");
    this.#openRows(open.parent, this.#newTable(), (open.count - 1) / 2);
  }

  #addLaterTable(start: number): void {
    const rows = this.#newTable();
    const size = this.#view.getUint32(start);
    if (size === 0) rows.finish();
    else this.#laterTables.push({ rows, size });
    this.#add(this.#numbered(rows.table));
  }

  #newTable(): RowsBuilder {
    if (this.ofState === undefined) throw this.#malformed("table that is not allowed");
    return this.ofState.newTable();
  }

  /** The first child stands for the extension `table`. */
  #openRows(parent: OpenContainer | null, rows: RowsBuilder, size: number): void {
    const objectCount = this.ofState?.objects.count ?? 0;
    this.#open = { parent, depth: 0, container: [], count: 1 + 2 * size, added: 0, key: null, rows, objectCount };
    this.#add(null);
  }

  #numbered<T extends object>(value: T): T {
    this.ofState?.objects.add(value);
    return value;
  }

  #openContainer(isMap: boolean, count: number): void {
    const depth = (this.#open?.depth ?? 0) + 1;
    if (depth > this.grammar.maxDepth) throw this.#malformed(`nested deeper than ${this.grammar.maxDepth}`);
    const container = isMap ? {} : new Array<unknown>(Math.min(count, MAX_PREALLOCATED));
    this.ofState?.objects.add(container);
    if (count === 0) this.#add(this.#closed(container));
    else this.#open = { parent: this.#open, depth, container, count, added: 0, key: null, rows: null, objectCount: 0 };
  }

  /** Adds a value to the innermost container. If this completes the container, adds the container to its parent. */
  #add(value: unknown): void {
    for (let open = this.#open; open !== null; open = this.#open) {
      const { container, key, rows } = open;
      if (Array.isArray(container)) {
        if (rows === null) container[open.added] = value;
        else if (open.added % 2 === 1) container[0] = value;
        else if (open.added > 0) {
          rows.add(container[0], value);
          (this.ofState as OfState).objects.count = open.objectCount;
        }
      } else if (key !== null) {
        container[key] = value;
        open.key = null;
      } else {
        if (typeof value !== "string") throw this.#malformed("map key that is not a string");
        if (value === "__proto__") this.#addProtoKey(container);
        else if (value.length <= 4 && value.charCodeAt(0) <= 0x39) keepSparse(open, Number(value));
        open.key = value;
        return;
      }
      open.added += 1;
      if (open.added < open.count) return;
      value = rows === null ? this.#closed(container) : rows.finish();
      this.#open = open.parent;
    }
    this.#result ??= value;
    const later = this.#laterTables.pop();
    if (later) this.#openRows(null, later.rows, later.size);
    else this.#isComplete = true;
  }

  /** Once the object has the property, assigning to it no longer sets the prototype. */
  #addProtoKey(container: object): void {
    if (!this.grammar.hasProtoKey) throw this.#malformed("key __proto__");
    Object.defineProperty(container, "__proto__", { writable: true, enumerable: true, configurable: true });
  }

  #closed(container: object): object {
    return this.mode === "frozen" ? Object.freeze(container) : container;
  }

  #readScalar(token: number, body: number, end: number): unknown {
    if (token < 0x80) return token;
    if (token >= 0xe0) return token - 0x100;
    if (token < 0xc0 || token >= 0xd9) return this.#readString(body, end);
    switch (token) {
      case 0xc0:
        return null;
      case 0xc2:
        return false;
      case 0xc3:
        return true;
      case 0xc4:
      case 0xc5:
      case 0xc6:
        return this.#numbered(new Uint8Array(this.#bytes.buffer, this.#bytes.byteOffset + body, end - body).slice());
      case 0xca:
        return this.#view.getFloat32(this.#at + 1);
      case 0xcb:
        return this.#view.getFloat64(this.#at + 1);
      case 0xcc:
      case 0xcd:
      case 0xce:
        return this.#headerNumber(body);
      case 0xd0:
        return this.#view.getInt8(this.#at + 1);
      case 0xd1:
        return this.#view.getInt16(this.#at + 1);
      case 0xd2:
        return this.#view.getInt32(this.#at + 1);
      default:
        return this.#readRare(token, body, end);
    }
  }

  #readString(start: number, end: number): string {
    const open = this.#open;
    const isKey = open?.key === null && !Array.isArray(open.container);
    if (isKey && end - start <= SHORT_KEY_BYTES) return this.#readKey(start, end);
    return this.#readText(start, end);
  }

  #readKey(start: number, end: number): string {
    const bytes = this.#bytes;
    const keys = (this.#keys ??= new Array<string>(KEY_SLOTS).fill(""));
    let slot = 0;
    for (let at = start; at < end; at += 1) slot = (31 * slot + (bytes[at] as number)) & (KEY_SLOTS - 1);
    const known = keys[slot] as string;
    if (isSameAscii(known, bytes, start, end)) return known;
    const key = this.#readText(start, end);
    if (key.length === end - start) keys[slot] = key;
    return key;
  }

  #readText(start: number, end: number): string {
    const bytes = this.#bytes;
    const short = end - start <= SHORT_TEXT_BYTES ? readAscii(bytes, start, end) : null;
    if (short !== null) return short;
    try {
      return UTF8.decode(bytes.subarray(start, end));
    } catch {
      throw this.#malformed("string that is not UTF-8");
    }
  }

  /** Reads a 64-bit integer or an extension. */
  #readRare(token: number, body: number, end: number): unknown {
    const view = this.#view;
    const type = end > body ? view.getUint8(body) : null;
    const start = body + 1;
    const size = end - start;
    if (type === EXTENSION.utf16 && size % 2 === 0) return readUtf16(view, start, end);
    if (type === EXTENSION.buffer) return this.#numbered(bufferOf(this.#bytes.subarray(start, end)));
    const shared = type === EXTENSION.reference && size === 4 && this.ofState?.objects.at(view.getUint32(start));
    if (shared) return shared;
    if (token === 0xcf) return view.getBigUint64(this.#at + 1);
    if (token === 0xd3) return view.getBigInt64(this.#at + 1);
    if (type === EXTENSION.undefined && size === 1) return undefined;
    const date = new Date(type === EXTENSION.timestamp ? readTimestampMs(view, start, size) : NaN);
    if (!Number.isNaN(date.getTime())) return this.#numbered(this.mode === "frozen" ? freezeDate(date) : date);
    throw this.#malformed(`type 0x${token.toString(16)} that is not allowed`);
  }

  get #view(): DataView {
    return (this.#lazyView ??= new DataView(this.#bytes.buffer, this.#bytes.byteOffset, this.#bytes.length));
  }

  #malformed(what: string): Error {
    return new EncodingError(`not a valid MessagePack value: ${what} at byte ${this.#offset + this.#at}`);
  }
}

/**
 * For `{ 999: 0 }`, V8 makes an array of 1,500 places, so six bytes would become 12 kB. An object that has had the highest
 * index keeps such keys in a hash table instead. V8 itself does that for longer indexes, and for larger objects.
 */
function keepSparse({ container, count }: OpenContainer, index: number): void {
  const HIGHEST = 2 ** 32 - 2;
  if (!(index > 4 * count) || count >= 1024 || HIGHEST in container) return;
  Reflect.set(container, HIGHEST, null);
  Reflect.deleteProperty(container, HIGHEST);
}

function isSameAscii(text: string, bytes: Uint8Array, start: number, end: number): boolean {
  if (text.length !== end - start) return false;
  for (let at = start; at < end; at += 1) if (text.charCodeAt(at - start) !== bytes[at]) return false;
  return true;
}

/** Returns null unless the bytes are ASCII. Takes four characters at a time, because each `+=` makes a new string. */
function readAscii(bytes: Uint8Array, start: number, end: number): string | null {
  for (let at = start; at < end; at += 1) if ((bytes[at] as number) >= 0x80) return null;
  let text = "";
  let at = start;
  for (; at + 4 <= end; at += 4)
    text += String.fromCharCode(
      bytes[at] as number,
      bytes[at + 1] as number,
      bytes[at + 2] as number,
      bytes[at + 3] as number,
    );
  for (; at < end; at += 1) text += String.fromCharCode(bytes[at] as number);
  return text;
}

/** Copies the bytes into a `Buffer` with memory of its own, so that a small one does not keep a shared pool alive. */
function bufferOf(bytes: Uint8Array): Uint8Array {
  const { Buffer } = globalThis as { readonly Buffer?: { from(memory: ArrayBuffer): Uint8Array } };
  if (Buffer === undefined) throw new EncodingError("the value has a Buffer, which only Node.js has; use a Uint8Array");
  return Buffer.from(new Uint8Array(bytes).buffer);
}

/** Decodes in blocks, because `String.fromCharCode` can take only a limited number of arguments. */
function readUtf16(view: DataView, start: number, end: number): string {
  let text = "";
  for (let at = start; at < end;) {
    const block: number[] = [];
    for (; at < end && block.length < 4096; at += 2) block.push(view.getUint16(at));
    text += String.fromCharCode(...block);
  }
  return text;
}

/** Reads a MessagePack timestamp of 4, 8 or 12 bytes. Returns NaN for any other size. */
function readTimestampMs(view: DataView, at: number, size: number): number {
  const ms = (seconds: number, nanoseconds: number): number => seconds * 1000 + Math.floor(nanoseconds / 1e6);
  if (size === 4) return ms(view.getUint32(at), 0);
  if (size === 8) return ms((view.getUint32(at) & 3) * 2 ** 32 + view.getUint32(at + 4), view.getUint32(at) >>> 2);
  return size === 12 ? ms(Number(view.getBigInt64(at + 4)), view.getUint32(at)) : NaN;
}
