import type { LogIndex, Term } from "../core/entry.js";
import type { ClaimState } from "./claim.js";
import { COORDINATION_FORMAT, fieldsOf, isOptionalCount } from "./fields.js";
import { type Claim, isLockStep, type LockStep, LockTable } from "./lock-table.js";
import {
  applyToSchedules,
  isScheduleStep,
  lockOfSchedule,
  MAX_SCHEDULES,
  type ScheduleCommand,
  type ScheduleProgress,
  type ScheduleStep,
} from "./schedule-table.js";

/** A step of a schedule that needs no leader. `next` is the slot after this one, for the dashboard. */
export interface ScheduleRequest {
  readonly step: ScheduleStep;
  /** For `startSlot`: the id of the claim that holds the schedule's lock. */
  readonly claim?: string;
  readonly next?: number;
}

export type CoordinationCommand = { readonly format: typeof COORDINATION_FORMAT } & (
  { readonly type: "locks"; readonly steps: readonly LockStep[] } | ({ readonly type: "slots" } & ScheduleRequest)
);

export type CoordinationResult =
  | { readonly type: "locks"; readonly states: readonly ClaimState[] }
  /** `progress` is null if the schedule is new, and the table is full. */
  | { readonly type: "slots"; readonly progress: ScheduleProgress | null };

/** The tables at one moment, as plain data for a snapshot. */
export interface CoordinationView {
  readonly claims: readonly Claim[];
  /** Least recently used first. */
  readonly schedules: readonly (readonly [name: string, progress: ScheduleProgress & { readonly next?: number }])[];
}

export function isCoordinationCommand(value: unknown): value is CoordinationCommand {
  const { format, type, steps } = fieldsOf(value);
  if (format !== COORDINATION_FORMAT) return false;
  return type === "locks"
    ? Array.isArray(steps) && steps.every(isLockStep)
    : type === "slots" && isScheduleRequest(value);
}

export function isScheduleRequest(value: unknown): value is ScheduleRequest {
  const { step, claim = "", next } = fieldsOf(value);
  return isScheduleStep(step) && typeof claim === "string" && claim.length <= 64 && isOptionalCount(next);
}

/** The locks and the schedules. A store has them in its session table, and the key-value service beside its keys. */
export class CoordinationTables {
  readonly locks: LockTable;
  readonly schedules: Map<string, ScheduleProgress & { readonly next?: number }>;

  constructor({ claims, schedules }: CoordinationView = { claims: [], schedules: [] }) {
    this.locks = new LockTable(claims);
    this.schedules = new Map(schedules);
  }

  apply(command: CoordinationCommand, index: LogIndex): CoordinationResult {
    if (command.type === "locks") return { type: "locks", states: this.locks.apply(command.steps, index) };
    return { type: "slots", progress: this.applyRequest(command) };
  }

  /** Applies the command of a leader's schedule. While the schedule's lock is held, the leader can't start a slot. */
  applyOfLeader(command: ScheduleCommand, entryTerm: Term): ScheduleProgress {
    const isLocked = this.locks.holderOf(lockOfSchedule(command.name)) !== undefined;
    const { slot, attempt, term } = applyToSchedules(this.schedules, command, isLocked ? null : entryTerm);
    return { slot, attempt, term };
  }

  view(): CoordinationView {
    return { claims: [...this.locks.claims()], schedules: [...this.schedules] };
  }

  private applyRequest({ step, claim, next }: ScheduleRequest): ScheduleProgress | null {
    const { locks, schedules } = this;
    // The request may come from a client, which must not evict the schedules of others.
    if (!schedules.has(step.name) && schedules.size >= MAX_SCHEDULES) return null;
    const holder = locks.holderOf(lockOfSchedule(step.name));
    const starter = holder !== undefined && holder.id === claim ? holder.token : null;
    const { slot, attempt, term } = applyToSchedules(schedules, step, starter);
    if (next !== undefined) schedules.set(step.name, { slot, attempt, term, next });
    return { slot, attempt, term };
  }
}
