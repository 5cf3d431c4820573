import { type Observable, Subject } from "rxjs";
import { digestOf } from "../../base/codec/digest.js";
import { defaultCommandCodec } from "../../base/codec/index.js";
import type { Hash } from "../../base/codec/rows.js";
import type { TimerDigests } from "../../base/comparable.js";
import { fieldsOf, isCount } from "../../base/fields.js";
import { PARKING_FORMAT, STRICT_FORMAT, TIME_FORMAT } from "../../base/formats.js";
import type { LogIndex } from "../../core/entry.js";
import { invariant } from "../../core/invariant.js";
import { isStamped, type Stamp } from "./stamps.js";
import { compareQueued, type Queued, TimerQueue } from "./timer-queue.js";
import { type Capacity, UserCounts } from "./user-counts.js";

/** The most timers that one entry fires. */
export const MAX_FIRED = 1_000;

/**
 * What a timer counts for beside its name, its user and its payload. It takes about twice as much memory. But this number
 * decides what fits, so it is part of the format.
 */
const ROW_BYTES = 384;

/** The pause of a parked timer doubles with each failure. These numbers are part of `PARKING_FORMAT`. */
const PAUSE_MS = { first: 1_000, max: 600_000 };

/** Fires up to `limit` timers that are due. It names none, so no timer fires twice, and no cancelled one fires. */
export interface FireCommand extends Stamp {
  readonly type: "fire";
  readonly format: typeof TIME_FORMAT | typeof PARKING_FORMAT | typeof STRICT_FORMAT;
  readonly limit: number;
}

export function isFireCommand(value: unknown): value is FireCommand {
  const { type, format, limit } = fieldsOf(value);
  const isKnown = type === "fire" && (format === TIME_FORMAT || format === PARKING_FORMAT || format === STRICT_FORMAT);
  return isKnown && isCount(limit) && limit <= MAX_FIRED && isStamped(value);
}

/** Plain data that never changes, so a snapshot can share it. */
export interface Timer {
  readonly name: string;
  /** In ms since 1970. Infinity for a will, until its client is gone. */
  readonly time: number;
  /** Whose share of the table it takes. */
  readonly user: string;
  /** What the state machine needs when the timer fires. */
  readonly payload: Uint8Array | null;
  /** Only a will has it. */
  readonly client?: WillOwner;
  /** Marks a will whose client is gone. No digest includes it, because a snapshot of an earlier release lacks it. */
  readonly wasWill?: true;
  /** Only a parked timer has it. No digest includes it, so a migration's trial need not foresee its end. */
  readonly retry?: Retry;
}

/** When a parked timer is tried again, in ms since 1970, and the pause before that. */
export interface Retry {
  readonly time: number;
  readonly pauseMs: number;
}

/** The retry of a timer that has failed at `now`. */
export function nextRetry(now: number, earlier: Retry | undefined): Retry {
  const pauseMs = earlier === undefined ? PAUSE_MS.first : Math.min(2 * earlier.pauseMs, PAUSE_MS.max);
  return { time: now + pauseMs, pauseMs };
}

/** Gives a timer a new payload, or drops it. */
export type TimerEdit = readonly [name: string, payload: Uint8Array | null];

/** The session that has made a will. */
export interface WillOwner {
  readonly id: LogIndex;
  /** False only in what an earlier release has logged. Such wills last as long as their session. */
  readonly isRenewing: boolean;
}

/** A timer with its hash and its place in the queue. `order` rises with each timer that is set. */
interface Row extends Hash, Queued<Row> {
  readonly timer: Timer;
}

type Replaced = readonly [name: string, row: Row | undefined];

/** A timer whose action was refused. */
interface TimerFailure {
  readonly name: string;
  readonly refusal: string;
}

/** Says that a `FireCommand` begins, or how it has ended. */
export type FireStep =
  | { readonly type: "begun" }
  | {
      readonly type: "ended";
      readonly index: LogIndex;
      /** The clients whose wills have become due. */
      readonly gone: readonly LogIndex[];
      readonly count: number;
      readonly failures: readonly TimerFailure[];
      /** True if the `limit` was reached. */
      readonly isFull: boolean;
    };

/** What a member needs to know of its timers and wills, to fire them in time. */
export interface Timers {
  /** Emits after a batch or a restore that has changed them. */
  readonly changes: Observable<void>;
  readonly fires: Observable<FireStep>;
  readonly size: number;
  /** From 0 to 1. */
  readonly fullness: number;
  readonly hasWills: boolean;
  /** True if a timer is kept, because the code can't run it. */
  readonly hasParked: boolean;
  /** When the next timer is due; Infinity if none ever is. */
  readonly nextTime: number;
  /** Up to so many timers, in the order in which a `FireCommand` would run them from `now` on. A database runs none that way. */
  first?(limit: number, now: number): Timer[];
  /** Each client that has wills. */
  willOwners(): Iterable<WillOwner>;
  /** Undefined if this client has no wills. */
  willOwner(id: LogIndex): WillOwner | undefined;
}

/**
 * Timers by name, as part of the replicated state. The table knows no clock: a timer fires only when an entry says so.
 * A state machine keeps one table for its whole life, and calls `publish` after each batch.
 */
export class TimerTable implements Timers {
  readonly changes = new Subject<void>();
  readonly fires = new Subject<FireStep>();
  private readonly rows = new Map<string, Row>();
  private readonly queue = new TimerQueue<Row>();
  /** A queue of their own lets all other due timers go first, however many retries are due. */
  private readonly parked = new TimerQueue<Row>();
  /** The wills by the id of their client. */
  private readonly wills = new Map<LogIndex, Set<Row>>();
  private readonly bytes: UserCounts;
  private readonly sum = { high: 0, low: 0 };
  private readonly actionCodec = defaultCommandCodec();
  private nextOrder = 0;
  /** What the running `attempt` has replaced; null outside of one. */
  private replaced: Replaced[] | null = null;
  private hasChanged = false;

  /** @param capacity in bytes. */
  constructor(readonly capacity: Capacity) {
    this.bytes = new UserCounts(capacity);
  }

  get size(): number {
    return this.rows.size;
  }

  get fullness(): number {
    return this.bytes.size / this.capacity.all;
  }

  get hasWills(): boolean {
    return this.wills.size > 0;
  }

  get hasParked(): boolean {
    return this.parked.first !== undefined;
  }

  get nextTime(): number {
    return Math.min(this.queue.first?.time ?? Infinity, this.parked.first?.time ?? Infinity);
  }

  /** Undefined if there are no timers. */
  get digests(): TimerDigests | undefined {
    const byBytes = (): string => {
      const sum = { high: 0, low: 0 };
      for (const { timer } of this.rows.values()) addTo(sum, hashOf(timer, timer.payload), 1);
      return textOf(sum);
    };
    return this.rows.size === 0 ? undefined : { byValue: textOf(this.sum), byBytes };
  }

  /** The `byValue` of the timers after these edits. */
  digestAfter(edits: readonly TimerEdit[]): string {
    const sum = { ...this.sum };
    for (const [name, payload] of edits) {
      const row = this.rows.get(name) as Row;
      addTo(sum, row, -1);
      if (payload !== null) addTo(sum, this.rowOf({ ...row.timer, payload }, row.order), 1);
    }
    return textOf(sum);
  }

  get(name: string): Timer | undefined {
    return this.rows.get(name)?.timer;
  }

  /** Sets or replaces a timer, or names the limit that it would exceed. */
  set(timer: Timer): keyof Capacity | null {
    const old = this.rows.get(timer.name);
    this.put(timer.name, this.rowOf(timer));
    const exceeded = this.bytes.exceeded(timer.user, 0);
    if (exceeded !== null) this.put(timer.name, old);
    return exceeded;
  }

  cancel(name: string): void {
    this.put(name, undefined);
  }

  /** The timers must exist, and the result must fit. Each keeps its place in the order of firing. */
  edit(edits: readonly TimerEdit[]): void {
    for (const [name, payload] of edits) {
      const { timer, order } = this.rows.get(name) as Row;
      this.put(name, payload === null ? undefined : this.rowOf({ ...timer, payload }, order));
    }
  }

  /** Gives the parked timers their own times back, so that new code runs them at once. */
  unpark(): void {
    for (const row of [...this.parked]) {
      const { retry: _, ...timer } = row.timer;
      this.put(timer.name, this.rowOf(timer));
    }
  }

  /** Runs `work`, and undoes its changes of the table if it throws. */
  attempt<T>(work: () => T): T {
    invariant(this.replaced === null, () => "an attempt has begun inside another");
    const replaced: Replaced[] = (this.replaced = []);
    try {
      return work();
    } catch (error) {
      this.replaced = null;
      for (const [name, row] of replaced.toReversed()) this.put(name, row);
      throw error;
    } finally {
      this.replaced = null;
    }
  }

  /**
   * Applies the `FireCommand` at `index`: removes the due timers one by one, by time and then in the order of setting, and
   * calls `run` for each. A timer that `run` sets waits for the next entry. If `run` returns a refusal, the timer is
   * dropped. If it returns `"park"`, the timer stays, and is due again after a pause.
   * @param silent the wills of these clients first become timers for `now`.
   */
  fire(
    { limit, silent = [] }: { readonly limit: number; readonly silent?: readonly LogIndex[] },
    index: LogIndex,
    now: number,
    run: (timer: Timer) => "park" | Pick<TimerFailure, "refusal"> | undefined,
  ): void {
    this.fires.next({ type: "begun" });
    const gone = silent.filter((id) => this.wills.has(id));
    for (const id of gone) this.makeDue(id, now);
    const due = this.dueRows(now, limit);
    const failures: TimerFailure[] = [];
    let fired = 0;
    for (const row of due) {
      const { timer } = row;
      if (this.rows.get(timer.name) !== row) continue;
      this.put(timer.name, undefined);
      const outcome = run(timer);
      if (outcome === "park") this.put(timer.name, this.rowOf({ ...timer, retry: nextRetry(now, timer.retry) }));
      else if (outcome === undefined) fired += 1;
      else failures.push({ name: timer.name, refusal: outcome.refusal });
    }
    const count = fired + failures.length;
    this.fires.next({ type: "ended", index, gone, count, failures, isFull: due.length === limit });
  }

  /** The entry may be applied at a later time than `now`, so the list goes on with the timers that are due next. */
  first(limit: number, now: number): Timer[] {
    const rows = new Set([...this.dueRows(now, limit), ...this.dueRows(Number.MAX_VALUE, limit)]);
    return [...rows].slice(0, limit).map(({ timer }) => timer);
  }

  *willOwners(): IterableIterator<WillOwner> {
    for (const id of this.wills.keys()) yield this.willOwner(id) as WillOwner;
  }

  willOwner(id: LogIndex): WillOwner | undefined {
    return this.wills.get(id)?.values().next().value?.timer.client;
  }

  /** All timers in the order of firing, the parked ones last. */
  view(): Timer[] {
    return [...this.queue, ...this.parked].map(({ timer }) => timer);
  }

  restore(timers: readonly Timer[]): void {
    for (const name of this.rows.keys()) this.put(name, undefined);
    for (const timer of timers) this.put(timer.name, this.rowOf(timer));
    this.publish();
  }

  publish(): void {
    if (!this.hasChanged) return;
    this.hasChanged = false;
    this.changes.next();
  }

  private dueRows(now: number, limit: number): Row[] {
    const due: Row[] = [];
    for (const queue of [this.queue, this.parked])
      for (const row of queue) {
        if (due.length === limit || row.time > now) break;
        due.push(row);
      }
    return due;
  }

  private makeDue(client: LogIndex, time: number): void {
    for (const { timer } of [...(this.wills.get(client) ?? [])].sort(compareQueued)) {
      const { name, user, payload } = timer;
      this.put(name, this.rowOf({ name, time, user, payload, wasWill: true }));
    }
  }

  private rowOf(timer: Timer, order = this.nextOrder++): Row {
    const { high, low } = hashOf(timer, timer.payload && this.actionCodec.decode(timer.payload));
    return { timer, high, low, time: timer.retry?.time ?? timer.time, order, previous: null, next: null };
  }

  private put(name: string, row: Row | undefined): void {
    const old = this.rows.get(name);
    if (old === row) return;
    this.replaced?.push([name, old]);
    this.hasChanged = true;
    if (old !== undefined) this.remove(old);
    if (row === undefined) this.rows.delete(name);
    else this.add(row);
  }

  private queueOf({ timer }: Row): TimerQueue<Row> {
    return timer.retry === undefined ? this.queue : this.parked;
  }

  private add(row: Row): void {
    const { name, user, client } = row.timer;
    this.rows.set(name, row);
    this.queueOf(row).add(row);
    this.bytes.add(user, bytesOf(row.timer));
    addTo(this.sum, row, 1);
    if (client !== undefined) this.wills.set(client.id, (this.wills.get(client.id) ?? new Set<Row>()).add(row));
  }

  /** Leaves the row's name in `rows`, because a replacement is faster than a deletion and an insertion. */
  private remove(row: Row): void {
    const { name, user, client } = row.timer;
    invariant(this.queueOf(row).delete(row), () => `the timer ${JSON.stringify(name)} is not in the queue`);
    this.bytes.remove(user, bytesOf(row.timer));
    addTo(this.sum, row, -1);
    if (client === undefined) return;
    const wills = this.wills.get(client.id);
    if (wills?.delete(row) === true && wills.size === 0) this.wills.delete(client.id);
  }
}

function hashOf({ name, time, user, client }: Timer, action: unknown): Hash {
  return digestOf([name, time, user, action, client?.id]);
}

function addTo(sum: { high: number; low: number }, { high, low }: Hash, sign: 1 | -1): void {
  sum.high = (sum.high + sign * high) | 0;
  sum.low = (sum.low + sign * low) | 0;
}

function textOf({ high, low }: Hash): string {
  return `${high} ${low}`;
}

export function bytesOf({ name, user, payload }: Timer): number {
  return ROW_BYTES + 2 * (name.length + user.length) + (payload?.length ?? 0);
}
