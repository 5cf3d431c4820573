import { CommandTooLargeError } from "../errors.js";
import { type Codec, encodeToBytes } from "../ports.js";
import { Decoder } from "./decoder.js";
import { Encoder } from "./encoder.js";
import { type Grammar, isSet, type kindOf, kindOfCopied, MAX_DEPTH, STRICT } from "./plain-data.js";
import { CellsOfTable, type Rows, type RowsBuilder } from "./rows.js";
import { ReadObjects, WrittenObjects } from "./sharing.js";

/** The most values and keys that a command may have. */
const MAX_COMMAND_VALUES = 1_000_000;

/** A view may wrap the deepest state, and may use any text of the state as a key. */
const OF_VIEWS: Grammar = { maxDepth: 2 * MAX_DEPTH, hasProtoKey: true };

/** `encodeInSlices` starts a new slice once the current one reaches this size. */
const SLICE_BYTES = 32 << 10;

/**
 * The default codec of commands and results: MessagePack. The same bytes give the same value on every node.
 *
 * It preserves null, `undefined`, booleans, all numbers, all strings, 64-bit `bigint`, `Date`, `Uint8Array`, arrays and
 * plain objects. Only the enumerable string keys of an object are encoded, as in JSON. An object without a
 * prototype arrives as a plain object. A `Buffer` arrives as a `Uint8Array`, except in the commands of a cluster that has
 * format 8.
 *
 * `encode` throws an `EncodingError` for any other value, such as a `Map`, a function or an instance of your own class.
 * It also throws for a `__proto__` key, more than 64 levels of nesting, or more than a million values and keys.
 *
 * Decoding untrusted bytes is safe. `decode` returns a value or throws an `Error`, and uses memory in proportion to the
 * number of bytes. The value shares no memory with the bytes.
 *
 * Small results of `encode` share an 8 KiB `ArrayBuffer`, which stays in memory as long as any of them is in use. If
 * you encode many values but keep only a few results, copy those results.
 *
 * @example
 * const codec = msgpackCodec<{ add: number }>();
 * codec.decode(codec.encode({ add: 1 })); // { add: 1 }
 */
export function msgpackCodec<T>(): Codec<T> {
  return codecOf(kindOfCopied, MAX_COMMAND_VALUES, STRICT);
}

/**
 * The codec of a node without a `commandCodec`. Unlike `msgpackCodec`, it takes an instance of the application's own
 * class as its fields, and a `Set` as an array. That is safe for a command, because every node applies the decoded copy, even the proposer.
 * It refuses an instance with a getter or `toJSON`, because its public fields may not be its whole content.
 */
export function defaultCommandCodec<T>(adviceOnParts?: string): Codec<T> {
  return commandCodecOf((value) => hasOnlyFields(value) && !hasGetterOrToJson(value as object), adviceOnParts);
}

/** Like `defaultCommandCodec`, but takes those instances too. For applying entries, which must keep their outcome. */
export function lenientCommandCodec<T>(): Codec<T> {
  return commandCodecOf(hasOnlyFields);
}

function commandCodecOf<T>(takesFields: (value: unknown) => boolean, advice?: string): Codec<T> {
  const kindOfValue: typeof kindOf = (value) =>
    kindOfCopied(value) ?? (takesFields(value) ? "object" : isSet(value) ? "array" : null);
  return codecOf(kindOfValue, MAX_COMMAND_VALUES, STRICT, advice);
}

/** Like `msgpackCodec`, for what a member shows to its clients. The caller limits the bytes; nothing limits the values. */
export function viewCodec<T>(): Codec<T> {
  return codecOf(kindOfCopied, Infinity, OF_VIEWS);
}

/** False for a `Map`, an `Error` and the like, and for an instance whose content is all private. */
function hasOnlyFields(value: unknown): boolean {
  return Object.prototype.toString.call(value) === "[object Object]" && Object.keys(value as object).length > 0;
}

/** Searches the object and its classes. `Object.prototype`, of any realm, ends the search. */
function hasGetterOrToJson(object: object | null): boolean {
  if (object === null || Object.hasOwn(object, "isPrototypeOf")) return false;
  for (const key of Object.getOwnPropertyNames(object))
    if (key === "toJSON" || Object.getOwnPropertyDescriptor(object, key)?.get !== undefined) return true;
  return hasGetterOrToJson(Object.getPrototypeOf(object) as object | null);
}

function codecOf<T>(kindOfValue: typeof kindOf, maxValues: number, grammar: Grammar, advice?: string): Codec<T> {
  const decoder = new Decoder(maxValues, "copies", undefined, grammar);
  let idle: Encoder | null = null;
  const encode = boundedEncode((value: T, headBytes, maxBytes, keepsBuffers) => {
    // A getter in `value` may call `encode` again. That nested call must not reuse the busy encoder.
    const encoder = idle ?? new Encoder(maxValues, kindOfValue, grammar, advice);
    idle = null;
    const bytes = encoder.encode(value, headBytes, maxBytes, keepsBuffers);
    idle = encoder;
    return bytes;
  });
  return ownCodec({ encode, decode: (bytes: Uint8Array) => decoder.decode(bytes) as T });
}

const DECODE = Symbol("decode");

/** Marks a codec of rxraft. The mark ties its two functions together, so replacing either removes it. */
export function ownCodec<T>(codec: { encode: Codec<T>["encode"]; decode: Codec<T>["decode"] }): Codec<T> {
  Object.assign(codec.encode, { [DECODE]: codec.decode });
  return codec;
}

/** False for a codec of the application, which may know only the commands that the application sends. */
export function isOwnCodec(codec: { readonly encode: object; readonly decode: object }): boolean {
  return DECODE in codec.encode && codec.encode[DECODE] === codec.decode;
}

/** Encodes a value after `headBytes` free bytes. May throw a `CommandTooLargeError` once the result exceeds `maxBytes`. */
type BoundedEncode<T> = (value: T, headBytes: number, maxBytes: number, keepsBuffers: boolean) => Uint8Array;

const BOUNDED = Symbol.for("rxraft.boundedEncode");

/**
 * Makes the `encode` of a codec that `encodeCommand` can stop early. The ability belongs to the function and not to the
 * codec, so that `{ ...codec, encode }` does not inherit it.
 */
export function boundedEncode<T>(encode: BoundedEncode<T>): Codec<T>["encode"] {
  return Object.assign((value: T) => encode(value, 0, Infinity, false), { [BOUNDED]: encode });
}

/**
 * Encodes a command with any codec. The codecs of rxraft give up on a command that is too long before it is encoded
 * whole.
 * @param headBytes leaves this many bytes at the beginning of the result, for the caller to fill.
 * @param keepsBuffers makes a codec of rxraft decode a `Buffer` as one. Only members of `LOGGED_BUFFER_FORMAT` can.
 * @throws {CommandTooLargeError} if the result would be longer than `maxBytes`.
 */
export function encodeCommand<T>(
  codec: Codec<T>,
  command: T,
  maxBytes: number,
  headBytes = 0,
  keepsBuffers = false,
): Uint8Array {
  const bounded = (codec as { readonly encode: { readonly [BOUNDED]?: BoundedEncode<T> } }).encode[BOUNDED];
  const bytes = bounded?.(command, headBytes, maxBytes, keepsBuffers) ?? encodeAndCopy(codec, command, headBytes);
  if (bytes.length > maxBytes) throw new CommandTooLargeError(bytes.length, maxBytes);
  return bytes;
}

/** Returns a codec of rxraft whose `encode` keeps each `Buffer` while `isAllowed` says so. See `encodeCommand`. */
export function keepingBuffers<T>(codec: Codec<T>, isAllowed = (): boolean => true): Codec<T> {
  const encode = (value: T): Uint8Array => encodeCommand(codec, value, Infinity, 0, isAllowed());
  return { encode, decode: (bytes) => codec.decode(bytes) };
}

/**
 * A command waits for the rest of its batch. If a codec reused its buffer meanwhile, the log would get other bytes than
 * the proposer has decoded, and the replicas would differ without any error.
 */
function encodeAndCopy<T>(codec: Codec<T>, command: T, headBytes: number): Uint8Array {
  const body = encodeToBytes(codec, command);
  // A `Buffer` stays one, but its own `slice` would not copy.
  if (headBytes === 0) return Uint8Array.prototype.slice.call(body);
  const bytes = new Uint8Array(headBytes + body.length);
  bytes.set(body, headBytes);
  return bytes;
}

/**
 * Like `msgpackCodec().encode`, but yields the bytes in slices and does not limit the size of `value`. Slices are
 * encoded on demand, so `value` must not change until the iteration ends. A single string or `Uint8Array` is never
 * split.
 */
export function encodeInSlices(value: unknown): Iterable<Uint8Array> {
  return new Encoder(Infinity).slices(value, SLICE_BYTES);
}

/**
 * Like `encodeInSlices`, but takes tables, and keeps each `Buffer`.
 * @param keepsSharing see sharing.ts. Only members of `STRICT_FORMAT` can decode the result.
 */
export function encodeState(state: unknown, keepsSharing: boolean): Iterable<Uint8Array> {
  const ofState = {
    cellsOf: (table: Rows) => new CellsOfTable(table),
    objects: keepsSharing ? new WrittenObjects() : undefined,
  };
  return new Encoder(Infinity).slices(state, SLICE_BYTES, ofState);
}

/** Like `viewCodec().decode`, but deeply freezes the value. */
export function frozenDecoder(): (bytes: Uint8Array) => unknown {
  const decoder = new Decoder(Infinity, "frozen", undefined, OF_VIEWS);
  return (bytes) => decoder.decode(bytes);
}

/** Decodes one value from a stream, chunk by chunk, and deeply freezes the value. A chunk may end at any byte. */
export async function decodeFrozen(chunks: AsyncIterable<Uint8Array>, newTable?: () => RowsBuilder): Promise<unknown> {
  const decoder = stateDecoder(newTable);
  for await (const chunk of chunks) decoder.push(chunk);
  return decoder.end();
}

/** Like `decodeFrozen`, for bytes that are at hand. */
export function decodeFrozenAtOnce(bytes: Uint8Array, newTable?: () => RowsBuilder): unknown {
  return stateDecoder(newTable).decode(bytes);
}

function stateDecoder(newTable: (() => RowsBuilder) | undefined): Decoder {
  return new Decoder(Infinity, "frozen", newTable && { newTable, objects: new ReadObjects() });
}
