import { fieldsOf, isCount } from "../../base/fields.js";
import {
  COORDINATION_CLEANUP_FORMAT,
  COORDINATION_FORMAT,
  EVOLUTION_FORMAT,
  hasPrototypeRules,
  TIME_FORMAT,
} from "../../base/formats.js";
import { orNull } from "../../base/shapes.js";
import { isOptionalCount, isSecret } from "../coordination/fields.js";
import { isPipeCommand, type PipeCommand } from "../coordination/pipes/commands.js";
import { isScheduleStep, type ScheduleCommand, type ScheduleProgress } from "../coordination/schedule-table.js";
import { type CoordinationCommand, type CoordinationResult, isCoordinationCommand } from "../coordination/tables.js";
import { type FireCommand, isFireCommand } from "../coordination/timer-table.js";
import type { LogIndex, Term } from "../../core/entry.js";
import { isStateChange, type StateChange } from "../reducer/changes.js";
import { LIMITS, type SessionLimits } from "./session-limits.js";
import { isCommandMeta, type CommandMeta, type MetaRefusal } from "./command-meta.js";

/** The log index of the entry that opened the session. It is unique in the cluster. */
export type SessionId = LogIndex;

/**
 * A command of a state machine with sessions. `wallTime` is the proposer's time, ms since 1970. Until the cluster uses
 * format 2 of rxraft, sessions expire by the highest `wallTime` in the log. The proposing node fills in the
 * `SessionLimits` and the `version` (see `prepare`). A program that uses locks, keys or remote stores also has
 * their commands in its log.
 */
export type SessionCommand<C> =
  | ({ readonly type: "openSession"; readonly wallTime: number } & Partial<SessionLimits> & Stamped)
  | ({
      readonly type: "command";
      readonly session: SessionId;
      /** The client numbers the commands of a session from 1. A retry has the same number as the first attempt. */
      readonly sequence: number;
      /**
       * The client no longer needs the results up to and including this sequence number, so the cluster deletes them.
       */
      readonly ackedThrough: number;
      readonly wallTime: number;
      readonly version?: number;
      /** @internal */
      readonly isUnchecked?: true;
      readonly command: C;
    } & Stamped)
  | ({
      readonly type: "keepAlive";
      readonly session: SessionId;
      readonly ackedThrough: number;
      readonly wallTime: number;
    } & Stamped)
  | ({ readonly type: "closeSession"; readonly session: SessionId; readonly wallTime: number } & Stamped)
  /** A command without a session. If the log contains the command twice, it is applied twice. */
  | {
      readonly type: "plain";
      readonly version?: number;
      /** @internal */
      readonly isUnchecked?: true;
      readonly command: C;
    }
  | ScheduleCommand;

export interface Stamped {
  /**
   * The format of rxraft by whose rules this command and all later ones are applied. Only a `command` has 1, 3, 6 or 8.
   * @internal
   */
  readonly format?: 1 | 2 | 3 | 6 | 8;
  /**
   * Counts only from format 2 on.
   * @internal
   */
  readonly terms?: CommandMeta;
}

/** Ends idle sessions, each unless it was used after the given entry. `minute` is for the `KeyTable`. */
export interface ExpiryCommand {
  readonly type: "expire";
  readonly format: typeof COORDINATION_FORMAT;
  readonly sessions: readonly (readonly [id: SessionId, activeIndex: LogIndex])[];
  readonly minute?: number;
}

/** Before the timers fire, it makes the wills of silent sessions due, each unless it was used after the given entry. */
export interface FiringCommand extends FireCommand {
  readonly silent?: ExpiryCommand["sessions"];
}

/** Renews sessions, and so their wills. The secret of a member's session is null. */
export interface StayCommand {
  readonly type: "stay";
  readonly format: typeof TIME_FORMAT;
  readonly sessions: readonly (readonly [id: SessionId, secret: string | null])[];
}

/** Every command in the log of a state machine with sessions. */
export type LoggedCommand<C> =
  SessionCommand<C> | CoordinationCommand | ExpiryCommand | StateChange | FiringCommand | StayCommand | PipeCommand;

/** The result of a `LoggedCommand`. */
export type LoggedResult<R> =
  | SessionResult<R>
  | CoordinationResult
  | { readonly type: "expired" }
  /** `explainKeyLimit` adds the last two fields. */
  | {
      readonly type: "refused";
      readonly reason: MetaRefusal | "stale";
      readonly limit?: number;
      readonly advice?: string;
    }
  /** The action of this key, or of a remote session, was applied before, but its result was too large to keep. */
  | { readonly type: "forgotten"; readonly index: LogIndex; readonly term: Term };

/** A command of the application that a session has numbered. */
export type NumberedCommand<C> = Extract<SessionCommand<C>, { readonly type: "command" }>;

/** The result of a session command. */
export type SessionResult<R> =
  | {
      readonly type: "opened";
      readonly session: SessionId;
      readonly sessionTimeoutMs: number;
      /** A command is refused if its `sequence` exceeds `ackedThrough` by more than this number. */
      readonly maxResultsPerSession: number;
    }
  /** The command was applied. A retry returns the index, term and result of the first entry with this command. */
  | { readonly type: "applied"; readonly index: LogIndex; readonly term: Term; readonly value: R }
  | ({ readonly type: "schedule" } & ScheduleProgress)
  | { readonly type: "kept" }
  | { readonly type: "closed" }
  | { readonly type: "refused"; readonly reason: SessionRefusal };

/**
 * Why a command was refused:
 * - `noSession`: the session has expired, was closed or was never opened.
 * - `acknowledged`: the client has reported with `ackedThrough` that it no longer needs this command's result, so the
 *   result was deleted.
 * - `beyondWindow`: `sequence` is greater than `ackedThrough` by more than `maxResultsPerSession`.
 * - `malformed`: the command is not a valid `SessionCommand`.
 * - `resultLost`: the command was applied, but `resultCodec` can't encode or decode its result, so a retry can't return
 *   the result.
 */
export type SessionRefusal = "noSession" | "acknowledged" | "beyondWindow" | "malformed" | "resultLost";

/**
 * True if a decoded value is a session command. The check is deterministic, so all nodes agree.
 */
export function isSessionCommand(value: unknown): value is LoggedCommand<unknown> {
  const command = fieldsOf(value);
  const isCurrent = isCoordinated(command);
  if (isCurrent && command["terms"] !== undefined && !isCommandMeta(command["terms"])) return false;
  switch (command["type"] as LoggedCommand<unknown>["type"]) {
    case "openSession":
      return (
        isTime(command["wallTime"]) && LIMITS.every((name) => isOptionalCount(command[name]) && command[name] !== 0)
      );
    case "command":
      return (
        isCount(command["session"]) &&
        isCount(command["sequence"]) &&
        command["sequence"] !== 0 &&
        isCount(command["ackedThrough"]) &&
        isTime(command["wallTime"]) &&
        isOptionalCount(command["version"]) &&
        "command" in command
      );
    case "keepAlive":
      return isCount(command["session"]) && isCount(command["ackedThrough"]) && isTime(command["wallTime"]);
    case "closeSession":
      return isCount(command["session"]) && isTime(command["wallTime"]);
    case "plain":
      return isOptionalCount(command["version"]) && "command" in command;
    case "openSchedule":
    case "startSlot":
    case "finishSlot":
      return isScheduleStep(command);
    case "locks":
    case "slots":
      return isCoordinationCommand(command);
    case "expire":
      return isCurrent && isListOfPairs(command["sessions"]) && isOptionalCount(command["minute"]);
    case "initial":
    case "migrate":
      return isStateChange(command);
    case "fire":
      return isListOfPairs(command["silent"] ?? []) && isFireCommand(command);
    case "stay":
      return command["format"] === TIME_FORMAT && isListOfPairs(command["sessions"], orNull(isSecret));
    case "pipe":
      return isPipeCommand(command);
    default:
      return false;
  }
}

/** The terms of a valid command. */
export function metaOf(command: Stamped): CommandMeta | undefined {
  return isCoordinated(command) ? command.terms : undefined;
}

/** True if the rules of format 2 hold for this command. */
export function isCoordinated({ type, format }: { readonly type?: unknown; readonly format?: unknown }): boolean {
  return format === COORDINATION_FORMAT || (hasPrototypeRules(format) && type === "command");
}

/** True if the bounds on the results of clients hold for this command. They came with format 3. */
export function isBounded(command: NumberedCommand<unknown>): boolean {
  return hasPrototypeRules(command.format) && command.terms?.secret !== undefined;
}

/** The format that a command gives the table. The rules of a `command` of format 3 hold for itself alone. */
export function formatOf(command: LoggedCommand<unknown>): number {
  if (command.type === "locks" || command.type === "slots")
    return Math.min(command.format, COORDINATION_CLEANUP_FORMAT);
  if (command.type === "fire" || command.type === "stay" || command.type === "pipe") return TIME_FORMAT;
  if (isCoordinated(command)) return COORDINATION_FORMAT;
  if (command.type === "initial" || command.type === "migrate") return EVOLUTION_FORMAT;
  return command.type === "command" && command.format === 1 ? 1 : 0;
}

export function hasTime<C>(command: LoggedCommand<C>): command is Extract<SessionCommand<C>, { wallTime: number }> {
  const { type } = command;
  return type === "command" || type === "keepAlive" || type === "openSession" || type === "closeSession";
}

/** The version that a command claims to need. The command may be malformed. */
export function versionOf(command: unknown): number {
  const { type, version } = (command ?? {}) as { readonly type?: unknown; readonly version?: unknown };
  const hasVersion = type === "command" || type === "plain" || type === "initial" || type === "migrate";
  return typeof version === "number" && hasVersion ? version : 0;
}

function isListOfPairs(value: unknown, isSecond: (value: unknown) => boolean = isCount): boolean {
  const isPair = (pair: unknown): boolean =>
    Array.isArray(pair) && pair.length === 2 && isCount(pair[0]) && isSecond(pair[1]);
  return Array.isArray(value) && value.every(isPair);
}

function isTime(value: unknown): value is number {
  return typeof value === "number" && Number.isFinite(value) && value >= 0;
}
