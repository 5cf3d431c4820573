/**
 * How long a client waits for a member, and how many requests it makes. Two mechanisms get a call past a silent member:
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
/** The shortest attempt to open a session, however little time its caller has. */
export const MIN_OPENING_MS = 250;
/** For the functions `token` and `headers`. */
export const LOOKUP_MS = 5_000;
/** The time that a request without a caller allows for its credentials: for another lookup that hangs, and for its own. */
export const CREDENTIALS_MS = 2 * LOOKUP_MS;
export const CLOSE_MS = 500;
/** For a call that renews a stream, or changes its queries. */
export const UPKEEP_MS = 2_000;

/** The requests with queries of one user, of whom a member takes 32 by default. A page may have only six connections. */
export const QUERY_REQUESTS = { first: 4, rest: 24, restInPage: 6 };
/** The requests that the actions of one batch have side by side if their credentials differ. */
export const ACTION_REQUESTS = { usual: 64, withFewConnections: 4 };
/** After this time without a request, a `Batcher` may begin one more. It is the earliest second attempt at a claim. */
export const SLOW_MS = 200;
/** The same for repeated actions. It leaves a page connections for its locks while commits are slow. */
export const REPEATS_GAP_MS = 1_500;

/** The first copy of a request leaves after `first`. The next replaces it after `next`, and each gets more time. */
export const HEDGE_MS = { first: 1_200, next: 400, growth: 1.25 };
/** The copies that a link may send in vain: so many at once, and then one in each period. */
export const HEDGE_BUDGET = { burst: 10, periodMs: 1_000 };
/** After a copy has overtaken its original, the URL is taken to have a silent member for this long. */
export const SUSPICION_MS = 30_000;

/** A stream that is silent for this long has failed. */
export const SILENCE_MS = 5_000;
/** The pauses between streams that fail. An answer to any call shortens a pause to `afterAnswer`. */
export const STREAM_PAUSE_MS = { first: 50, max: 5_000, afterAnswer: 250 };
/** For how long a store bears refusals after they have ended its subscriptions once. It paces a `retry()`. */
export const RESUMED_PATIENCE_MS = 1_000;
/** The pauses between the probes of a stale store that follows nothing. */
export const PROBE_PAUSE_MS = { first: 1_000, max: 5_000 };

/**
 * A copy of an action or of a new claim could take effect after the original was refused. So those are hedged only once
 * their outcome is in doubt anyway. A `wait` is slow on purpose, and the calls of a stream need one particular member.
 */
export function mayHedge(call: Call): boolean {
  if (call.type === "claim" && call.token !== undefined) return true;
  return call.isRepeat ?? ["hello", "query", "read", "release", "schedule", "stay"].includes(call.type);
}
