/** How long a new history grants no lock. `coordination/wait-after-recovery.ts` does the waiting. */
import { EncodingError } from "../../base/errors.js";
import { msgpackCodec } from "../../base/codec/index.js";
import { TTL_MS } from "../../store/coordination/claim.js";
import { type CoordinationView, isCoordinationCommand } from "../../store/coordination/tables.js";
import type { LockWait } from "../../core/configuration.js";
import type { Entry } from "../../core/entry.js";
import { sessionCodec } from "../../store/sessions/session-codec.js";

export type PlannedWait = Omit<LockWait, "afterIndex">;

/** @returns the wait, and the lines that tell the operator of it. */
export function planLockWait(
  chosenMs: number | undefined,
  longestTtlMs: number,
): { readonly wait: PlannedWait; readonly statement: readonly string[] } {
  const usualMs = Math.max(TTL_MS.default, longestTtlMs);
  const ms = chosenMs ?? usualMs;
  const known = `the longest TTL ${longestTtlMs > TTL_MS.default ? "that was found in the data" : "by default"}`;
  const statement = [
    ms === 0
      ? "Locks are granted at once."
      : `No lock is granted for ${ms / 1000} s after the cluster begins to take writes, unless the data has its holder, and that holder renews or releases it.`,
    `A process that holds a lock with a TTL above ${ms / 1000} s may share it with the next holder; ${known} is ${usualMs / 1000} s. Stop such processes first.`,
    "To wait shorter or longer, give --lock-wait-s, or the option lockWaitMs.",
  ];
  return { wait: { ms, isChosen: chosenMs !== undefined }, statement };
}

/** 0 if there is no claim. */
export function longestTtlOf(claims: CoordinationView["claims"]): number {
  return claims.reduce((longest, { ttlMs }) => Math.max(longest, ttlMs), 0);
}

/** The longest TTL that these entries ask for, as far as a codec of rxraft has written them. */
export function longestTtlInLog(entries: readonly Entry[]): number {
  let longest = 0;
  for (const { kind, payload } of entries) {
    const bytes = Buffer.from(payload.buffer, payload.byteOffset, payload.length);
    const command = kind === "command" && bytes.includes("ttlMs") ? commandOf(payload) : null;
    if (!isCoordinationCommand(command) || command.type !== "locks") continue;
    for (const step of command.steps) if (step.type === "claim") longest = Math.max(longest, step.ttlMs);
  }
  return longest;
}

/** Null if the bytes are those of another codec. */
function commandOf(payload: Uint8Array): unknown {
  for (const codec of [sessionCodec(msgpackCodec()), msgpackCodec()]) {
    try {
      return codec.decode(payload);
    } catch (error) {
      if (!(error instanceof EncodingError)) throw error;
    }
  }
  return null;
}
