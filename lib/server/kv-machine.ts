import { OWN_MACHINE } from "../base/companion.js";
import { createHash } from "node:crypto";
import { setImmediate as yieldToEventLoop } from "node:timers/promises";
import { Subject } from "rxjs";
import { type Page, StablePage } from "../base/comparable.js";
import { checkCommandFormat } from "../base/formats.js";
import type { Committed, StateMachine } from "../base/ports.js";
import { digestOf } from "../codec/digest.js";
import type { CoordinatedMachine } from "../coordination/desk.js";
import { Journal } from "../coordination/journal.js";
import {
  type CoordinationCommand,
  type CoordinationResult,
  CoordinationTables,
  isCoordinationCommand,
} from "../coordination/tables.js";
import { decodeSnapshot, encodeSnapshot, encodeStore, type Stored } from "./kv-snapshot.js";
import { SortedMap } from "./sorted-map.js";

/** A write to the replicated key-value store. */
export type KvCommand =
  | { readonly type: "put"; readonly key: string; readonly value: Uint8Array; readonly expect?: Expectation }
  | { readonly type: "delete"; readonly key: string; readonly expect?: Expectation };

/**
 * The precondition of a write: the key must be absent, be present, or have one of the listed revisions. A list of
 * revisions turns a put into a compare-and-set.
 */
export type Expectation = "absent" | "present" | readonly number[];

/** The result of a write. After `conflict` and `refused`, the store is unchanged. */
export type KvResult =
  /** `revision` is the log index of the write. The key has this revision until the next write. */
  | { readonly type: "stored"; readonly revision: number; readonly created: boolean }
  | { readonly type: "deleted"; readonly existed: boolean }
  /** The precondition did not hold. `revision` is the current revision of the key; null when the key is absent. */
  | { readonly type: "conflict"; readonly revision: number | null }
  /** The command is malformed. */
  | { readonly type: "refused"; readonly reason: string };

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
      readonly entries: readonly KvListed[];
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
  /** Null unless the query asked for values. */
  readonly value: Uint8Array | null;
}

/**
 * The limits of the store. They must be the same on every node. Otherwise one node could apply a command that another
 * node refuses.
 */
export const KV_LIMITS = Object.freeze({
  maxKeyBytes: 1024,
  maxValueBytes: 1024 * 1024,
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

const COMPARED_PAGE_BYTES = 4 << 20;

/** `#stats` lets the event loop run each time it has hashed this many bytes. */
const DIGEST_SLICE_BYTES = 1024 * 1024;

/**
 * The state machine of the key-value store. Keys are strings, values are bytes. Beside the keys, it has the tables of
 * locks and schedules. They leave the index and the checksum of the keys alone, which would otherwise change with every
 * renewal of a lock.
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
  readonly locksChanged = new Subject<void>();
  readonly journal = new Journal(() => this.#coordination);
  #coordination = new CoordinationTables();
  #entries = new SortedMap<Stored>();
  /** The log index of the last command for a key. */
  #index = 0;
  /** The total size of all keys (in UTF-8) and values, in bytes. */
  #bytes = 0;

  get coordination(): CoordinationTables {
    return this.#coordination;
  }

  /** An estimate of the memory that the store needs, in bytes. */
  get footprint(): number {
    return this.#bytes + this.#entries.size * KEY_OVERHEAD_BYTES;
  }

  /** The share of one key in `footprint`; 0 if the key is absent. */
  footprintAt(key: string): number {
    const stored = this.#entries.get(key);
    return stored === undefined ? 0 : footprintOf(key, stored.value);
  }

  apply(batch: readonly Committed<CoordinationCommand>[]): readonly CoordinationResult[];
  apply(batch: readonly Committed<KvCommand>[]): readonly KvResult[];
  apply(batch: readonly Committed<KvCommand | CoordinationCommand>[]): readonly (KvResult | CoordinationResult)[] {
    for (const { index, command } of batch) checkCommandFormat(command, index);
    const results = batch.map(({ index, command }) =>
      isCoordinationCommand(command) ? this.#coordination.apply(command, index) : this.#execute(index, command),
    );
    this.journal.noteBatch(batch);
    if (results.some(({ type }) => type === "locks")) this.locksChanged.next();
    return results;
  }

  query(query: KvQuery): KvAnswer | Promise<KvAnswer> {
    const problem = queryProblem(query);
    if (problem !== null) return { type: "refused", reason: problem };
    switch (query.type) {
      case "get": {
        const stored = this.#entries.get(query.key);
        return {
          type: "entry",
          index: this.#index,
          entry: stored === undefined ? null : { key: query.key, ...stored },
        };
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
    for (const [key, stored] of this.#entries.entriesFrom(String(from))) {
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
    const chunks = encodeSnapshot(this.#index, this.#entries.view(), this.#coordination.view());
    return (async function* () {
      yield* chunks;
    })();
  }

  /** @throws {Error} when the chunks are not a valid snapshot; the state does not change then. */
  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const { index, entries, tables } = await decodeSnapshot(chunks);
    this.#coordination = new CoordinationTables(tables);
    this.#entries = entries;
    this.#index = index;
    this.#bytes = 0;
    for (const [key, stored] of entries.entriesFrom("")) this.#bytes += sizeOf(key, stored);
    this.journal.noteLoaded();
    this.locksChanged.next();
  }

  reset(): void {
    this.#coordination = new CoordinationTables();
    this.#entries = new SortedMap();
    this.#index = 0;
    this.#bytes = 0;
    this.journal.noteLoaded();
  }

  #execute(index: number, command: KvCommand): KvResult {
    this.#index = index;
    const problem = commandProblem(command);
    if (problem !== null) return { type: "refused", reason: problem };
    const current = this.#entries.get(command.key);
    if (!holds(command.expect, current)) return { type: "conflict", revision: current?.revision ?? null };
    if (current !== undefined) this.#bytes -= sizeOf(command.key, current);
    if (command.type === "delete") {
      this.#entries.delete(command.key);
      return { type: "deleted", existed: current !== undefined };
    }
    const stored = { value: command.value, revision: index };
    this.#entries.set(command.key, stored);
    this.#bytes += sizeOf(command.key, stored);
    return { type: "stored", revision: index, created: current === undefined };
  }

  #list({ prefix, after, limit, values }: KvQuery & { type: "list" }): KvAnswer {
    const entries: KvListed[] = [];
    let bytes = 0;
    for (const [key, { value, revision }] of this.#entries.entriesFrom(
      after !== null && after > prefix ? after : prefix,
    )) {
      if (!key.startsWith(prefix)) break;
      if (after !== null && key <= after) continue;
      bytes += key.length + (values ? value.length : 0);
      if (entries.length === limit || (entries.length > 0 && bytes > KV_LIMITS.maxPageBytes)) {
        return { type: "page", index: this.#index, entries, next: entries.at(-1)?.key ?? null };
      }
      entries.push({ key, revision, bytes: value.length, value: values ? value : null });
    }
    return { type: "page", index: this.#index, entries, next: null };
  }

  async #stats(): Promise<KvAnswer> {
    const counts = { index: this.#index, keys: this.#entries.size, bytes: this.#bytes };
    const hash = createHash("sha256");
    let hashed = 0;
    for (const chunk of encodeStore(this.#index, this.#entries.view())) {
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

function holds(expect: Expectation | undefined, current: Stored | undefined): boolean {
  if (expect === undefined) return true;
  if (expect === "absent") return current === undefined;
  if (expect === "present") return current !== undefined;
  return current !== undefined && expect.includes(current.revision);
}

/** What a key with this value adds to `KvMachine.footprint`. */
export function footprintOf(key: string, value: Uint8Array): number {
  return Buffer.byteLength(key) + value.length + KEY_OVERHEAD_BYTES;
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
      return keyProblem(command["key"]) ?? valueProblem(command["value"]) ?? expectationProblem(command["expect"]);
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

function expectationProblem(expect: unknown): string | null {
  if (expect === undefined || expect === "absent" || expect === "present") return null;
  if (!Array.isArray(expect)) return "the expectation is neither absent, present nor a list of revisions";
  if (expect.length === 0 || expect.length > KV_LIMITS.maxExpectedRevisions)
    return `an expectation has ${expect.length} revisions; allowed: 1–${KV_LIMITS.maxExpectedRevisions}`;
  return expect.every(isRevision) ? null : "an expected revision is not a positive integer";
}

function listProblem(query: Readonly<Record<string, unknown>>): string | null {
  const { prefix, after, limit, values } = query as Partial<Record<"prefix" | "after" | "limit" | "values", unknown>>;
  if (typeof prefix !== "string" || prefix.length > KV_LIMITS.maxKeyBytes)
    return `the prefix is not a string of at most ${KV_LIMITS.maxKeyBytes} characters`;
  if (after !== null && keyProblem(after) !== null) return "after is neither null nor a key";
  if (typeof limit !== "number" || !Number.isInteger(limit) || limit < 1 || limit > KV_LIMITS.maxPageEntries)
    return `the limit is not within 1–${KV_LIMITS.maxPageEntries}`;
  if (typeof values !== "boolean") return "values is neither true nor false";
  return textProblem(prefix, "the prefix");
}

function textProblem(text: string, name: string): string | null {
  if (/\p{Cc}/u.test(text)) return `${name} has control characters`;
  return /\p{Surrogate}/u.test(text) ? `${name} is not well-formed Unicode` : null;
}

function isRevision(value: unknown): boolean {
  return typeof value === "number" && Number.isSafeInteger(value) && value > 0;
}

function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null;
}
