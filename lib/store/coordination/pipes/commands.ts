/** What the log holds for pipes. None of these entries is a transition. */
import { fieldsOf, isCount } from "../../../base/fields.js";
import { PIPE_FORMAT } from "../../../base/formats.js";
import type { LogIndex } from "../../../core/entry.js";
import { isLockProof, type LockProof } from "../claim.js";
import { isName } from "../fields.js";
import type { Position } from "./rows.js";

export const MAX_PIPES = 64;
export const MAX_PIPE_NAME = 200;
export const BACKLOG_BYTES = { min: 4 << 10, max: 1 << 30, default: 64 << 20 } as const;

/** A command with a `lock` has no effect unless that is still held. */
export type PipeCommand = { readonly type: "pipe"; readonly format: typeof PIPE_FORMAT } & PipeStep;

export type PipeStep = { readonly name: string; readonly lock?: LockProof } & (
  | /** Starts a pipe, unless it exists. Only the holder of the lock changes the bound of one that does. */
    { readonly step: "open"; readonly maxBytes: number }
    /** With `isStuck`, the holder tells an operator that the next value fails or hangs alone. That changes no state. */
  | ({ readonly step: "save"; readonly isStuck?: true } & Progress)
  | { readonly step: "reset" }
);

/** How far a pipe has delivered. */
export interface Progress extends Position {
  /** The entry that has started the pipe. After a reset, the same name has another. */
  readonly startIndex: LogIndex;
  /** The number of transitions that the journal has had through this position. */
  readonly count: number;
  /** The number of transitions in the gaps so far. */
  readonly missed: number;
}

export function isPipeCommand(value: unknown): value is PipeCommand {
  const fields = fieldsOf(value);
  if (fields["type"] !== "pipe") return false;
  const { format, name, lock, step, maxBytes, startIndex, index, nth, count, missed } = fields;
  if (format !== PIPE_FORMAT || !isName(name, MAX_PIPE_NAME) || !(lock === undefined || isLockProof(lock)))
    return false;
  if (step === "open") return isCount(maxBytes) && maxBytes >= BACKLOG_BYTES.min && maxBytes <= BACKLOG_BYTES.max;
  return step === "reset" || (step === "save" && [startIndex, index, nth, count, missed].every(isCount));
}

export function lockOfPipe(name: string): string {
  return `pipe/${name}`;
}

export function isLockOfPipe(lock: string): boolean {
  return lock.startsWith(lockOfPipe(""));
}
