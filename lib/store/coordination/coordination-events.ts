import type { Subscription } from "rxjs";
import type { LockChange, SlotChange, SlotProgress, TableSizes } from "../../core/application-events.js";
import type { LogIndex } from "../../core/entry.js";
import type { ApplicationStream } from "../../events/internals.js";
import { MAX_CHANGES, type Report } from "../../events/outbox.js";
import { CatchUpWatch } from "./catch-up-watch.js";
import { MAX_CLAIMS } from "./claim.js";
import type { DroppedTimers } from "./dropped-timers.js";
import { HISTORY_LOCK, isStandIn } from "./wait-after-recovery.js";
import type { Claim } from "./lock-table.js";
import { MAX_SCHEDULES, type ScheduleRow } from "./schedule-table.js";
import type { CoordinationTables } from "./tables.js";
import type { FireStep, Timers } from "./timer-table.js";

/** The sizes of the tables that a machine has beside its locks and schedules. */
export type OtherSizes = Pick<TableSizes, "sessions" | "keys" | "fullness">;

const MAX_ERROR_LENGTH = 500;
const MAX_NAME_LENGTH = 256;

/** For each schedule that runs on this member: returns its first slot after a time. */
type Plans = ReadonlyMap<string, (after: number) => number>;

/** Events that wait until the node has published that the entry at `index` is applied. */
interface Batch {
  /** True if a member that catches up drops the events, because they change no table. */
  readonly isOnlyNews?: boolean;
  readonly index: LogIndex;
  readonly events: readonly Report[];
  /** The first entry, and the sizes after the last. Only a batch that has more to tell than sizes has them. */
  readonly facts?: { readonly first: LogIndex; readonly sizes: TableSizes };
}

/**
 * Turns what the log does to the tables into events. They follow the `EntriesApplied` of their batch, so that a listener
 * finds the state of that batch. The changes are noted even if nobody listens, because a listener may come in between.
 */
export class CoordinationEvents {
  /** The last entry that the tables have got; 0 after a restore. `metrics.applied` may be a turn behind. */
  lastIndex: LogIndex = 0;
  readonly catchUp = new CatchUpWatch();
  /** Null unless the node runs. So a replay notes nothing. */
  private audience: { readonly stream: ApplicationStream; readonly plans: Plans } | null = null;
  private readonly unpublished: Batch[] = [];
  /** Tables whose index is not known yet. The node tells it once it has more than `snapshotsReceived`. */
  private restored: { readonly sizes: TableSizes; readonly snapshotsReceived: number } | null = null;
  private counted: TableSizes | null = null;
  private timers: Timers | null = null;
  // These three belong to the current batch.
  private readonly lockChanges: LockChange[] = [];
  private readonly slotChanges: SlotChange[] = [];
  private readonly others: Report[] = [];

  constructor(
    private readonly tables: () => CoordinationTables,
    private readonly otherSizes: () => OtherSizes = () => ({ sessions: 0, keys: 0, fullness: 0 }),
  ) {}

  /** The events that the tables are ahead of the stream. Null if no events would lead from there to the tables. */
  get untold(): readonly Report[] | null {
    const events = this.unpublished.flatMap((batch) => batch.events);
    const isLoading = this.restored !== null || events.some((each) => each.type === "TablesCounted" && each.isLoaded);
    if (this.audience === null || isLoading) return null;
    return [...events, { type: "LocksChanged", changes: this.lockChanges }, this.slotsChanged(this.slotChanges)];
  }

  /** Publishes in the stream of a node that has not started yet. */
  publishIn(stream: ApplicationStream, plans: Plans, dropped: DroppedTimers): Subscription {
    const takeNews = (batches: number): Report[] => {
      const news = this.unpublished.splice(0, batches).flatMap((batch) => this.newsOf(batch));
      for (const event of news) if (event.type === "TimersFired") dropped.note(event);
      return news;
    };
    const subscription = stream.published.subscribe(() => {
      const { runningState, applied, snapshot, counters } = stream.fold.current;
      if (runningState !== "running") return;
      this.catchUp.noteTurn(stream.fold.current);
      if (this.audience === null) {
        this.audience = { stream, plans };
        this.watchTables();
        this.settleRestored(Math.max(applied.index, this.lastIndex));
      }
      if (counters.snapshotsReceived > (this.restored?.snapshotsReceived ?? Infinity))
        this.settleRestored(snapshot.index);
      // All in one turn, because `tell` calls this function again. A wrapper may cut a batch into thousands.
      let due = 0;
      while ((this.unpublished[due]?.index ?? Infinity) <= applied.index) due += 1;
      if (due > 0) stream.tell(takeNews(due));
    });
    subscription.add(() => {
      this.audience = this.restored = this.tables().listener = null;
      // A node that is stopping still applies entries, and the next start reports none of their drops.
      takeNews(Infinity);
      dropped.close();
    });
    return subscription;
  }

  /** A machine with timers calls it once. */
  watchTimers(timers: Timers): void {
    this.timers = timers;
    timers.fires.subscribe((step) => this.noteFire(step));
  }

  /** The machine calls it when it has replaced its tables. */
  noteLoaded(): void {
    this.lastIndex = 0;
    this.watchTables();
  }

  /** Adds a fact of the log to the events of the current batch. It must be the same on every member. */
  note(event: Report): void {
    if (this.audience !== null) this.others.push(event);
  }

  noteLock(change: LockChange["change"], claim: Claim, place: number, index: LogIndex): void {
    const { name, owner, token, ttlMs } = claim;
    if (name === HISTORY_LOCK) return;
    const user = claim.user === "" ? null : claim.user;
    this.lockChanges.push({ index, name, change, place, owner, user, token, ttlMs });
    if (change === "expired" && token !== null && !isStandIn(claim))
      this.note({ type: "LockExpired", index, name, owner, user, token });
  }

  noteSlot(name: string, old: ScheduleRow | undefined, row: ScheduleRow | undefined, index: LogIndex): void {
    const [before, after] = [old ? progressOf(old) : null, row ? progressOf(row) : null];
    if (!isSame(before, after)) this.slotChanges.push({ index, name, before, after });
  }

  /** The machine calls it after it has applied a batch to the tables. */
  noteBatch(batch: readonly { readonly index: LogIndex }[]): void {
    const index = (this.lastIndex = batch.at(-1)?.index ?? this.lastIndex);
    if (this.audience === null) return;
    if (batch[0] !== undefined) this.settleRestored(batch[0].index - 1);
    const events: Report[] = [];
    while (this.lockChanges.length > 0)
      events.push({ type: "LocksChanged", changes: this.lockChanges.splice(0, MAX_CHANGES) });
    while (this.slotChanges.length > 0) events.push(this.slotsChanged(this.slotChanges.splice(0, MAX_CHANGES)));
    if (this.others.length > 0) events.push(...this.others.splice(0));
    const sizes = this.sizes();
    const facts = events.length > 0 && { facts: { first: batch[0]?.index ?? index, sizes } };
    if (!isSame(sizes, this.counted)) events.push({ type: "TablesCounted", index, isLoaded: false, ...sizes });
    this.counted = sizes;
    if (events.length > 0) this.unpublished.push({ index, events, ...facts });
  }

  /** What this member has missed is no news, so it is told like a snapshot. */
  private newsOf({ index, events, facts, isOnlyNews }: Batch): readonly Report[] {
    if (isOnlyNews === true && index <= this.catchUp.missedThrough) return [];
    if (facts === undefined || facts.first > this.catchUp.missedThrough) return events;
    return [{ type: "TablesCounted", index, isLoaded: true, ...facts.sizes }];
  }

  /** The machine calls it after `noteBatch`, once it has the outcomes of that batch. */
  noteRefused(count: number): void {
    const index = this.lastIndex;
    if (this.audience !== null)
      this.unpublished.push({ index, events: [{ type: "ActionsRefused", index, count }], isOnlyNews: true });
  }

  private noteFire(step: FireStep): void {
    if (step.type === "begun") return;
    const { index, gone, count, failures } = step;
    const failed = failures.length;
    const error = failures[0]?.refusal.slice(0, MAX_ERROR_LENGTH) ?? null;
    const failedNames = failures.slice(0, MAX_CHANGES).map(({ name }) => name.slice(0, MAX_NAME_LENGTH));
    if (gone.length > 0) this.note({ type: "ClientsGone", index, clients: gone });
    if (count > 0) this.note({ type: "TimersFired", index, count, failed, error, ...(failed > 0 && { failedNames }) });
  }

  private watchTables(): void {
    if (this.audience === null) return;
    this.tables().listener = this;
    this.counted = this.sizes();
    const { snapshotsReceived } = this.audience.stream.fold.current.counters;
    this.restored = { sizes: this.counted, snapshotsReceived };
  }

  private settleRestored(index: LogIndex): void {
    if (this.restored === null) return;
    this.unpublished.push({
      index,
      events: [{ type: "TablesCounted", index, isLoaded: true, ...this.restored.sizes }],
    });
    this.restored = null;
  }

  private slotsChanged(changes: readonly SlotChange[]): Report {
    const plans = [...new Set(changes.map(({ name }) => name))].flatMap((name) => {
      const row = this.tables().schedules.get(name);
      const slot = (row && this.audience?.plans.get(name)?.(row.slot)) ?? Infinity;
      return slot < Infinity ? [{ name, slot }] : [];
    });
    return { type: "SlotsChanged", changes, plans };
  }

  private sizes(): TableSizes {
    const { locks, schedules } = this.tables();
    const { sessions, keys, fullness } = this.otherSizes();
    const hidden = locks.lengthOf(HISTORY_LOCK);
    const claims = locks.claimCount - hidden;
    return {
      locks: locks.size - Math.min(1, hidden),
      claims,
      schedules: schedules.size,
      sessions,
      keys,
      timers: this.timers?.size ?? 0,
      fullness: Math.max(
        fullness,
        this.timers?.fullness ?? 0,
        claims / MAX_CLAIMS.all,
        schedules.size / MAX_SCHEDULES.all,
      ),
    };
  }
}

/** A row as people see it. Its `term` may be the random number of a caller. */
export function progressOf({ slot, attempt, term, next }: ScheduleRow): SlotProgress {
  return { lastSlot: term === 0 ? null : slot, attempt, nextSlot: next ?? null };
}

function isSame<T extends object>(a: T | null, b: T | null): boolean {
  if (a === null || b === null) return a === b;
  for (const name in a) if (a[name] !== b[name]) return false;
  return true;
}
