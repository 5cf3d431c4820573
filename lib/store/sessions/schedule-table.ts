import type { Term } from "../../core/entry.js";

/**
 * The state of a schedule's latest slot. A slot is one scheduled run of a job, such as "today at 03:00". All earlier
 * slots have finished or were skipped.
 */
export interface ScheduleProgress {
  /** The time of the slot, ms since 1970. Before the first slot, the time at which the schedule was created. */
  readonly slot: number;
  /** Counts the attempts to run the slot, starting at 1. Reset to 0 when the slot finishes. */
  readonly attempt: number;
  /** The term of the leader that started the latest attempt. */
  readonly term: Term;
}

/**
 * A command that `onSchedule` (jobs/on-schedule.ts) proposes to record a schedule's progress in the replicated state.
 * Its result is the schedule's progress. Repeating a command has no further effect.
 */
export type ScheduleCommand =
  /** Creates the schedule if it does not exist. In this command, `slot` is the schedule's creation time. */
  | { readonly type: "openSchedule"; readonly name: string; readonly slot: number }
  | ({ readonly type: "startSlot"; readonly name: string } & ScheduleProgress)
  | { readonly type: "finishSlot"; readonly name: string; readonly slot: number };

export const MAX_SCHEDULES = 10_000;
export const MAX_NAME_LENGTH = 200;

/**
 * True for a non-empty string of at most `MAX_NAME_LENGTH` characters. A name with a lone surrogate or a byte order
 * mark is rejected, because these characters may not survive a round trip through UTF-8.
 */
export function isScheduleName(name: unknown): name is string {
  return typeof name === "string" && name !== "" && name.length <= MAX_NAME_LENGTH && !/[\p{Cs}\uFEFF]/u.test(name);
}

/**
 * Applies a command to the schedules, which are part of the replicated state. If there are more than `MAX_SCHEDULES`,
 * evicts the least recently used schedule, which is the first entry in the map.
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
      // Only the current leader may start a slot. A deposed leader may forward its command to the new leader, so the
      // command can still reach the log. The command's `term` is then older than the entry's term, and the command is
      // ignored.
      return isNext && term === entryTerm ? { slot, attempt, term } : before;
    }
    case "finishSlot":
      return command.slot === before.slot ? { ...before, attempt: 0 } : before;
  }
}
