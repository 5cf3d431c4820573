import { claimantText } from "../events/words.js";
import type { ConnectedClient, Desk } from "./desk.js";
import { HISTORY_LOCK } from "./history-wait.js";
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

/** The clients of one member that look alike, such as the tabs of one user. */
export interface ClientOverview {
  readonly owner: string;
  readonly user: string | null;
  /** True if they follow the state. The others have called lately. */
  readonly hasStream: boolean;
  readonly count: number;
}

/** The first items of a list that may be long. */
export interface Excerpt<T> {
  readonly items: readonly T[];
  /** The length of the whole list; of clients, the sum of their `count`. */
  readonly total: number;
}

/** The application as one member knows it. Its size has a bound. */
export interface ApplicationOverview {
  /** Those with the longest queues first. */
  readonly locks: Excerpt<LockOverview>;
  readonly schedules: Excerpt<ScheduleOverview>;
  /** Only those of this member. */
  readonly clients: Excerpt<ClientOverview>;
}

const MAX_QUEUE_SHOWN = 20;
const EXCERPT = { items: 100, queue: 5 } as const;

/** @param match leaves out the items in whose names, owners and users this text does not occur. */
export function applicationOf(desk: Desk, match: string): ApplicationOverview {
  const text = match.toLowerCase();
  const has = (...fields: (string | null)[]): boolean => fields.some((each) => each?.toLowerCase().includes(text));
  const locks = locksOf(desk)
    .filter(({ name, holder, queue }) => has(name) || [holder, ...queue].some(({ owner, user }) => has(owner, user)))
    .sort((a, b) => b.queueLength - a.queueLength);
  const schedules = schedulesOf(desk).filter(({ name, runner }) => has(name, runner));
  const clients = clientsOf(desk).filter(({ owner, user }) => has(owner, user));
  const withShortQueue = (lock: LockOverview): LockOverview => ({ ...lock, queue: lock.queue.slice(0, EXCERPT.queue) });
  return {
    locks: { items: locks.slice(0, EXCERPT.items).map(withShortQueue), total: locks.length },
    schedules: { items: schedules.slice(0, EXCERPT.items), total: schedules.length },
    clients: { items: groupsOf(clients).slice(0, EXCERPT.items), total: clients.length },
  };
}

export function locksOf({ tables }: Desk): LockOverview[] {
  const locks: (LockOverview & { queue: ClaimOverview[]; queueLength: number })[] = [];
  for (const claim of tables.locks.claims()) {
    const { name, token } = claim;
    const lock = locks.at(-1);
    if (token !== null) locks.push({ name, holder: { ...shown(claim), token }, queue: [], queueLength: 0 });
    else if (lock !== undefined && ++lock.queueLength <= MAX_QUEUE_SHOWN) lock.queue.push(shown(claim));
  }
  return locks.filter(({ name }) => name !== HISTORY_LOCK).sort(byName);
}

export function schedulesOf({ tables, plans }: Desk): ScheduleOverview[] {
  const schedules = tables.schedules.rows().map(([name, { slot, attempt, term, next }]): ScheduleOverview => {
    const planned = plans.get(name)?.(slot) ?? next ?? Infinity;
    const holder = tables.locks.holderOf(lockOfSchedule(name));
    const runner = holder === undefined ? null : claimantText(holder.owner, holder.user);
    return { name, lastSlot: term === 0 ? null : slot, attempt, nextSlot: planned < Infinity ? planned : null, runner };
  });
  return schedules.sort(byName);
}

/** The clients that this member serves. */
export function clientsOf({ clientLists }: Desk): ConnectedClient[] {
  return [...clientLists].flatMap((list) => [...list()]);
}

function groupsOf(clients: readonly ConnectedClient[]): ClientOverview[] {
  const groups = new Map<string, ClientOverview>();
  for (const { owner, user, hasStream } of clients) {
    const key = JSON.stringify([owner, user, hasStream]);
    groups.set(key, { owner, user: user === "" ? null : user, hasStream, count: (groups.get(key)?.count ?? 0) + 1 });
  }
  return [...groups].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, group]) => group);
}

function shown({ owner, user, ttlMs }: Claim): ClaimOverview {
  return { owner, user: user === "" ? null : user, ttlMs };
}

function byName(a: { readonly name: string }, b: { readonly name: string }): number {
  return a.name < b.name ? -1 : 1;
}
