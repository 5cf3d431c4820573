import { fieldsOf, isCount } from "../../base/fields.js";
import type { Term } from "../../core/entry.js";
import { invariant } from "../../core/invariant.js";
import { isName } from "./fields.js";
import { type Capacity, UserCounts } from "./user-counts.js";

/**
 * The state of a schedule's latest slot. A slot is one scheduled run of a job, such as "today at 03:00". All earlier
 * slots have finished or were skipped.
 */
export interface ScheduleProgress {
  /** The time of the slot, ms since 1970. Before the first slot, the time at which the schedule was created. */
  readonly slot: number;
  /** Counts the attempts to run the slot, starting at 1. Reset to 0 when the slot finishes. */
  readonly attempt: number;
  /** The term of the leader that started the latest attempt, or the fencing token of the lock's holder. */
  readonly term: Term;
}

/**
 * A command that `onSchedule` proposes to record a schedule's progress in the replicated state.
 * Its result is the schedule's progress. Repeating a command has no further effect.
 */
export type ScheduleCommand =
  /** Creates the schedule if it does not exist. In this command, `slot` is the schedule's creation time. */
  | { readonly type: "openSchedule"; readonly name: string; readonly slot: number }
  | ({ readonly type: "startSlot"; readonly name: string } & ScheduleProgress)
  | { readonly type: "finishSlot"; readonly name: string; readonly slot: number };

/** Gives a slot to the first who asks, and finishes it at once. `term` is a random number that names the asker. */
interface TakeSlot {
  readonly type: "takeSlot";
  readonly name: string;
  readonly slot: number;
  readonly term: number;
}

export type ScheduleStep = ScheduleCommand | TakeSlot;

/** Says that this attempt has ended only because its job or its store was stopped. */
export interface StopSlot extends ScheduleProgress {
  readonly type: "stopSlot";
  readonly name: string;
}

export interface ProgressWithStops extends ScheduleProgress {
  /** The attempts at the unfinished slot that a `StopSlot` has ended. Missing if there are none. */
  readonly cleanStops?: { readonly count: number; readonly lastAttempt: number };
}

/** A schedule in the table. It never changes, so a snapshot can share it. */
export interface ScheduleRow extends ProgressWithStops {
  /** The slot after this one, for the dashboard. */
  readonly next?: number;
  /** Whose share the row counts towards. Only an entry of `COORDINATION_CLEANUP_FORMAT` says so. */
  readonly user?: string;
}

/** A name and a user have at most 256 characters, so a row takes less than 2 kB, and all less than 20 MB. */
export const MAX_SCHEDULES: Capacity = { all: 10_000, ofUser: 100 };
export const MAX_NAME_LENGTH = 200;

export function isScheduleName(name: unknown): name is string {
  return isName(name, MAX_NAME_LENGTH);
}

export function isScheduleStep(value: unknown): value is ScheduleStep {
  const { type, name, slot, term } = fieldsOf(value);
  if (!isScheduleName(name) || !isCount(slot)) return false;
  if (type === "startSlot") return isProgress(value);
  return type === "takeSlot" ? isCount(term) : type === "openSchedule" || type === "finishSlot";
}

export function isProgress(value: unknown): value is ScheduleProgress {
  const { slot, attempt, term } = fieldsOf(value);
  return isCount(slot) && isCount(attempt) && isCount(term);
}

export function isSameAttempt(one: ScheduleProgress, other: ScheduleProgress): boolean {
  return one.slot === other.slot && one.attempt === other.attempt && one.term === other.term;
}

/** True if only a member with `CLEAN_STOP_FORMAT` can read these rows. */
export function hasCleanStops(rows: readonly (readonly [name: string, row: ScheduleRow])[]): boolean {
  return rows.some(([, row]) => row.cleanStops !== undefined);
}

/** The lock under which a schedule with `anywhere` runs. */
export function lockOfSchedule(name: string): string {
  return `schedule/${name}`;
}

/** The schedules, as part of the replicated state. */
export class ScheduleTable {
  /** Hears of each row that is set or dropped. */
  onChange: ((name: string, before: ScheduleRow | undefined, after: ScheduleRow | undefined) => void) | null = null;
  /** Least recently used first. */
  private readonly byName = new Map<string, ScheduleRow>();
  private readonly tally = new UserCounts(MAX_SCHEDULES);

  constructor(rows: Iterable<readonly [name: string, row: ScheduleRow]> = []) {
    for (const [name, row] of rows) this.set(name, row);
  }

  get size(): number {
    return this.byName.size;
  }

  get(name: string): ScheduleRow | undefined {
    return this.byName.get(name);
  }

  /** Least recently used first. */
  rows(): [name: string, row: ScheduleRow][] {
    return [...this.byName];
  }

  /**
   * Drops the least recently used schedule that `mayDrop` accepts, if `name` is new and would exceed a limit. A user
   * whose share is full loses one of its own.
   * @returns the limit that still stands in the way; null if there is room.
   */
  makeRoomFor(name: string, user: string, mayDrop: (name: string) => boolean): keyof Capacity | null {
    const limit = this.byName.has(name) ? null : this.tally.exceeded(user);
    if (limit === null) return null;
    for (const [other, row] of this.byName) {
      if ((limit === "ofUser" && row.user !== user) || !mayDrop(other)) continue;
      this.onChange?.(other, row, undefined);
      this.delete(other);
      return null;
    }
    return limit;
  }

  /**
   * Applies a step. A new schedule must have room.
   * @param starter the only `term` with which a slot may start now; null if none may start.
   */
  apply(
    step: ScheduleStep,
    starter: number | null,
    notes: Omit<ScheduleRow, keyof ProgressWithStops>,
  ): ProgressWithStops {
    const before = this.byName.get(step.name) ?? {
      slot: step.type === "takeSlot" ? 0 : step.slot,
      attempt: 0,
      term: 0,
    };
    const { slot, attempt, term } = progressAfter(before, step, starter);
    invariant(slot >= before.slot, () => `the schedule ${JSON.stringify(step.name)} would go back to the slot ${slot}`);
    const { cleanStops } = before;
    const progress = { slot, attempt, term, ...(attempt > 0 && cleanStops && { cleanStops }) };
    this.set(step.name, { ...progress, ...notes });
    return progress;
  }

  /** Counts the stop once, and only if its attempt is the latest. Returns null if there is no such schedule. */
  countStop(step: StopSlot): ScheduleProgress | null {
    const row = this.byName.get(step.name);
    if (row === undefined) return null;
    const { slot, attempt, term, cleanStops: { count, lastAttempt } = { count: 0, lastAttempt: 0 } } = row;
    if (isSameAttempt(step, row) && attempt > lastAttempt)
      this.set(step.name, { ...row, cleanStops: { count: count + 1, lastAttempt: attempt } });
    return { slot, attempt, term };
  }

  /** Lets a schedule go on as if it was created at `time`. Returns null if there is no such schedule. */
  reset(name: string, time: number): ScheduleProgress | null {
    const row = this.byName.get(name);
    if (row === undefined) return null;
    const progress = { slot: time, attempt: 0, term: 0 };
    this.set(name, row.user === undefined ? progress : { ...progress, user: row.user });
    return progress;
  }

  private set(name: string, row: ScheduleRow): void {
    this.onChange?.(name, this.byName.get(name), row);
    this.delete(name);
    invariant(this.tally.size < MAX_SCHEDULES.all, () => `there is no room for the schedule ${JSON.stringify(name)}`);
    this.byName.set(name, row);
    this.tally.add(row.user ?? "");
  }

  private delete(name: string): void {
    const row = this.byName.get(name);
    if (row === undefined) return;
    this.byName.delete(name);
    this.tally.remove(row.user ?? "");
  }
}

function progressAfter(before: ScheduleProgress, command: ScheduleStep, starter: number | null): ScheduleProgress {
  switch (command.type) {
    case "openSchedule":
      return before;
    case "startSlot": {
      const { slot, attempt, term } = command;
      const isNext = before.attempt === 0 ? slot > before.slot : slot === before.slot && attempt > before.attempt;
      // A deposed leader may forward its command to the new leader, so the command can still reach the log. So can the
      // command of a former holder of the lock.
      return isNext && term === starter ? { slot, attempt, term } : before;
    }
    case "finishSlot":
      return command.slot === before.slot ? { ...before, attempt: 0 } : before;
    case "takeSlot": {
      const { slot, term } = command;
      return before.attempt === 0 && slot > before.slot ? { slot, attempt: 0, term } : before;
    }
  }
}
