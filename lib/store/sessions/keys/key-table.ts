import { invariant } from "../../../core/invariant.js";
import type { Expirable } from "../../coordination/countdown.js";
import type { Capacity } from "../../coordination/user-counts.js";
import { type CommandMeta, MAX_KEYS } from "../command-meta.js";
import { fittingResult } from "../result-budget.js";
import type { CachedResult } from "../session-table.js";
import { capacityOf } from "./key-limits.js";
import { type Key, type KeyedAction, MAX_RESULT_BYTES, type Usage } from "./key-record.js";
import { NewKeys } from "./new-keys.js";
import { type KeyPage, PackedKeys } from "./packed-keys.js";

/** A key lasts for this many whole minutes, and for the rest of the minute in which it was made. */
const KEPT_MINUTES = 60;
/** From format 3 on: the bytes of the results. Within `MAX_KEYS`, no user can reach the share. */
const RESULT_BYTES: Capacity = { all: 128 << 20, ofUser: 20 << 20 };

/** The state of the table, without its keys. */
export interface KeysHead {
  readonly minute: number;
  /** Exists from format 6 on. */
  readonly maxBytes?: number;
}

export interface KeysView extends KeysHead {
  readonly count: number;
  readonly pages: readonly KeyPage[];
}

/**
 * The keys of `dispatch` and their results, as part of the replicated state. While there are keys, the leader logs each
 * minute that has passed. A stopwatch for each key would begin anew at every restart, and might never reach an hour.
 *
 * A batch first adds all its keys, and then gets their results. What is kept must not depend on how a node has batched
 * the entries. So a result is judged as of the minute of its key, and expired keys stay packed until the batch has ended.
 */
export class KeyTable {
  /** The latest limit in the log. Until there is one, `MAX_KEYS` holds. */
  maxBytes: number | undefined;
  private minute: number;
  private readonly added = new NewKeys();
  /** The keys that lack their results, by the session's record of their command. */
  private readonly awaited = new Map<CachedResult, { readonly key: Key; readonly isBounded: boolean }>();

  constructor(
    { minute, maxBytes }: KeysHead = { minute: 0 },
    private readonly packed = new PackedKeys(),
  ) {
    this.minute = minute;
    this.maxBytes = maxBytes;
  }

  get usage(): Usage {
    return this.added.addTo(this.packed.usage(this.oldestMinute));
  }

  /** At least what the pages take in a snapshot. Before format 6, a snapshot has no pages. */
  get pageBytes(): number {
    const { keyBytes, resultBytes } = this.usage;
    return this.maxBytes === undefined ? 0 : keyBytes + resultBytes;
  }

  /** From 0 to 1. */
  fullnessOf({ keys, keyBytes }: Usage): number {
    return this.maxBytes === undefined ? keys / MAX_KEYS.all : Math.min(1, keyBytes / this.maxBytes);
  }

  find(user: string, name: string): KeyedAction | undefined {
    return this.added.find(user, name) ?? this.packed.find(user, name, this.oldestMinute);
  }

  /** Names the limit that this new key would exceed; null if there is room. */
  exceeded(user: string, name: string, maxBytes = this.maxBytes): keyof Capacity | null {
    const { packed, added, usage } = this;
    const ofUser = (): Usage => added.addTo(packed.usageOfUser(user, name, this.oldestMinute), user);
    const usages = { all: usage, ofUser: user === "" ? null : ofUser };
    return maxBytes === undefined
      ? exceededBy(1, "keys", usages, MAX_KEYS)
      : exceededBy(packed.bytesOf(user, name), "keyBytes", usages, capacityOf(maxBytes));
  }

  /**
   * Adds the key of the command that has `record`, or names the limit that it would exceed.
   * @param isBounded see `hasRoomForResult`.
   */
  add(
    user: string,
    { name, hash }: NonNullable<CommandMeta["key"]>,
    record: CachedResult,
    isBounded: boolean,
  ): keyof Capacity | null {
    const exceeded = this.exceeded(user, name);
    if (exceeded !== null) return exceeded;
    const result = { index: record.index, term: record.term, bytes: null };
    const key = { user, name, hash, minute: this.minute, result };
    this.added.add(key, this.packed.bytesOf(user, name));
    this.awaited.set(record, { key, isBounded });
    return null;
  }

  /** True if the command that has this record of its session has made a key, which still lacks its result. */
  awaits(record: CachedResult): boolean {
    return this.awaited.size > 0 && this.awaited.has(record);
  }

  /** Call it in the order of the log. See `fittingResult`. */
  noteResult(record: CachedResult, bytes: Uint8Array | null, briefly: () => Uint8Array | null): void {
    const awaited = this.awaited.get(record);
    invariant(awaited !== undefined, () => `entry ${record.index} has made no key`);
    const { key, isBounded } = awaited;
    this.awaited.delete(record);
    if ((bytes?.length ?? 0) <= MAX_RESULT_BYTES)
      key.result.bytes = fittingResult(bytes, briefly, (length) => this.hasRoomForResult(key, length, isBounded));
    this.packed.add(key);
  }

  /** Call it once all commands of a batch have their results. */
  settle(): void {
    invariant(this.awaited.size === 0, () => "a key of the batch has got no result");
    this.added.clear();
    this.packed.dropBefore(this.oldestMinute);
  }

  /** The current minute, for a `Countdown`. Its number serves as the `index`. */
  expirables(): Expirable[] {
    return this.usage.keys === 0 ? [] : [{ index: this.minute, ttlMs: 60_000 }];
  }

  /** Does nothing if the minute has ended already, as when two leaders have proposed its end. */
  endMinute(minute: number): void {
    if (minute !== this.minute) return;
    this.minute += 1;
    this.added.dropBefore(this.oldestMinute);
  }

  view(): KeysView {
    const { minute, maxBytes } = this;
    invariant(this.awaited.size === 0, () => "a snapshot was taken in the middle of a batch");
    return { minute, ...(maxBytes !== undefined && { maxBytes }), count: this.usage.keys, pages: this.packed.view() };
  }

  private get oldestMinute(): number {
    return this.minute - KEPT_MINUTES;
  }

  /** @param isBounded false for a member's own command, and below format 3. Within `MAX_KEYS`, its result is always kept. */
  private hasRoomForResult({ user, name, minute }: Key, length: number, isBounded: boolean): boolean {
    const { packed } = this;
    const since = minute - KEPT_MINUTES;
    const usages = {
      all: packed.usage(since),
      ofUser: user === "" ? null : () => packed.usageOfUser(user, name, since),
    };
    if (!isBounded && exceededBy(1, "keys", usages, MAX_KEYS) === null) return true;
    return exceededBy(length, "resultBytes", usages, RESULT_BYTES) === null;
  }
}

/** @param ofUser null for the user "", who has no share. It asks every segment, so it is called only if it can matter. */
function exceededBy(
  amount: number,
  unit: keyof Usage,
  { all, ofUser }: { readonly all: Usage; readonly ofUser: (() => Usage) | null },
  capacity: Capacity,
): keyof Capacity | null {
  const total = all[unit] + amount;
  if (ofUser !== null && total > capacity.ofUser && ofUser()[unit] + amount > capacity.ofUser) return "ofUser";
  return total > capacity.all ? "all" : null;
}
