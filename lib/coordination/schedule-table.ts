import type { Term } from "../core/entry.js";
import { fieldsOf, isCount, isName } from "./fields.js";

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

export const MAX_SCHEDULES = 10_000;
export const MAX_NAME_LENGTH = 200;

export function isScheduleName(name: unknown): name is string {
  return isName(name, MAX_NAME_LENGTH);
}

export function isScheduleStep(value: unknown): value is ScheduleStep {
  const { type, name, slot, attempt, term } = fieldsOf(value);
  if (!isScheduleName(name) || !isCount(slot)) return false;
  if (type === "startSlot") return isCount(attempt) && isCount(term);
  return type === "takeSlot" ? isCount(term) : type === "openSchedule" || type === "finishSlot";
}

/** The lock under which a schedule with `anywhere` runs. */
export function lockOfSchedule(name: string): string {
  return `schedule/${name}`;
}

/**
 * Applies a command to the schedules, which are part of the replicated state. If there are more than `MAX_SCHEDULES`,
 * evicts the least recently used schedule, which is the first entry in the map.
 * @param starter the only `term` with which a slot may start now; null if none may start.
 */
export function applyToSchedules(
  schedules: Map<string, ScheduleProgress>,
  command: ScheduleStep,
  starter: number | null,
): ScheduleProgress {
  const first = { slot: command.type === "takeSlot" ? 0 : command.slot, attempt: 0, term: 0 };
  const after = progressAfter(schedules.get(command.name) ?? first, command, starter);
  schedules.delete(command.name);
  schedules.set(command.name, after);
  for (const name of schedules.keys()) {
    if (schedules.size <= MAX_SCHEDULES) break;
    schedules.delete(name);
  }
  return after;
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
