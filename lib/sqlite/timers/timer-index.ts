import { Subject } from "rxjs";
import type { LogIndex } from "../../core/entry.js";
import { invariant } from "../../core/invariant.js";
import {
  bytesOf,
  type FireStep,
  nextRetry,
  type Retry,
  type Timer,
  type Timers,
  type WillOwner,
} from "../../store/coordination/timer-table.js";
import { type Capacity, UserCounts } from "../../store/coordination/user-counts.js";
import { DueOrder } from "./due-order.js";

/**
 * The bytes of a database's timers and wills. Only a trial checks them, and every member applies what it has logged. So
 * members may differ in this capacity, and a change needs no new format.
 */
export const DATABASE_TIMER_BYTES: Capacity = { all: 256 << 20, ofUser: 16 << 20 };

/** For a timer whose transaction this member lacks. */
const NEVER: Retry = { time: Infinity, pauseMs: Infinity };

/** A row of `raft_timers`. */
export interface StoredTimer extends Timer {
  readonly rowid: number;
}

/**
 * What a member keeps in memory of the applied rows of `raft_timers`: their order of firing, their share of the limits,
 * and the clients that have wills. Names and actions stay in the database, so a removal needs the old row.
 */
export class TimerIndex implements Timers {
  readonly changes = new Subject<void>();
  readonly fires = new Subject<FireStep>();
  /** Emits the rowid of each timer that is removed. A new timer may then get it. */
  readonly removals = new Subject<number>();
  size = 0;
  private order = new DueOrder();
  /** The timers that this member can't run, by their rowids. */
  private parked = new Map<number, Retry>();
  /** An order of their own lets all other due timers go first, however many retries are due. */
  private retries = new DueOrder();
  private wills = new Map<LogIndex, { readonly owner: WillOwner; count: number }>();
  private bytes = new UserCounts(DATABASE_TIMER_BYTES);
  private hasChanged = false;

  get fullness(): number {
    return this.bytes.size / DATABASE_TIMER_BYTES.all;
  }

  get hasWills(): boolean {
    return this.wills.size > 0;
  }

  get hasParked(): boolean {
    return this.parked.size > 0;
  }

  get nextTime(): number {
    return Math.min(this.order.firstTime, this.retries.firstTime);
  }

  /** The rowids of the first timers that are due at `now`. */
  due(now: number, limit: number): number[] {
    const due = this.order.due(now, limit);
    return due.concat(this.retries.due(now, limit - due.length));
  }

  /** Names the limit that so many more bytes of this user would exceed. */
  exceededBy(user: string, bytes: number): keyof Capacity | null {
    return this.bytes.exceeded(user, bytes);
  }

  *willOwners(): IterableIterator<WillOwner> {
    for (const { owner } of this.wills.values()) yield owner;
  }

  willOwner(id: LogIndex): WillOwner | undefined {
    return this.wills.get(id)?.owner;
  }

  add(timer: StoredTimer, state: "runnable" | "parked"): void {
    const { rowid, time, user, client } = timer;
    if (client !== undefined) this.countWills(client, 1);
    else if (state === "runnable") this.order.add(time, rowid);
    else this.enqueueParked(rowid, NEVER);
    this.bytes.add(user, bytesOf(timer));
    this.size += 1;
    this.hasChanged = true;
  }

  remove(timer: StoredTimer): void {
    const { rowid, user, client, name } = timer;
    const wasHere = client === undefined ? this.dequeue(timer) : this.countWills(client, -1) >= 0;
    invariant(wasHere, () => `the timer ${JSON.stringify(name)} is in the database, but not in its index`);
    this.bytes.remove(user, bytesOf(timer));
    this.size -= 1;
    this.hasChanged = true;
    this.removals.next(rowid);
  }

  /** Lets later timers pass one that has failed at `now`. The others may still fire it. */
  park(timer: StoredTimer, now: number): void {
    const retry = nextRetry(Math.max(now, timer.time), this.parked.get(timer.rowid));
    if (!this.dequeue(timer)) return; // a will has taken its name
    this.enqueueParked(timer.rowid, retry);
    this.hasChanged = true;
  }

  /** Takes the timers of an index that was read from the rows, and is no longer used. */
  replaceWith({ size, order, parked, retries, wills, bytes }: TimerIndex): void {
    this.hasChanged ||= this.size > 0 || size > 0;
    Object.assign(this, { size, order, parked, retries, wills, bytes });
    this.publish();
  }

  /** Call it after each batch. */
  publish(): void {
    if (!this.hasChanged) return;
    this.hasChanged = false;
    this.changes.next();
  }

  private enqueueParked(rowid: number, retry: Retry): void {
    this.parked.set(rowid, retry);
    this.retries.add(retry.time, rowid);
  }

  /** Returns false if the timer is in neither order. */
  private dequeue({ rowid, time }: StoredTimer): boolean {
    const retry = this.parked.get(rowid);
    this.parked.delete(rowid);
    return retry === undefined ? this.order.delete(time, rowid) : this.retries.delete(retry.time, rowid);
  }

  /** Returns the new number of the client's wills. */
  private countWills(owner: WillOwner, change: 1 | -1): number {
    const wills = this.wills.get(owner.id) ?? { owner, count: 0 };
    wills.count += change;
    if (wills.count > 0) this.wills.set(owner.id, wills);
    else this.wills.delete(owner.id);
    return wills.count;
  }
}
