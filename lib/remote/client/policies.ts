/**
 * How a client repeats its requests. Two mechanisms get a call past a silent member:
 *
 * - An attempt that stays silent for its `attemptMs` ends, and the next goes to the next URL (`links.ts`).
 * - One URL may be that of a balancer, which can choose the silent member again and again. So within an attempt, a
 *   request is hedged (`hedger.ts`).
 *
 * The attempts of locks and wills follow from their TTL instead, as on a member: see `attemptMsOf`.
 */
import type { Call } from "../member/protocol.js";
import { HandlerError } from "./link-errors.js";

const isLasting = (error: unknown): boolean => error instanceof HandlerError;

export const HELLO_POLICY = { attemptMs: 2_000, isLasting };
export const READ_POLICY = { attemptMs: 3_000, isLasting };
/** A slow commit needs no longer attempt, because the next one waits for the same entry. */
export const ACTION_POLICY = { attemptMs: 2_000, steadyAttempts: 2, isLasting };

/**
 * A copy of an action or of a new claim could take effect after the original was refused. So those are hedged only once
 * their outcome is in doubt anyway. A `wait` is slow on purpose, and the calls of a stream need one particular member.
 */
export function mayHedge(call: Call): boolean {
  if (call.type === "claim" && call.token !== undefined) return true;
  return call.isRepeat ?? ["hello", "query", "read", "release", "schedule", "stay"].includes(call.type);
}
