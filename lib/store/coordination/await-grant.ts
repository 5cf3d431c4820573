import { TimeoutError } from "../../base/errors.js";
import type { Limits } from "../../base/limits.js";
import type { CallSignal } from "../../base/ports.js";
import { pause } from "../../base/waits.js";
import { claimantText } from "../../events/words.js";
import { type ClaimRequest, tooManyClaims } from "./claim.js";
import type { Coordinator } from "./coordinator.js";
import { hedged } from "./hedging.js";
import { attemptMsOf, type Moment, msSince, RENEWAL_SHARE } from "./lock.js";
import type { ClockAndRandom } from "./clock-and-random.js";

/** Proxies end a request that is silent for 30 or 60 s. */
export const MAX_WAIT_MS = 20_000;
/** A caller gives up after this many late grants. Its requests renew the claim, so it would keep the lock from all. */
const MAX_LATE_GRANTS = 3;

interface GrantParts extends ClockAndRandom {
  readonly coordinator: Coordinator;
  /** Called when a request has got no answer. */
  readonly onDoubt: () => void;
  readonly signal: CallSignal;
  /** The time limit until the cluster has queued the claim. */
  readonly answerMs: number;
  readonly timeoutMs: number;
}

/**
 * Makes a claim, and renews it until it holds the lock. A claim that has lapsed meanwhile goes to the end of the queue.
 * @returns the token, and when the last confirmed request was sent; null if a try has found the lock taken.
 */
export async function awaitGrant(
  request: ClaimRequest,
  parts: GrantParts,
): Promise<{ readonly token: number; readonly sent: Moment } | null> {
  const { coordinator, clock, signal, answerMs, timeoutMs, onDoubt } = parts;
  const startedAt = clock.now();
  const deadline = startedAt + timeoutMs;
  let limits: Limits = { operation: "lock", deadline: clock.now() + answerMs, timeoutMs: answerMs, signal };
  for (let lateGrants = 0; ;) {
    const { answer: state, sent } = await hedged(
      (attempt, slowMs) => coordinator.claim({ ...request, slowMs }, attempt),
      limits,
      parts,
      { attemptMs: attemptMsOf(request.ttlMs), onDoubt },
    );
    limits = { ...limits, deadline, timeoutMs };
    if (state.type === "full") throw tooManyClaims(state.limit);
    if (state.type === "absent") {
      if (request.isTry === true) return null;
      continue;
    }
    const renewAt = Math.min(deadline, sent.at + RENEWAL_SHARE * request.ttlMs);
    const token = state.type === "held" ? state.token : await listenForGrant(request, state.index, renewAt, parts);
    // A grant that comes late leaves too little time for its renewal. The next request confirms it anew.
    if (token !== null && msSince(sent, clock) < request.ttlMs / 2) return { token, sent };
    lateGrants = token === null ? 0 : lateGrants + 1;
    if (lateGrants >= MAX_LATE_GRANTS)
      throw new TimeoutError("lock", clock.now() - startedAt, {
        diagnosis: `the cluster takes more than half the TTL of ${request.ttlMs} ms to answer; raise ttlMs`,
      });
    if (state.type === "queued" && clock.now() >= deadline)
      throw new TimeoutError("lock", timeoutMs, {
        diagnosis: `${claimantText(state.holder, state.user)} holds ${JSON.stringify(request.name)}`,
      });
  }
}

/** Resolves with the token, or with null when the claim should be renewed. */
async function listenForGrant(
  { name, id, ttlMs }: ClaimRequest,
  index: number,
  until: number,
  { coordinator, clock, signal }: GrantParts,
): Promise<number | null> {
  const attemptMs = attemptMsOf(ttlMs);
  while (!signal.aborted && clock.now() < until) {
    const waitMs = Math.ceil(Math.min(MAX_WAIT_MS, until - clock.now()));
    try {
      const token = await coordinator.wait({ name, id, index, waitMs }, { timeoutMs: waitMs + attemptMs, signal });
      if (token !== null) return token;
    } catch {
      // The renewal that follows reports an error that lasts.
      await pause(Math.min(attemptMs / 4, until - clock.now()), clock, signal);
      break;
    }
  }
  return null;
}
