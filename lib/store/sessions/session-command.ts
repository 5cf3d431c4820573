import type { LogIndex, Term } from "../../core/entry.js";
import { isScheduleName, type ScheduleCommand, type ScheduleProgress } from "./schedule-table.js";
import type { SessionLimits } from "./session-table.js";

/** The log index of the entry that opened the session. It is unique in the cluster. */
export type SessionId = LogIndex;

/**
 * A command of a state machine with sessions. `wallTime` is the proposer's time, ms since 1970. To decide when sessions
 * expire, the state machine treats the highest `wallTime` in the log as the current time. The proposing node fills in
 * the `SessionLimits` and the `version` (see `prepare`).
 */
export type SessionCommand<C> =
  | ({ readonly type: "openSession"; readonly wallTime: number } & Partial<SessionLimits>)
  | {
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
      /**
       * The format of rxraft by whose rules this command and all later ones are applied.
       * @internal
       */
      readonly format?: 1;
      /** @internal */
      readonly isUnchecked?: true;
      readonly command: C;
    }
  | {
      readonly type: "keepAlive";
      readonly session: SessionId;
      readonly ackedThrough: number;
      readonly wallTime: number;
    }
  | { readonly type: "closeSession"; readonly session: SessionId; readonly wallTime: number }
  /** A command without a session. If the log contains the command twice, it is applied twice. */
  | {
      readonly type: "plain";
      readonly version?: number;
      /** @internal */
      readonly isUnchecked?: true;
      readonly command: C;
    }
  | ScheduleCommand;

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

export const LIMITS = ["sessionTimeoutMs", "maxSessions", "maxResultsPerSession"] as const;

/**
 * True if a decoded value is a session command. The check is deterministic, so all nodes agree.
 */
export function isSessionCommand(value: unknown): value is SessionCommand<unknown> {
  if (typeof value !== "object" || value === null) return false;
  const command = value as Readonly<Record<string, unknown>>;
  switch (command["type"] as SessionCommand<unknown>["type"]) {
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
    case "finishSlot":
      return isScheduleName(command["name"]) && isCount(command["slot"]);
    case "startSlot":
      return (
        isScheduleName(command["name"]) &&
        isCount(command["slot"]) &&
        isCount(command["attempt"]) &&
        isCount(command["term"])
      );
    default:
      return false;
  }
}

export function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}

function isOptionalCount(value: unknown): boolean {
  return value === undefined || isCount(value);
}

function isTime(value: unknown): value is number {
  return typeof value === "number" && Number.isFinite(value) && value >= 0;
}
