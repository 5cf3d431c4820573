import type { Expirable } from "../coordination/countdown.js";
import { type Capacity, UserCounts } from "../coordination/user-counts.js";
import { invariant } from "../../core/invariant.js";
import { ResultBudget } from "./result-budget.js";
import type { CachedResult } from "./session-table.js";
import { MAX_KEYS, type CommandMeta } from "./command-meta.js";

/** A key lasts for this many whole minutes, and for the rest of the minute in which it was made. */
const KEPT_MINUTES = 60;
/** A larger result is not kept with its key. */
const MAX_RESULT_BYTES = 4 << 10;
/** From format 3 on: the bytes of all results. The number of a user's keys bounds that user's share. */
const RESULT_BYTES: Capacity = { all: 128 << 20, ofUser: Infinity };

interface Key {
  readonly user: string;
  readonly name: string;
  readonly hash: number;
  /** The table's `minute` when the key was made. */
  readonly minute: number;
  readonly result: CachedResult;
}

export interface KeysView {
  readonly minute: number;
  /** Oldest first. */
  readonly keys: readonly Key[];
}

/**
 * The keys of `dispatch` and their results, as part of the replicated state. While there are keys, the leader logs each
 * minute that has passed. A stopwatch for each key would begin anew at every restart, and might never reach an hour.
 */
export class KeyTable {
  readonly bytes = new ResultBudget(RESULT_BYTES);
  private minute: number;
  /** Oldest first. */
  private readonly keys = new Map<string, Key>();
  private readonly tally = new UserCounts(MAX_KEYS);
  /** For the session's record of each command that is not applied yet: the record of its key. */
  private readonly awaited = new Map<CachedResult, CachedResult>();

  constructor({ minute, keys }: KeysView = { minute: 0, keys: [] }) {
    this.minute = minute;
    for (const key of keys) this.insert(key);
  }

  get size(): number {
    return this.keys.size;
  }

  find(user: string, name: string): Key | undefined {
    return this.keys.get(idOf(user, name));
  }

  isFullFor(user: string): boolean {
    return this.tally.exceeded(user) !== null;
  }

  /** Adds the key of the command that has `record`, or names the limit that it would exceed. */
  add(
    user: string,
    { name, hash }: NonNullable<CommandMeta["key"]>,
    record: CachedResult,
    isBounded: boolean,
  ): keyof Capacity | null {
    const exceeded = this.tally.exceeded(user);
    if (exceeded !== null) return exceeded;
    const result = { index: record.index, term: record.term, bytes: null };
    this.insert({ user, name, hash, minute: this.minute, result });
    this.awaited.set(record, result);
    this.bytes.expect(result, user, isBounded);
    return null;
  }

  /** True if the command that has this record of its session has made a key, which still lacks its result. */
  awaits(record: CachedResult): boolean {
    return this.awaited.size > 0 && this.awaited.has(record);
  }

  /** See `ResultBudget.fill`. */
  noteResult(record: CachedResult, bytes: Uint8Array | null, briefly: () => Uint8Array | null): void {
    const result = this.awaited.get(record);
    invariant(result !== undefined, () => `entry ${record.index} has made no key`);
    this.awaited.delete(record);
    this.bytes.fill(result, (bytes?.length ?? 0) <= MAX_RESULT_BYTES ? bytes : null, briefly);
  }

  /** The current minute, for a `Countdown`. Its number serves as the `index`. */
  expirables(): Expirable[] {
    return this.keys.size === 0 ? [] : [{ index: this.minute, ttlMs: 60_000 }];
  }

  /** Does nothing if the minute has ended already, as when two leaders have proposed its end. */
  endMinute(minute: number): void {
    if (minute !== this.minute) return;
    this.minute += 1;
    for (const [id, key] of this.keys) {
      if (key.minute + KEPT_MINUTES >= this.minute) break;
      this.keys.delete(id);
      this.tally.remove(key.user);
      this.bytes.free(key.result, key.user);
    }
  }

  view(): KeysView {
    return { minute: this.minute, keys: [...this.keys.values()] };
  }

  private insert(key: Key): void {
    const id = idOf(key.user, key.name);
    invariant(!this.keys.has(id), () => `entry ${key.result.index} has made a key that exists`);
    this.keys.set(id, key);
    this.tally.add(key.user);
    this.bytes.count(key.result, key.user);
  }
}

function idOf(user: string, name: string): string {
  return `${user.length}:${user}${name}`;
}
