import { fieldsOf, isCount } from "../../base/fields.js";
import { CLEAN_STOP_FORMAT, COORDINATION_FORMAT, COORDINATION_CLEANUP_FORMAT } from "../../base/formats.js";
import type { LogIndex, Term } from "../../core/entry.js";
import type { ClaimState } from "./claim.js";
import { type CoordinationFormat, isOptionalCount, isUser } from "./fields.js";
import { isLockStep, type LockStep, type LocksView, LockTable, type LockListener } from "./lock-table.js";
import {
  hasCleanStops,
  isProgress,
  isScheduleName,
  isScheduleStep,
  lockOfSchedule,
  type ScheduleCommand,
  type ScheduleProgress,
  type ScheduleRow,
  type ScheduleStep,
  ScheduleTable,
  type StopSlot,
} from "./schedule-table.js";
import type { Capacity } from "./user-counts.js";

/** A step of a schedule that needs no leader. `next` is the slot after this one, for the dashboard. */
export interface ScheduleRequest {
  readonly step: ScheduleStep;
  /** For `startSlot`: the id of the claim that holds the schedule's lock. */
  readonly claim?: string;
  readonly next?: number;
  /** An attempt that was stopped cleanly. A member that can't record that applies `step` instead. */
  readonly stopped?: ScheduleProgress;
}

export type CoordinationCommand =
  | { readonly type: "locks"; readonly format: CoordinationFormat; readonly steps: readonly LockStep[] }
  | SlotsCommand
  | { readonly type: "slots"; readonly format: typeof CLEAN_STOP_FORMAT; readonly step: StopSlot }
  /** An operator's step, which no client can ask for. `slot` is the time of the reset. */
  | {
      readonly type: "slots";
      readonly format: typeof COORDINATION_CLEANUP_FORMAT;
      readonly step: { readonly type: "resetSchedule"; readonly name: string; readonly slot: number };
    };

type SlotsCommand = { readonly type: "slots" } & Omit<ScheduleRequest, "stopped"> &
  (
    | { readonly format: typeof COORDINATION_FORMAT }
    | { readonly format: typeof COORDINATION_CLEANUP_FORMAT; readonly user: string }
  );

export type CoordinationResult =
  | { readonly type: "locks"; readonly states: readonly ClaimState[] }
  /** `progress` is null if the table has no such schedule. `limit` then says why it has no room for it. */
  | { readonly type: "slots"; readonly progress: ScheduleProgress | null; readonly limit?: keyof Capacity };

/** The tables at one moment, as plain data for a snapshot. */
export interface CoordinationView extends LocksView {
  /** Least recently used first. */
  readonly schedules: readonly (readonly [name: string, row: ScheduleRow])[];
}

/** Hears of the changes of both tables. A row is undefined before it is made, and after it is dropped. */
interface TablesListener extends LockListener {
  noteSlot(name: string, before: ScheduleRow | undefined, after: ScheduleRow | undefined, index: LogIndex): void;
}

export function isCoordinationCommand(value: unknown): value is CoordinationCommand {
  const { format, type, steps, step, user } = fieldsOf(value);
  if (format === CLEAN_STOP_FORMAT) return type === "slots" && isStop(step);
  if (format !== COORDINATION_FORMAT && format !== COORDINATION_CLEANUP_FORMAT) return false;
  if (type === "locks") return Array.isArray(steps) && steps.every(isLockStep);
  if (type !== "slots") return false;
  if (format === COORDINATION_FORMAT) return isScheduleRequest(value);
  return isReset(step) || (isScheduleRequest(value) && isUser(user));
}

export function isScheduleRequest(value: unknown): value is ScheduleRequest {
  const { step, claim = "", next, stopped } = fieldsOf(value);
  if (stopped !== undefined && !isProgress(stopped)) return false;
  return isScheduleStep(step) && typeof claim === "string" && claim.length <= 64 && isOptionalCount(next);
}

function isStop(step: unknown): boolean {
  const { type, name } = fieldsOf(step);
  return type === "stopSlot" && isScheduleName(name) && isProgress(step);
}

function isReset(step: unknown): boolean {
  const { type, name, slot } = fieldsOf(step);
  return type === "resetSchedule" && isScheduleName(name) && isCount(slot);
}

/** The lowest format of rxraft whose members know all that is in these tables. */
export function formatOfTables({ released, schedules }: CoordinationView): number {
  if (hasCleanStops(schedules)) return CLEAN_STOP_FORMAT;
  return released !== undefined || schedules.some(([, row]) => "user" in row)
    ? COORDINATION_CLEANUP_FORMAT
    : COORDINATION_FORMAT;
}

/** The locks and the schedules. A store has them in its session table, and the key-value service beside its keys. */
export class CoordinationTables {
  readonly locks: LockTable;
  readonly schedules: ScheduleTable;
  /** The entry that is being applied. */
  private index: LogIndex = 0;

  constructor(view: CoordinationView = { claims: [], schedules: [] }) {
    this.locks = new LockTable(view);
    this.schedules = new ScheduleTable(view.schedules);
  }

  set listener(listener: TablesListener | null) {
    this.locks.listener = listener;
    this.schedules.onChange = listener && ((name, before, after) => listener.noteSlot(name, before, after, this.index));
  }

  apply(command: CoordinationCommand, index: LogIndex): CoordinationResult {
    this.index = index;
    if (command.type === "locks")
      return { type: "locks", states: this.locks.apply(command.steps, index, command.format) };
    const { step } = command;
    if (step.type === "resetSchedule") return { type: "slots", progress: this.schedules.reset(step.name, step.slot) };
    if (step.type === "stopSlot") return { type: "slots", progress: this.schedules.countStop(step) };
    return this.applyRequest(command as SlotsCommand);
  }

  /** Applies the command of a leader's schedule. While the schedule's lock is held, the leader can't start a slot. */
  applyOfLeader(command: ScheduleCommand, entryTerm: Term, index: LogIndex): ScheduleProgress {
    this.index = index;
    this.schedules.makeRoomFor(command.name, "", () => true);
    return this.schedules.apply(command, this.isFree(command.name) ? entryTerm : null, {});
  }

  view(): CoordinationView {
    return { ...this.locks.view(), schedules: this.schedules.rows() };
  }

  private applyRequest(command: SlotsCommand): CoordinationResult {
    const { locks, schedules } = this;
    const { step, claim, next } = command;
    const asker = command.format === COORDINATION_CLEANUP_FORMAT ? command.user : null;
    // In the earlier format, users have no share. So a request, which may come from a client, must not drop anything.
    // A user must not drop a schedule of the service: that of a leader holds no lock, and would miss its slot.
    const mayDrop = (name: string): boolean =>
      asker !== null && this.isFree(name) && (asker === "" || (schedules.get(name)?.user ?? "") !== "");
    const limit = schedules.makeRoomFor(step.name, asker ?? "", mayDrop);
    if (limit !== null) return { type: "slots", progress: null, limit };
    // A schedule counts for the user who has created it, until a member or a client with a role uses it.
    const known = schedules.get(step.name);
    const user = known === undefined || asker === "" ? asker : (known.user ?? "");
    const notes = { ...(next !== undefined && { next }), ...(asker !== null && user !== null && { user }) };
    const holder = locks.holderOf(lockOfSchedule(step.name));
    const starter = holder !== undefined && holder.id === claim ? holder.token : null;
    return { type: "slots", progress: schedules.apply(step, starter, notes) };
  }

  private isFree(schedule: string): boolean {
    return this.locks.holderOf(lockOfSchedule(schedule)) === undefined;
  }
}
