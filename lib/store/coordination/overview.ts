import type { SlotProgress } from "../../core/application-events.js";
import type { NodeId } from "../../core/entry.js";
import { claimantText } from "../../events/words.js";
import type { CoordinationService } from "./coordination-service.js";
import { HISTORY_LOCK, STAND_IN } from "./wait-after-recovery.js";
import { progressOf } from "./coordination-events.js";
import { type ClaimRow, isTableEvent, Mirror, type Rows } from "./mirror.js";
import type { OpenStream } from "./open-streams.js";
import { lockOfSchedule } from "./schedule-table.js";

/** A lock as people see it. */
export interface LockOverview {
  readonly name: string;
  readonly holder: ClaimOverview & { readonly token: number };
  /** The first of the waiting claims, in their order. */
  readonly queue: readonly ClaimOverview[];
  readonly queueLength: number;
}

type ClaimOverview = Pick<ClaimRow, "owner" | "user" | "ttlMs">;

export interface ScheduleOverview extends SlotProgress {
  readonly name: string;
  /** Null if no process has told the cluster, and the schedule does not run on this member. */
  readonly nextSlot: number | null;
  /** Who holds the lock of a schedule with `anywhere`. */
  readonly runner: string | null;
}

/** The clients that look alike, such as the tabs of one user. */
export interface ClientOverview {
  readonly owner: string;
  readonly user: string | null;
  /** True if they follow the state. The others are known by their claims. */
  readonly hasStream: boolean;
  /** How many follow the state; 1 without a stream. */
  readonly count: number;
  /** The members that send them the state. */
  readonly members: readonly NodeId[];
  /** The numbers of their claims. */
  readonly holds: number;
  readonly waits: number;
}

/** The first items of a list that may be long. */
export interface Excerpt<T> {
  readonly items: readonly T[];
  /** The length of the whole list; of clients, the sum of their `count`. */
  readonly total: number;
}

/** The application as people see it. Its size has a bound. */
export interface ApplicationOverview {
  /** Those with the longest queues first. */
  readonly locks: Excerpt<LockOverview>;
  readonly schedules: Excerpt<ScheduleOverview>;
  readonly clients: Excerpt<ClientOverview>;
}

/** What an overview is made of. */
export interface Sources {
  /** Has the locks and schedules. */
  readonly tables: Mirror;
  /** The members whose streams and plans are known. */
  readonly mirrors: ReadonlyMap<NodeId, Mirror>;
  /** All members, because their claims are not those of clients. */
  readonly members: readonly NodeId[];
}

const MAX_QUEUE_SHOWN = 20;
const EXCERPT = { items: 100, queue: 5 } as const;

/** The overview of one member, which knows only its own streams. */
export function applicationOf(coordinationService: CoordinationService, match: string): ApplicationOverview {
  const tables = mirrorOf(coordinationService);
  const { nodeId, membership } = coordinationService.node.metrics.value;
  const members = Object.keys(membership.effective.nodes);
  return overviewOf({ tables, mirrors: new Map([[nodeId, tables]]), members }, match);
}

/** @param match leaves out the items in whose names, owners and users this text does not occur. */
export function overviewOf(sources: Sources, match: string): ApplicationOverview {
  const text = match.toLowerCase();
  const has = (...fields: (string | null)[]): boolean => fields.some((each) => each?.toLowerCase().includes(text));
  const locks = [...sources.tables.locks]
    .filter(([name, claims]) => has(name) || claims.some(({ owner, user }) => has(owner, user)))
    .sort(([a, { length: first }], [b, { length: second }]) => second - first || (a < b ? -1 : 1));
  const schedules = schedulesIn(sources).filter(({ name, runner }) => has(name, runner));
  const clients = clientsIn(sources).filter(({ owner, user }) => has(owner, user));
  const shownLocks = locks.slice(0, EXCERPT.items).flatMap(([, claims]) => lockOf(claims, EXCERPT.queue));
  return {
    locks: { items: shownLocks, total: locks.length },
    schedules: { items: schedules.slice(0, EXCERPT.items), total: schedules.length },
    clients: { items: clients.slice(0, EXCERPT.items), total: clients.reduce((sum, { count }) => sum + count, 0) },
  };
}

export function locksOf(coordinationService: CoordinationService): LockOverview[] {
  const { locks } = new Mirror().add({ claims: claimsOf(coordinationService) });
  return [...locks.values()].flatMap((claims) => lockOf(claims, MAX_QUEUE_SHOWN)).sort(byName);
}

/** All rows as of the event `metrics.value.seq`, which is read after this call. Null while the tables are being loaded. */
export function rowsOf(coordinationService: CoordinationService): Rows | null {
  const mirror = mirrorOf(coordinationService);
  const { untold } = coordinationService;
  if (untold === null) return null;
  for (const event of untold.filter(isTableEvent).reverse()) mirror.undo(event);
  return mirror.rows();
}

function mirrorOf(coordinationService: CoordinationService): Mirror {
  const streams = coordinationService.streams.list();
  const schedules = coordinationService.tables.schedules.rows().map(([name, row]) => {
    const planned = coordinationService.plans.get(name)?.(row.slot) ?? row.next ?? Infinity;
    return { name, ...progressOf(row), nextSlot: planned < Infinity ? planned : null };
  });
  return new Mirror().add({ claims: claimsOf(coordinationService), schedules, streams });
}

function claimsOf({ tables }: CoordinationService): ClaimRow[] {
  return [...tables.locks.claims()]
    .filter(({ name }) => name !== HISTORY_LOCK)
    .map(({ name, owner, user, token, ttlMs }) => ({ name, owner, user: user === "" ? null : user, token, ttlMs }));
}

/** Empty between two events, of which the first has ended a holder's claim and the second grants the lock. */
function lockOf(claims: readonly ClaimRow[], maxQueue: number): LockOverview[] {
  const [first] = claims;
  if (typeof first?.token !== "number") return [];
  const shown = ({ owner, user, ttlMs }: ClaimRow): ClaimOverview => ({ owner, user, ttlMs });
  const [holder, queue] = [{ ...shown(first), token: first.token }, claims.slice(1, 1 + maxQueue).map(shown)];
  return [{ name: first.name, holder, queue, queueLength: claims.length - 1 }];
}

function schedulesIn({ tables, mirrors }: Sources): ScheduleOverview[] {
  const schedules = [...tables.schedules].map(([name, { lastSlot, attempt, nextSlot }]): ScheduleOverview => {
    // The next slot of a leader's schedule is known only to the members that run it.
    for (const { schedules: others } of mirrors.values())
      if (others.get(name)?.lastSlot === lastSlot) nextSlot ??= others.get(name)?.nextSlot ?? null;
    const holder = tables.locks.get(lockOfSchedule(name))?.[0];
    return { name, lastSlot, attempt, nextSlot, runner: holder ? claimantText(holder.owner, holder.user) : null };
  });
  return schedules.sort(byName);
}

function clientsIn({ tables, mirrors, members }: Sources): ClientOverview[] {
  type Who = Pick<OpenStream, "owner" | "user">;
  type Group = Who & { ids: Set<string>; nodes: Set<NodeId>; holds: number; waits: number };
  const groups = new Map<string, Group>();
  const groupOf = ({ owner, user }: Who): Group => {
    const key = JSON.stringify([owner, user]);
    const group = groups.get(key) ?? { owner, user, ids: new Set(), nodes: new Set(), holds: 0, waits: 0 };
    groups.set(key, group);
    return group;
  };
  for (const [node, { streams }] of mirrors)
    for (const stream of [...streams.values()].flat()) {
      const { ids, nodes } = groupOf(stream);
      ids.add(stream.client);
      nodes.add(node);
    }
  for (const claim of [...tables.locks.values()].flat()) {
    const isClient = claim.user !== null || (!members.includes(claim.owner) && claim.owner !== STAND_IN.owner);
    if (isClient) groupOf(claim)[claim.token === null ? "waits" : "holds"] += 1;
  }
  return [...groups]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([, { ids, nodes, ...group }]) => ({
      ...group,
      hasStream: ids.size > 0,
      count: Math.max(1, ids.size),
      members: [...nodes].sort(),
    }));
}

function byName(a: { readonly name: string }, b: { readonly name: string }): number {
  return a.name < b.name ? -1 : 1;
}
