import type { ConnectedClient, Desk } from "./desk.js";
import type { Claim } from "./lock-table.js";
import { lockOfSchedule } from "./schedule-table.js";

/** A lock as people see it. It has no ids of claims, because whoever knows one can release the claim. */
export interface LockOverview {
  readonly name: string;
  readonly holder: ClaimOverview & { readonly token: number };
  /** The first of the waiting claims, in their order. */
  readonly queue: readonly ClaimOverview[];
  readonly queueLength: number;
}

interface ClaimOverview {
  readonly owner: string;
  /** Null for a member, and for a client that has a role. */
  readonly user: string | null;
  readonly ttlMs: number;
}

/** Times are in ms since 1970. */
export interface ScheduleOverview {
  readonly name: string;
  /** The slot that has started last; null before the first. */
  readonly lastSlot: number | null;
  /** The attempt at `lastSlot` that has not finished; 0 if the slot has finished. */
  readonly attempt: number;
  /** Null if no process has told the cluster, and the schedule does not run on this member. */
  readonly nextSlot: number | null;
  /** Who holds the lock of a schedule with `anywhere`. */
  readonly runner: string | null;
}

const MAX_QUEUE_SHOWN = 20;

export function locksOf({ tables }: Desk): LockOverview[] {
  const locks: (LockOverview & { queue: ClaimOverview[]; queueLength: number })[] = [];
  for (const claim of tables.locks.claims()) {
    const { name, token } = claim;
    const lock = locks.at(-1);
    if (token !== null) locks.push({ name, holder: { ...shown(claim), token }, queue: [], queueLength: 0 });
    else if (lock !== undefined && ++lock.queueLength <= MAX_QUEUE_SHOWN) lock.queue.push(shown(claim));
  }
  return locks.sort(byName);
}

export function schedulesOf({ tables, plans }: Desk): ScheduleOverview[] {
  const schedules = [...tables.schedules].map(([name, { slot, attempt, term, next }]): ScheduleOverview => {
    const planned = plans.get(name)?.(slot) ?? next ?? Infinity;
    const runner = tables.locks.holderOf(lockOfSchedule(name))?.owner ?? null;
    return { name, lastSlot: term === 0 ? null : slot, attempt, nextSlot: planned < Infinity ? planned : null, runner };
  });
  return schedules.sort(byName);
}

/** The clients that this member serves. */
export function clientsOf({ clientLists }: Desk): ConnectedClient[] {
  return [...clientLists].flatMap((list) => [...list()]);
}

function shown({ owner, user, ttlMs }: Claim): ClaimOverview {
  return { owner, user: user === "" ? null : user, ttlMs };
}

function byName(a: { readonly name: string }, b: { readonly name: string }): number {
  return a.name < b.name ? -1 : 1;
}
