import { type Pattern, patternsBelow } from "./path.js";
import { kindOfCopied, MAX_DEPTH, notPlainData, problemOf, TOO_DEEP } from "./plain-data.js";
import { type Hash, type Key, nameOf, Rows } from "./rows.js";

/** Remembers the digests of large arrays and objects that never change, so that a new state costs only what is new. */
export type DigestCache = WeakMap<object, readonly [high: number, low: number]>;

/** The work of one value, counted in characters of a text. */
const VALUE_WORK = 16;
/** A smaller container is walked again, because an entry of the cache costs about 100 bytes. */
const MIN_CACHED_WORK = 4_096;

const TAG = {
  text: 1,
  number: 2,
  constant: 3,
  date: 4,
  bytes: 5,
  object: 6,
  array: 7,
  key: 8,
  end: 9,
  table: 10,
} as const;
/** Holds a number only while its bits are read. */
const NUMBER = /* @__PURE__ */ new DataView(/* @__PURE__ */ new ArrayBuffer(8));

/** An array or object whose children are being hashed. */
interface OpenContainer {
  readonly container: Readonly<Record<string | number, unknown>>;
  /** Null for an array. */
  readonly keys: readonly string[] | null;
  /** Null unless it is a table. Each row is hashed as an array of its key and itself. */
  readonly rows: Iterator<readonly [Key, unknown]> | null;
  readonly count: number;
  readonly ignored: readonly Pattern[];
  readonly workBefore: number;
  readonly mutablesBefore: number;
  done: number;
  high: number;
  low: number;
}

/**
 * A 64-bit hash of plain data, computed in steps. It leaves out what a snapshot may change or what JSON would: the order
 * of keys, the identity of objects, `undefined` fields, the sign of 0, and `Buffer` against `Uint8Array`. It finds
 * mistakes, and is no defence against forgery. Nodes of different releases compare it, so it must never change.
 */
export class Digest {
  /** The two halves of the latest complete value's hash. */
  high = 0;
  low = 0;
  /** The work so far. */
  work = 0;
  /** How many dates and bytes were met. They can't be frozen, so nothing that contains them is cached. */
  #mutables = 0;
  readonly #stack: OpenContainer[] = [];

  /** @param cache only for values that never change. */
  constructor(private readonly cache?: DigestCache) {}

  /** 16 hexadecimal digits. */
  get text(): string {
    return [this.high, this.low].map((half) => (half >>> 0).toString(16).padStart(8, "0")).join("");
  }

  /** @throws {EncodingError} here or in `step`, if the value is not plain data. */
  begin(value: unknown, ignored: readonly Pattern[] = []): this {
    this.#enter(value, ignored);
    return this;
  }

  /** Goes on until the hash is complete, or `work` has reached the limit. Returns true if it is complete. */
  step(workLimit: number): boolean {
    const stack = this.#stack;
    while (stack.length > 0 && this.work < workLimit) {
      const open = stack[stack.length - 1] as OpenContainer;
      if (open.done === open.count) this.#close(open);
      else if (open.rows === null) this.#takeChild(open);
      else this.#takeRow(open, open.rows.next().value as [Key, unknown]);
    }
    return stack.length === 0;
  }

  #takeChild(open: OpenContainer): void {
    const key = open.keys === null ? open.done : (open.keys[open.done] as string);
    const ignored = patternsBelow(open.ignored, key);
    const child = ignored === null ? undefined : open.container[key];
    open.done += 1;
    this.work += VALUE_WORK;
    if (child === undefined && open.keys !== null) return;
    if (this.#enter(child, ignored ?? open.ignored)) this.#addTo(open);
  }

  #takeRow(open: OpenContainer, entry: readonly [Key, unknown]): void {
    const ignored = patternsBelow(open.ignored, nameOf(entry[0]))?.map((pattern) => ["1", ...pattern]);
    open.done += 1;
    this.work += VALUE_WORK;
    if (ignored !== undefined && this.#enter(entry, ignored)) this.#addTo(open);
  }

  /** Returns true if the value is hashed, and false if it is a container that has been opened. */
  #enter(value: unknown, ignored: readonly Pattern[]): boolean {
    if (typeof value === "string") this.#hashText(value, TAG.text);
    else if (typeof value === "number") this.#hashNumber(value, TAG.number);
    else {
      if (value instanceof Rows) return this.#enterTable(value, ignored);
      const kind = kindOfCopied(value);
      if (kind === null) throw this.#refusal(problemOf(value));
      if (kind === "array" || kind === "object") return this.#open(value as object, ignored);
      if (kind === "primitive") this.#hashText(String(value), TAG.constant);
      else if (kind === "date") this.#hashNumber(Number(value), TAG.date);
      else this.#hashBytes(value as Uint8Array);
      if (kind !== "primitive") this.#mutables += 1;
    }
    return true;
  }

  /** Only ignored paths make it walk the rows. */
  #enterTable(table: Rows, ignored: readonly Pattern[]): boolean {
    if (ignored.length > 0) return this.#open(table, ignored);
    this.#finish(table.sum.high ^ TAG.table, table.sum.low, 0);
    return true;
  }

  #open(container: object, ignored: readonly Pattern[]): boolean {
    const known = ignored.length === 0 ? this.cache?.get(container) : undefined;
    if (known !== undefined) {
      [this.high, this.low] = known;
      return true;
    }
    if (this.#stack.length > 2 * MAX_DEPTH) throw this.#refusal(TOO_DEEP); // a row counts its depth anew
    const table = container instanceof Rows ? container : null;
    const keys = Array.isArray(container) || table !== null ? null : Object.keys(container);
    this.#stack.push({
      container: container as OpenContainer["container"],
      keys,
      rows: table?.[Symbol.iterator]() ?? null,
      count: table?.size ?? (keys ?? (container as unknown[])).length,
      ignored,
      workBefore: this.work,
      mutablesBefore: this.#mutables,
      done: 0,
      high: keys === null ? TAG.array : TAG.object,
      low: 0,
    });
    return false;
  }

  #close(open: OpenContainer): void {
    const stack = this.#stack;
    stack.pop();
    this.high = mix(open.high);
    this.low = mix(open.low ^ TAG.end);
    const isCacheable = open.ignored.length === 0 && open.mutablesBefore === this.#mutables;
    if (isCacheable && this.work - open.workBefore >= MIN_CACHED_WORK)
      this.cache?.set(open.container, [this.high, this.low]);
    if (stack.length > 0) this.#addTo(stack[stack.length - 1] as OpenContainer);
  }

  /** Adds the hash of the latest child. The fields of an object are summed up, because a sum has no order. */
  #addTo(open: OpenContainer): void {
    const { high, low } = this;
    if (open.keys === null) {
      open.high = mix((Math.imul(open.high, 31) + high) | 0);
      open.low = mix(Math.imul(open.low, 33) ^ low);
      return;
    }
    this.#hashText(open.keys[open.done - 1] as string, TAG.key);
    open.high = (open.high + mix(high ^ this.high)) | 0;
    open.low = (open.low + mix((low + this.low) | 0)) | 0;
  }

  #hashText(text: string, tag: number): void {
    let high = tag ^ (text.length << 4);
    let low = ~tag;
    for (let at = 0; at < text.length; at += 1) {
      const code = text.charCodeAt(at);
      high = stirHigh(high, code);
      low = stirLow(low, code);
    }
    this.#finish(high, low, text.length);
  }

  #hashBytes(bytes: Uint8Array): void {
    const { length } = bytes;
    let high = TAG.bytes ^ (length << 4);
    let low = ~TAG.bytes;
    for (let at = 0; at < length; at += 2) {
      const pair = (bytes[at] as number) | (at + 1 < length ? (bytes[at + 1] as number) << 8 : 0);
      high = stirHigh(high, pair);
      low = stirLow(low, pair);
    }
    this.#finish(high, low, length >>> 1);
  }

  #hashNumber(number: number, tag: number): void {
    if (Number.isNaN(number)) return this.#hashText("NaN", TAG.constant); // NaN has many bit patterns
    NUMBER.setFloat64(0, number + 0); // -0 + 0 is 0
    const [first, second] = [NUMBER.getInt32(0), NUMBER.getInt32(4)];
    this.#finish(second ^ mix((first + tag) | 0), (first + mix(second ^ ~tag)) | 0, 0);
  }

  #finish(high: number, low: number, work: number): void {
    this.high = mix(high);
    this.low = mix(low);
    this.work += work;
  }

  #refusal(problem: string): Error {
    return notPlainData(["state", ...this.#stack.map(({ keys, done }) => keys?.[done - 1] ?? done - 1)], problem);
  }
}

/** The whole hash in one step. */
export function digestOf(value: unknown, ignored: readonly Pattern[] = [], cache?: DigestCache): Digest {
  const digest = new Digest(cache).begin(value, ignored);
  digest.step(Infinity);
  return digest;
}

/** What a row adds to the `sum` of its table. */
export function digestOfRow(key: Key, row: unknown): Hash {
  return digestOf([key, row]);
}

export function stirHigh(hash: number, code: number): number {
  const product = Math.imul(hash ^ code, 0x9e3779b1);
  return product ^ (product >>> 15);
}

export function stirLow(hash: number, code: number): number {
  const product = Math.imul((hash + code) | 0, 0x5bd1e995);
  return product ^ (product >>> 13);
}

/** The finalizer of MurmurHash3: each bit of the input changes about half of the bits. */
function mix(hash: number): number {
  const first = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  const second = Math.imul(first ^ (first >>> 13), 0xc2b2ae35);
  return second ^ (second >>> 16);
}
