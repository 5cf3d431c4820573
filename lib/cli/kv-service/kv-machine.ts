import { isCount, isObject } from "../../base/fields.js";
import { checkCommandFormat, TIME_FORMAT } from "../../base/formats.js";
import { OWN_MACHINE } from "../../base/node-hook.js";
import { createHash } from "node:crypto";
import { setImmediate as yieldToEventLoop } from "node:timers/promises";
import { Subject } from "rxjs";
import { type Page, StablePage } from "../../base/comparable.js";
import type { Committed, StateMachine } from "../../base/ports.js";
import { digestOf } from "../../base/codec/digest.js";
import type { CoordinatedMachine } from "../../store/coordination/coordination-service.js";
import { CoordinationEvents } from "../../store/coordination/coordination-events.js";
import { isStamped, type Stamp } from "../../store/coordination/stamps.js";
import {
  type CoordinationCommand,
  type CoordinationResult,
  CoordinationTables,
  isCoordinationCommand,
} from "../../store/coordination/tables.js";
import { type FireCommand, isFireCommand, type Timer, TimerTable } from "../../store/coordination/timer-table.js";
import { BTree } from "../../store/table/tree.js";
import { type Change, ChangeHistory } from "./change-history.js";
import { decodeSnapshot, encodeSnapshot, encodeStore, type Stored } from "./kv-snapshot.js";

/** A write to the replicated key-value store. */
export type KvCommand =
  Put | TimedPut | { readonly type: "delete"; readonly key: string; readonly expect?: Expectation };

interface Put {
  readonly type: "put";
  readonly key: string;
  readonly value: Uint8Array;
  readonly expect?: Expectation;
}

/** A put whose key expires `ttlMs` after the stamp, unless it is written again. */
interface TimedPut extends Put, Stamp {
  readonly format: typeof TIME_FORMAT;
  readonly ttlMs: number;
}

/**
 * The precondition of a write: the key must be absent, be present, or have one of the listed revisions. A list of
 * revisions turns a put into a compare-and-set.
 */
export type Expectation = "absent" | "present" | readonly number[];

/** The result of a write. After `conflict` and `refused`, the store is unchanged. */
export type KvResult =
  /** `revision` is the log index of the write. The key has this revision until the next write. */
  | { readonly type: "stored"; readonly revision: number; readonly created: boolean; readonly expiresAt?: number }
  | { readonly type: "deleted"; readonly existed: boolean }
  /** The precondition did not hold. `revision` is the current revision of the key; null when the key is absent. */
  | { readonly type: "conflict"; readonly revision: number | null }
  /** The command is malformed. */
  | { readonly type: "refused"; readonly reason: string };

/** The result of a `FireCommand`. */
interface Fired {
  readonly type: "fired";
}

export type KvQuery =
  | { readonly type: "get"; readonly key: string }
  /**
   * Lists the keys that begin with `prefix`, in the order of UTF-16 code units. The list begins after the key `after`,
   * or with the first key if `after` is null.
   */
  | {
      readonly type: "list";
      readonly prefix: string;
      readonly after: string | null;
      readonly limit: number;
      readonly values: boolean;
    }
  /** Gets the size and the checksum of the store. Nodes that have applied the same commands give equal answers. */
  | { readonly type: "stats" };

/** The answer to a query. `index` is the log index of the last command for a key that the store had applied. */
export type KvAnswer =
  | { readonly type: "entry"; readonly index: number; readonly entry: (Stored & { readonly key: string }) | null }
  /** To get the next page, pass `next` as the `after` of another `list` query. `next` is null on the last page. */
  | {
      readonly type: "page";
      readonly index: number;
      /** `value` is null unless the query asked for values. */
      readonly entries: readonly (KvListed & { readonly value: Uint8Array | null })[];
      readonly next: string | null;
    }
  | {
      readonly type: "stats";
      readonly index: number;
      readonly keys: number;
      readonly bytes: number;
      readonly sha256: string;
    }
  | { readonly type: "refused"; readonly reason: string };

interface KvListed {
  readonly key: string;
  readonly revision: number;
  readonly bytes: number;
  readonly expiresAt?: number;
}

/**
 * The limits of the store. They must be the same on every node. Otherwise one node could apply a command that another
 * node refuses.
 */
export const KV_LIMITS = Object.freeze({
  maxKeyBytes: 1024,
  maxValueBytes: 1024 * 1024,
  /** Ten years. */
  maxTtlMs: 3650 * 86_400_000,
  maxExpectedRevisions: 16,
  maxPageEntries: 1000,
  /**
   * The maximum size of a page of `list` results. Counts the characters of the keys, plus the bytes of any returned
   * values. An entry that exceeds the limit by itself gets a page of its own.
   */
  maxPageBytes: 1024 * 1024,
});

/** The memory that the store needs for a key, beyond the bytes of key and value. Measured: 400 to 570 bytes. */
const KEY_OVERHEAD_BYTES = 512;

/** What the timer of a key with a TTL adds to that. */
const TIMER_OVERHEAD_BYTES = 384;

const NO_BYTES = new Uint8Array(0);

const COMPARED_PAGE_BYTES = 4 << 20;

/** `#stats` lets the event loop run each time it has hashed this many bytes. */
const DIGEST_SLICE_BYTES = 1024 * 1024;

/**
 * The state machine of the key-value store. Keys are strings, values are bytes. Beside the keys, it has the tables of
 * locks and schedules. They leave the index and the checksum of the keys alone, which would otherwise change with every
 * renewal of a lock. A key with a TTL has a timer of its name, and stays until an entry fires that.
 *
 * The machine checks every command, because commands may come from an older or hostile peer. A malformed command gets
 * the result `refused` on every node. The machine does not throw, because an exception would stop the node. Queries are
 * checked, too. Only a command of a newer format of rxraft stops the machine, with an `OutdatedError`.
 *
 * The store keeps the value of a `put` without copying it, which is safe because the codec gives each decoded value its
 * own memory. Do not modify the values in commands and answers.
 */
export class KvMachine implements StateMachine<KvCommand, KvResult, KvQuery, KvAnswer>, CoordinatedMachine {
  readonly [OWN_MACHINE] = true;
  readonly copiesState = true;
  readonly locksChanged = new Subject<void>();
  readonly coordinationEvents = new CoordinationEvents(() => this.coordination);
  /** Emits after a batch that had a command for a key, and when the `history` has been replaced. */
  readonly keysChanged = new Subject<void>();
  /** The quota bounds them, because they count in `footprint`. */
  readonly timers = new TimerTable({ all: Infinity, ofUser: Infinity });
  /** The greatest stamp so far; 0 until the first put with a TTL. */
  now = 0;
  /** The log index of the last command for a key. */
  index = 0;
  coordination = new CoordinationTables();
  /** `reset` and `restore` replace the object. */
  history = new ChangeHistory(0);
  #entries = new BTree<string, Stored>();
  /** The total size of all keys (in UTF-8) and values, in bytes. */
  #bytes = 0;

  constructor() {
    this.coordinationEvents.watchTimers(this.timers);
  }

  /** An estimate of the memory that the store needs, in bytes. */
  get footprint(): number {
    return this.#bytes + this.#entries.size * KEY_OVERHEAD_BYTES + this.timers.size * TIMER_OVERHEAD_BYTES;
  }

  /** The share of one key in `footprint`; 0 if the key is absent. */
  footprintAt(key: string): number {
    const stored = this.#entries.get(key);
    return stored === undefined ? 0 : footprintOf(key, stored.value, stored.expiresAt !== undefined);
  }

  /** The keys that begin with `prefix` and sort after `after`. The store must not change during the iteration. */
  *entries(prefix: string, after: string): IterableIterator<readonly [string, Stored]> {
    for (const entry of this.#entries.entries(after > prefix ? after : prefix)) {
      if (!entry[0].startsWith(prefix)) return;
      if (entry[0] > after) yield entry;
    }
  }

  apply(batch: readonly Committed<CoordinationCommand>[]): readonly CoordinationResult[];
  apply(batch: readonly Committed<FireCommand>[]): readonly Fired[];
  apply(batch: readonly Committed<KvCommand>[]): readonly KvResult[];
  apply(
    batch: readonly Committed<KvCommand | CoordinationCommand | FireCommand>[],
  ): readonly (KvResult | CoordinationResult | Fired)[] {
    for (const { index, command } of batch) checkCommandFormat(command, index);
    const indexBefore = this.index;
    const results = batch.map(({ index, command }) => {
      if (isCoordinationCommand(command)) return this.coordination.apply(command, index);
      return isFireCommand(command) ? this.#expire(index, command) : this.#execute(index, command);
    });
    this.timers.publish();
    this.coordinationEvents.noteBatch(batch);
    if (results.some(({ type }) => type === "locks")) this.locksChanged.next();
    if (this.index !== indexBefore) this.keysChanged.next();
    return results;
  }

  query(query: KvQuery): KvAnswer | Promise<KvAnswer> {
    const problem = queryProblem(query);
    if (problem !== null) return { type: "refused", reason: problem };
    switch (query.type) {
      case "get": {
        const stored = this.#entries.get(query.key);
        const entry = stored === undefined ? null : { key: query.key, ...stored };
        return { type: "entry", index: this.index, entry };
      }
      case "list":
        return this.#list(query);
      case "stats":
        return this.#stats();
    }
  }

  /**
   * The values are never changed in place, so the page needs no copy. A path is `state.<key>.value`. `next` follows from
   * the page's own keys. If it were the next key, a member that lacks that key would differ at no path of this page.
   * A page ends where a key's hash says so. So a member that lacks a key has no other key in its place.
   */
  comparable(from: unknown = ""): Page {
    const data = Object.create(null) as Record<string, Stored>; // a key may be `__proto__`
    let [count, bytes] = [0, 0];
    for (const [key, stored] of this.#entries.entries(String(from))) {
      data[key] = stored;
      count += 1;
      bytes += stored.value.length;
      const share = Math.max(1 / KV_LIMITS.maxPageEntries, stored.value.length / COMPARED_PAGE_BYTES);
      const isLast = (digestOf(key).high >>> 0) / 2 ** 32 < share;
      if (isLast || count === 8 * KV_LIMITS.maxPageEntries || bytes >= 8 * COMPARED_PAGE_BYTES)
        return new StablePage(data, `${key}\0`);
    }
    return new StablePage(data);
  }

  snapshot(): AsyncIterable<Uint8Array> {
    // Capture the state now, because more commands may be applied before the chunks are read.
    const keys = this.timers.view().map(({ name, time }) => [name, time] as const);
    const tables = { ...this.coordination.view(), ...(this.now > 0 && { expiry: { now: this.now, keys } }) };
    const chunks = encodeSnapshot(this.index, this.#entries.clone(), tables);
    return (async function* () {
      yield* chunks;
    })();
  }

  /** @throws {Error} when the chunks are not a valid snapshot; the state does not change then. */
  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    this.#load(await decodeSnapshot(chunks));
    this.locksChanged.next();
  }

  reset(): void {
    this.#load({ index: 0, entries: new BTree(), tables: undefined });
  }

  #load({ index, entries, tables }: Awaited<ReturnType<typeof decodeSnapshot>>): void {
    this.coordination = new CoordinationTables(tables);
    this.#entries = entries;
    this.index = index;
    this.#bytes = 0;
    for (const [key, stored] of entries.entries()) this.#bytes += sizeOf(key, stored);
    this.now = tables?.expiry?.now ?? 0;
    this.timers.restore((tables?.expiry?.keys ?? []).map(([key, time]) => timerOf(key, time)));
    this.coordinationEvents.noteLoaded();
    this.history = new ChangeHistory(index);
    this.keysChanged.next();
  }

  #note(key: string, outcome: Change["outcome"], rest = 0): void {
    const bytes = footprintOf(key, typeof outcome === "string" ? NO_BYTES : outcome.value);
    this.history.add({ index: this.index, rest, key, outcome, bytes });
  }

  #execute(index: number, command: KvCommand): KvResult {
    this.index = index;
    const problem = commandProblem(command);
    if (problem !== null) return { type: "refused", reason: problem };
    const current = this.#entries.get(command.key);
    if (!holds(command.expect, current)) return { type: "conflict", revision: current?.revision ?? null };
    if (current !== undefined) this.#bytes -= sizeOf(command.key, current);
    if (current?.expiresAt !== undefined) this.timers.cancel(command.key);
    if (command.type === "delete") {
      this.#entries.delete(command.key);
      if (current !== undefined) this.#note(command.key, "delete");
      return { type: "deleted", existed: current !== undefined };
    }
    const expiry = isTimed(command) ? { expiresAt: this.#setTimer(command) } : null;
    const stored = { value: command.value, revision: index, ...expiry };
    this.#entries.set(command.key, stored);
    this.#bytes += sizeOf(command.key, stored);
    this.#note(command.key, stored);
    return { type: "stored", revision: index, created: current === undefined, ...expiry };
  }

  /** Returns its time. */
  #setTimer({ key, ttlMs, clusterTime }: TimedPut): number {
    this.now = Math.max(this.now, clusterTime);
    this.timers.set(timerOf(key, this.now + ttlMs));
    return this.now + ttlMs;
  }

  #expire(index: number, { limit, clusterTime }: FireCommand): Fired {
    const keys: string[] = [];
    this.now = Math.max(this.now, clusterTime);
    this.timers.fire({ limit }, index, this.now, ({ name }) => {
      this.#bytes -= sizeOf(name, this.#entries.get(name) as Stored); // every write cancels the timer of its key
      this.#entries.delete(name);
      keys.push(name);
    });
    if (keys.length > 0) this.index = index;
    keys.forEach((key, at) => this.#note(key, "expire", keys.length - 1 - at));
    return { type: "fired" };
  }

  #list({ prefix, after, limit, values }: KvQuery & { type: "list" }): KvAnswer {
    const entries: (KvListed & { value: Uint8Array | null })[] = [];
    let bytes = 0;
    for (const [key, stored] of this.entries(prefix, after ?? "")) {
      const { value } = stored;
      bytes += key.length + (values ? value.length : 0);
      if (entries.length === limit || (entries.length > 0 && bytes > KV_LIMITS.maxPageBytes)) {
        return { type: "page", index: this.index, entries, next: entries.at(-1)?.key ?? null };
      }
      entries.push({ ...listedOf(key, stored), value: values ? value : null });
    }
    return { type: "page", index: this.index, entries, next: null };
  }

  async #stats(): Promise<KvAnswer> {
    const counts = { index: this.index, keys: this.#entries.size, bytes: this.#bytes };
    const hash = createHash("sha256");
    let hashed = 0;
    for (const chunk of encodeStore(this.index, this.#entries.clone())) {
      hash.update(chunk);
      hashed += chunk.length;
      if (hashed >= DIGEST_SLICE_BYTES) {
        hashed = 0;
        await yieldToEventLoop();
      }
    }
    return { type: "stats", ...counts, sha256: hash.digest("hex") };
  }
}

/** A key as lists and watches show it, without its value. */
export function listedOf(key: string, { revision, value, expiresAt }: Stored): KvListed {
  return { key, revision, bytes: value.length, ...(expiresAt !== undefined && { expiresAt }) };
}

/** Without the format, an earlier release has ignored the other fields. */
function isTimed(command: object): command is TimedPut {
  return "format" in command && command.format === TIME_FORMAT;
}

function timerOf(key: string, time: number): Timer {
  return { name: key, time, user: "", payload: null };
}

function holds(expect: Expectation | undefined, current: Stored | undefined): boolean {
  if (expect === undefined) return true;
  if (expect === "absent") return current === undefined;
  if (expect === "present") return current !== undefined;
  return current !== undefined && expect.includes(current.revision);
}

/** What a key with this value adds to `KvMachine.footprint`. */
export function footprintOf(key: string, value: Uint8Array, hasTtl = false): number {
  return Buffer.byteLength(key) + value.length + KEY_OVERHEAD_BYTES + (hasTtl ? TIMER_OVERHEAD_BYTES : 0);
}

function sizeOf(key: string, stored: Stored): number {
  return Buffer.byteLength(key) + stored.value.length;
}

/**
 * Returns the reason why a value is not a valid key, or null when it is valid. A key has 1 to 1024 bytes in UTF-8.
 * Control characters are refused because they would garble the output of `rxraft list`. Lone surrogates are refused
 * because UTF-8 can't represent them.
 */
export function keyProblem(key: unknown): string | null {
  if (typeof key !== "string") return "the key is not a string";
  if (key.length === 0) return "the key is empty";
  if (key.length > KV_LIMITS.maxKeyBytes || Buffer.byteLength(key) > KV_LIMITS.maxKeyBytes)
    return `the key is longer than ${KV_LIMITS.maxKeyBytes} bytes`;
  return textProblem(key, "the key");
}

/** Returns the reason why a command is malformed, or null. The result depends only on `command`, so all nodes agree. */
function commandProblem(command: unknown): string | null {
  if (!isObject(command)) return "the command is not an object";
  switch (command["type"]) {
    case "put":
      return (
        keyProblem(command["key"]) ??
        valueProblem(command["value"]) ??
        expectationProblem(command["expect"]) ??
        ttlProblem(command)
      );
    case "delete":
      return keyProblem(command["key"]) ?? expectationProblem(command["expect"]);
    default:
      return "the command is of an unknown type";
  }
}

/** Returns the reason why a query is malformed, or null. */
function queryProblem(query: unknown): string | null {
  if (!isObject(query)) return "the query is not an object";
  switch (query["type"]) {
    case "get":
      return keyProblem(query["key"]);
    case "list":
      return listProblem(query);
    case "stats":
      return null;
    default:
      return "the query is of an unknown type";
  }
}

function valueProblem(value: unknown): string | null {
  if (!(value instanceof Uint8Array)) return "the value is not bytes";
  return value.length > KV_LIMITS.maxValueBytes ? `the value is larger than ${KV_LIMITS.maxValueBytes} bytes` : null;
}

function ttlProblem(command: object): string | null {
  if (!isTimed(command)) return null;
  const { ttlMs } = command;
  if (!isCount(ttlMs) || ttlMs < 1 || ttlMs > KV_LIMITS.maxTtlMs)
    return `the TTL is not within 1–${KV_LIMITS.maxTtlMs} ms`;
  return isStamped(command) ? null : "the put has a TTL, but no stamp of the time";
}

function expectationProblem(expect: unknown): string | null {
  if (expect === undefined || expect === "absent" || expect === "present") return null;
  if (!Array.isArray(expect)) return "the expectation is neither absent, present nor a list of revisions";
  if (expect.length === 0 || expect.length > KV_LIMITS.maxExpectedRevisions)
    return `an expectation has ${expect.length} revisions; allowed: 1–${KV_LIMITS.maxExpectedRevisions}`;
  return expect.every((each) => isCount(each) && each > 0) ? null : "an expected revision is not a positive integer";
}

function listProblem(query: Readonly<Record<string, unknown>>): string | null {
  const { prefix, after, limit, values } = query as Partial<Record<"prefix" | "after" | "limit" | "values", unknown>>;
  if (after !== null && keyProblem(after) !== null) return "after is neither null nor a key";
  if (typeof limit !== "number" || !Number.isInteger(limit) || limit < 1 || limit > KV_LIMITS.maxPageEntries)
    return `the limit is not within 1–${KV_LIMITS.maxPageEntries}`;
  if (typeof values !== "boolean") return "values is neither true nor false";
  return prefixProblem(prefix);
}

export function prefixProblem(prefix: unknown): string | null {
  if (typeof prefix !== "string" || prefix.length > KV_LIMITS.maxKeyBytes)
    return `the prefix is not a string of at most ${KV_LIMITS.maxKeyBytes} characters`;
  return textProblem(prefix, "the prefix");
}

function textProblem(text: string, name: string): string | null {
  if (/\p{Cc}/u.test(text)) return `${name} has control characters`;
  return /\p{Surrogate}/u.test(text) ? `${name} is not well-formed Unicode` : null;
}
