import { isUtf8 } from "node:buffer";
import { Packr, RESERVE_START_SPACE } from "msgpackr";
import type { Codec } from "./ports.js";

/** The limits of commands and results. */
const COMMAND_RULES: MsgpackRules = { maxDepth: 64, maxValues: 1_000_000, allowRich: true };

/**
 * The default codec of commands and results: MessagePack.
 *
 * It preserves null, booleans, numbers, strings, arrays, plain objects, `undefined`, `Date`, 64-bit `bigint` and
 * `Uint8Array`. Values of other types change. For example, a `Map` with string keys becomes an object, a `Set` becomes
 * an array, an instance of your own class becomes a plain object with its fields, and another typed array becomes a
 * `Uint8Array` of its bytes. The number −0 becomes 0. Arrays and objects may be nested up to 64 levels deep, with up to
 * a million values in total, including the keys of objects.
 *
 * Decoding untrusted bytes is safe. `decode` checks all bytes before it builds a value. It returns a value or throws an
 * `Error`, uses memory in proportion to the number of bytes, and never creates a `__proto__` key. `encode` enforces the
 * same limits, so every node can decode the bytes that `encode` returns.
 *
 * Several encoded values may share one `ArrayBuffer`, like small `Buffer`s do (`Buffer.poolSize`). Each value keeps the
 * whole `ArrayBuffer` in memory, so copy the bytes if you keep a few values and discard the rest. A decoded value
 * shares no memory with the bytes.
 *
 * @example
 * const codec = msgpackCodec<{ add: number }>();
 * codec.decode(codec.encode({ add: 1 })); // { add: 1 }
 */
export function msgpackCodec<T>(): Codec<T> {
  const packr = new Packr({ useRecords: false, variableMapSize: true, copyBuffers: true });
  return {
    encode(value: T): Uint8Array {
      const packed = packr.pack(value);
      checkMsgpack(packed, COMMAND_RULES);
      return pooled(packed); // a view would keep the packer's whole buffer in memory
    },
    decode(bytes: Uint8Array): T {
      const hasByteOrderMark = checkMsgpack(bytes, COMMAND_RULES);
      return (hasByteOrderMark ? unpackExactly(bytes, packr) : packr.unpack(plainView(bytes))) as T;
    },
  };
}

/**
 * Unpacks checked bytes in which a string begins with U+FEFF, the byte order mark. msgpackr keeps this character if its
 * optional native module is installed, and may drop it otherwise. The states of two nodes could then differ, so this
 * function decodes the strings itself.
 */
function unpackExactly(bytes: Uint8Array, packr: Packr): unknown {
  const utf8 = new TextDecoder("utf-8", { ignoreBOM: true });
  let at = 0;
  const next = (): unknown => {
    const start = at;
    const token = bytes[at] as number; // the bytes were checked
    if (isText(token)) {
      at = textEnd(bytes, at, token);
      return utf8.decode(bytes.subarray(start + textHeader(token), at));
    }
    if (!isContainer(token)) {
      at += token < 0x80 || token >= 0xe0 ? 1 : scalarBytes(bytes, at, token, true);
      return packr.unpack(plainView(bytes.subarray(start, at)));
    }
    const items = { length: itemCount(bytes, at, token) };
    at += containerHeader(token);
    return isMapToken(token) ? Object.fromEntries(Array.from(items, () => [next(), next()])) : Array.from(items, next);
  };
  return next();
}

/**
 * Packs and unpacks the messages between nodes. These messages contain only arrays, numbers, strings, bytes, booleans
 * and null.
 */
export interface WirePacker {
  /**
   * The result may be part of a larger buffer. The packer does not change the result later.
   * @param reserveBytes leaves this many bytes free at the beginning of the result, for the caller to fill. At most
   * 255.
   */
  pack(value: unknown, reserveBytes?: number): Uint8Array;
  /**
   * `Uint8Array`s in the result are views of `bytes`.
   * @throws {Error} if the bytes are not exactly one value within `rules`.
   */
  unpack(bytes: Uint8Array, rules: MsgpackRules): unknown;
}

export function wirePacker(): WirePacker {
  const packr = new Packr({ useRecords: false, variableMapSize: true });
  return {
    pack: (value, reserveBytes = 0) => packr.pack(value, reserveBytes === 0 ? 0 : RESERVE_START_SPACE | reserveBytes),
    unpack(bytes, rules) {
      checkMsgpack(bytes, rules);
      return packr.unpack(bytes.constructor === Uint8Array ? bytes : plainView(bytes)) as unknown;
    },
  };
}

/**
 * Copies the bytes. Small copies share the buffers of Node's pool, because a separate buffer for each value would make
 * copying eight times slower.
 */
function pooled(bytes: Uint8Array): Uint8Array {
  const copy = Buffer.allocUnsafe(bytes.length);
  copy.set(bytes);
  return plainView(copy);
}

/**
 * Returns a plain `Uint8Array` that shares the memory of `bytes`. msgpackr needs such a view for two reasons. Given a
 * `Buffer`, it would decode binary values as `Buffer`s. It also sets a property on its input, and the caller's array
 * must stay unchanged.
 */
function plainView(bytes: Uint8Array): Uint8Array {
  return new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

/** The limits that `checkMsgpack` enforces before bytes are unpacked. */
export interface MsgpackRules {
  /** How many levels of arrays and maps a value may have: `1` has none, `[1]` has one, `[[1]]` has two. */
  readonly maxDepth: number;
  /** The maximum number of values, including map keys. It limits the memory that unpacking uses. */
  readonly maxValues: number;
  /** True if maps, `undefined`, dates and 64-bit integers are allowed too. */
  readonly allowRich: boolean;
}

/**
 * Checks that `bytes` are exactly one MessagePack value within the rules. Builds no value and does not recurse. Bytes
 * that pass can be unpacked with limited stack and memory. They contain no extension types except dates and
 * `undefined`, and no `__proto__` key.
 * @returns true if a string begins with U+FEFF.
 * @throws {Error} that names the problem and its position.
 */
function checkMsgpack(bytes: Uint8Array, rules: MsgpackRules): boolean {
  const end = bytes.length;
  const outer: number[] = []; // how many values each enclosing container still needs; negative for a map
  let missing = 1; // how many values the innermost container still needs; negative for a map
  let values = 0;
  let hasByteOrderMark = false;
  let at = 0;
  for (;;) {
    while (missing === 0) {
      const enclosing = outer.pop();
      if (enclosing === undefined) {
        if (at !== end) throw malformed("trailing bytes", at);
        return hasByteOrderMark;
      }
      missing = enclosing;
    }
    if (at >= end) throw malformed("truncated", at);
    const isKey = missing < 0 && (missing & 1) === 0;
    missing += missing < 0 ? 1 : -1;
    values += 1;
    if (values > rules.maxValues) throw malformed(`more than ${rules.maxValues} values`, at);

    const token = bytes[at] as number; // at < end
    if (isKey) {
      if (!isText(token)) throw malformed("map key that is no string", at);
      const start = at + textHeader(token);
      at = textEnd(bytes, at, token);
      hasByteOrderMark ||= isByteOrderMark(bytes, start);
      if (at - start === 9 && isProto(bytes, start)) throw malformed("key __proto__", start);
      continue;
    }
    if (token < 0x80 || token >= 0xe0) {
      at += 1;
    } else if (isText(token)) {
      hasByteOrderMark ||= isByteOrderMark(bytes, at + textHeader(token));
      at = textEnd(bytes, at, token);
    } else if (isContainer(token)) {
      const isMap = isMapToken(token);
      if (isMap && !rules.allowRich) throw malformed("map", at);
      if (outer.length >= rules.maxDepth) throw malformed(`nested deeper than ${rules.maxDepth}`, at);
      const count = itemCount(bytes, at, token);
      at += containerHeader(token);
      if (count * (isMap ? 2 : 1) > end - at) throw malformed("truncated", at);
      outer.push(missing);
      missing = isMap ? -2 * count : count;
    } else {
      at += scalarBytes(bytes, at, token, rules.allowRich);
    }
    if (at > end) throw malformed("truncated", end);
  }
}

function isText(token: number): boolean {
  return (token >= 0xa0 && token < 0xc0) || (token >= 0xd9 && token <= 0xdb);
}

function isContainer(token: number): boolean {
  return (token >= 0x80 && token < 0xa0) || (token >= 0xdc && token <= 0xdf);
}

/** True if a container is a map, false if it is an array. */
function isMapToken(token: number): boolean {
  return token < 0x90 || token >= 0xde;
}

function containerHeader(token: number): number {
  return token < 0xa0 ? 1 : (token & 1) === 0 ? 3 : 5;
}

function itemCount(bytes: Uint8Array, at: number, token: number): number {
  return token < 0xa0 ? token & 0x0f : length(bytes, at + 1, containerHeader(token) - 1);
}

function isByteOrderMark(bytes: Uint8Array, at: number): boolean {
  return bytes[at] === 0xef && bytes[at + 1] === 0xbb && bytes[at + 2] === 0xbf;
}

function textHeader(token: number): number {
  return token < 0xc0 ? 1 : token === 0xd9 ? 2 : token === 0xda ? 3 : 5;
}

/**
 * Returns the position after a string. Accepts only valid UTF-8. Otherwise two nodes could replace invalid bytes
 * differently, and their states would differ.
 */
function textEnd(bytes: Uint8Array, at: number, token: number): number {
  const header = textHeader(token);
  const start = at + header;
  const end = start + (header === 1 ? token & 0x1f : length(bytes, at + 1, header - 1));
  if (end > bytes.length) throw malformed("truncated", bytes.length);
  if (end - start <= 32) {
    let index = start;
    while (index < end && (bytes[index] as number) < 0x80) index += 1; // short ASCII strings need no call of isUtf8
    if (index === end) return end;
  }
  if (!isUtf8(bytes.subarray(start, end))) throw malformed("string that is not UTF-8", start);
  return end;
}

/** The size of a value that is neither a string nor a container. */
function scalarBytes(bytes: Uint8Array, at: number, token: number, allowRich: boolean): number {
  switch (token) {
    case 0xc0: // null, false, true
    case 0xc2:
    case 0xc3:
      return 1;
    case 0xc4: // bytes
      return 2 + length(bytes, at + 1, 1);
    case 0xc5:
      return 3 + length(bytes, at + 1, 2);
    case 0xc6:
      return 5 + length(bytes, at + 1, 4);
    case 0xcc: // numbers
    case 0xd0:
      return 2;
    case 0xcd:
    case 0xd1:
      return 3;
    case 0xca:
    case 0xce:
    case 0xd2:
      return 5;
    case 0xcb:
      return 9;
    case 0xcf:
    case 0xd3:
      if (allowRich) return 9;
      break;
    case 0xd4: // the extension that stands for undefined
      if (allowRich && bytes[at + 1] === 0 && bytes[at + 2] === 0) return 3;
      break;
    case 0xd6: // dates of 4, 8 and 12 bytes
      if (allowRich && bytes[at + 1] === 0xff) return 6;
      break;
    case 0xd7:
      if (allowRich && bytes[at + 1] === 0xff) return 10;
      break;
    case 0xc7:
      if (allowRich && bytes[at + 1] === 12 && bytes[at + 2] === 0xff) return 15;
      break;
  }
  throw malformed(`type 0x${token.toString(16)} that is not allowed`, at);
}

function length(bytes: Uint8Array, at: number, width: number): number {
  if (at + width > bytes.length) throw malformed("truncated", bytes.length);
  let value = 0;
  for (let index = at; index < at + width; index += 1) value = value * 256 + (bytes[index] as number); // in bounds, checked above
  return value;
}

function isProto(bytes: Uint8Array, start: number): boolean {
  const name = "__proto__";
  for (let index = 0; index < name.length; index += 1)
    if (bytes[start + index] !== name.charCodeAt(index)) return false;
  return true;
}

function malformed(what: string, at: number): Error {
  return new Error(`not a valid MessagePack value: ${what} at byte ${at}`);
}
