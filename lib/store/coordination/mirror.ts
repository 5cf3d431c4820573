import type { LockChange, SlotChange, SlotProgress } from "../../core/application-events.js";
import type { Report } from "../../events/outbox.js";
import type { OpenStream } from "./open-streams.js";

/** The tables of one member as plain data. They have no ids of claims, because whoever knows one can release the claim. */
export interface Rows {
  /** Those of one lock are in the order of its queue, the holder first. */
  readonly claims: readonly ClaimRow[];
  readonly schedules: readonly (SlotProgress & { readonly name: string })[];
  readonly streams: readonly OpenStream[];
}

export type ClaimRow = Pick<LockChange, "name" | "owner" | "user" | "token" | "ttlMs">;
export type TableEvent = Report<"LocksChanged" | "SlotsChanged" | "StreamsChanged">;

export function isTableEvent<E extends { readonly type: string }>(event: E): event is E & TableEvent {
  return event.type === "LocksChanged" || event.type === "SlotsChanged" || event.type === "StreamsChanged";
}

/** A copy of a member's locks, schedules and streams, which its events move forwards and backwards. */
export class Mirror {
  /** For each lock its claims, the holder first. No queue is empty. */
  readonly locks = new Map<string, ClaimRow[]>();
  readonly schedules = new Map<string, SlotProgress>();
  /** By `client`. Each handler of a member may have a stream of the same client. */
  readonly streams = new Map<string, OpenStream[]>();

  add({ claims = [], schedules = [], streams = [] }: Partial<Rows>): this {
    for (const claim of claims) insert(this.locks, claim.name, Infinity, claim);
    for (const { name, ...progress } of schedules) this.schedules.set(name, progress);
    for (const stream of streams) insert(this.streams, stream.client, Infinity, stream);
    return this;
  }

  rows(): Rows {
    return {
      claims: [...this.locks.values()].flat(),
      schedules: [...this.schedules].map(([name, progress]) => ({ name, ...progress })),
      streams: [...this.streams.values()].flat(),
    };
  }

  apply(event: TableEvent): void {
    switch (event.type) {
      case "LocksChanged":
        return event.changes.forEach((change) => this.changeLock(change, true));
      case "StreamsChanged":
        return event.changes.forEach(({ change, ...stream }) => this.changeStream(stream, change === "opened"));
      case "SlotsChanged":
        for (const { name, after } of event.changes) this.setSchedule(name, after);
        for (const { name, slot } of event.plans) this.plan(name, slot);
    }
  }

  /** Takes back the event that has led to the present tables. */
  undo(event: TableEvent): void {
    switch (event.type) {
      case "LocksChanged":
        return event.changes.toReversed().forEach((change) => this.changeLock(change, false));
      case "StreamsChanged":
        return event.changes
          .toReversed()
          .forEach(({ change, ...stream }) => this.changeStream(stream, change === "closed"));
      case "SlotsChanged": {
        const planned = new Set(event.plans.map(({ name }) => name));
        for (const change of event.changes.toReversed()) this.undoSlot(change, planned.has(change.name));
      }
    }
  }

  private changeLock({ name, change, place, owner, user, token, ttlMs }: LockChange, isForwards: boolean): void {
    const claim = { name, owner, user, token, ttlMs };
    const isArrival = change === "queued" || change === "granted";
    if (change === "granted" && place > 0)
      this.locks.get(name)?.splice(0, 1, isForwards ? claim : { ...claim, token: null });
    else if (isArrival === isForwards) insert(this.locks, name, place, claim);
    else remove(this.locks, name, place);
  }

  private changeStream(stream: OpenStream, isOpen: boolean): void {
    if (isOpen) insert(this.streams, stream.client, Infinity, stream);
    else remove(this.streams, stream.client, 0);
  }

  /** The log lacks the next slot of a leader's schedule, and the event has only the new plan. The old one follows from it. */
  private undoSlot({ name, before }: SlotChange, isPlanned: boolean): void {
    const now = this.schedules.get(name);
    this.setSchedule(name, before);
    if (isPlanned && now !== undefined && before?.nextSlot === null)
      this.plan(name, now.lastSlot === before.lastSlot ? now.nextSlot : now.lastSlot);
  }

  private plan(name: string, nextSlot: number | null): void {
    const progress = this.schedules.get(name);
    if (progress !== undefined) this.schedules.set(name, { ...progress, nextSlot });
  }

  private setSchedule(name: string, progress: SlotProgress | null): void {
    if (progress === null) this.schedules.delete(name);
    else this.schedules.set(name, progress);
  }
}

function insert<T>(lists: Map<string, T[]>, key: string, place: number, item: T): void {
  const list = lists.get(key) ?? [];
  list.splice(place, 0, item);
  lists.set(key, list);
}

function remove(lists: Map<string, unknown[]>, key: string, place: number): void {
  const list = lists.get(key);
  list?.splice(place, 1);
  if (list?.length === 0) lists.delete(key);
}
