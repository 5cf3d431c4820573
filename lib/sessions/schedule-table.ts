import type { Term } from "../core/entry.js";

/** The latest slot of a schedule. All earlier slots are finished or skipped. */
export interface ScheduleProgress {
  /** The time of the slot, ms since 1970. Before the first slot, the time at which the schedule was created. */
  readonly slot: number;
  /** The number of the latest attempt to run the slot, from 1. It is 0 once the slot is finished. */
  readonly attempt: number;
  /** The term of the leader that started the latest attempt. */
  readonly term: Term;
}

/** A command of `onSchedule`. Its result is the schedule's progress. Repeating a command has no further effect. */
export type ScheduleCommand =
  /** Creates the schedule if it does not exist. `slot` is the time of its creation. */
  | { readonly type: "openSchedule"; readonly name: string; readonly slot: number }
  | ({ readonly type: "startSlot"; readonly name: string } & ScheduleProgress)
  | { readonly type: "finishSlot"; readonly name: string; readonly slot: number };

export const MAX_SCHEDULES = 10_000;
export const MAX_NAME_LENGTH = 200;

/** True for a text that is short enough and survives UTF-8: it has no half of a surrogate pair and no byte order mark. */
export function isScheduleName(name: unknown): name is string {
  return typeof name === "string" && name !== "" && name.length <= MAX_NAME_LENGTH && !/[\p{Cs}\uFEFF]/u.test(name);
}

/**
 * Applies a command to the schedules, which are part of the replicated state. Beyond `MAX_SCHEDULES`, deletes the
 * schedule that was unused for the longest time. That schedule comes first in the map.
 * @param entryTerm the term of the command's log entry.
 */
export function applyToSchedules(
  schedules: Map<string, ScheduleProgress>,
  command: ScheduleCommand,
  entryTerm: Term,
): ScheduleProgress {
  const before = schedules.get(command.name) ?? { slot: command.slot, attempt: 0, term: 0 };
  const after = progressAfter(before, command, entryTerm);
  schedules.delete(command.name);
  schedules.set(command.name, after);
  for (const name of schedules.keys()) {
    if (schedules.size <= MAX_SCHEDULES) break;
    schedules.delete(name);
  }
  return after;
}

function progressAfter(before: ScheduleProgress, command: ScheduleCommand, entryTerm: Term): ScheduleProgress {
  switch (command.type) {
    case "openSchedule":
      return before;
    case "startSlot": {
      const { slot, attempt, term } = command;
      const isNext = before.attempt === 0 ? slot > before.slot : slot === before.slot && attempt > before.attempt;
      // A former leader's command may be forwarded to its successor. The former leader must not start a slot.
      return isNext && term === entryTerm ? { slot, attempt, term } : before;
    }
    case "finishSlot":
      return command.slot === before.slot ? { ...before, attempt: 0 } : before;
  }
}
