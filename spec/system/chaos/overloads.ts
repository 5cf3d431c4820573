/** Members may refuse calls and hand over only while the calls of a burst time out, or a member lags. */
import type { RaftMetrics } from "../../../lib/index.js";
import type { Excuse } from "./hand-overs.js";

/** What one member has seen of a burst. */
export interface BurstOutcome {
  readonly done: number;
  /** The name of each kind of error that its calls have had. */
  readonly failures: readonly string[];
  /** The store's term before the burst, and once the member answers again. */
  readonly terms: readonly [number, number];
  /** The first events of that time that could explain a new term, in sentences. */
  readonly clues: readonly string[];
  /** The `machineTime` at which its last call has ended. */
  readonly endedAt: number;
  readonly hasLagged: boolean;
  /** The error of the first call after the burst; null if that was answered. */
  readonly nextError: string | null;
}

const TIMEOUTS = ["TimeoutError", "ProposalIndeterminateError"];
/** On a machine that is too slow for them, calls may also reach their time limit. */
export const BURST_ERRORS = ["OverloadedError", ...TIMEOUTS];
/** After the calls of a burst, or a lag, have ended, each member must answer within this time. */
export const ANSWERS_WITHIN_MS = 60_000;

/** True if the state machine is far behind. The first two reasons hide the third. */
export function isLagging({ unfitReason }: RaftMetrics): boolean {
  return unfitReason === "applicationBehind" || unfitReason === "replaying" || unfitReason === "lagging";
}

export function isOverload(outcomes: readonly BurstOutcome[]): boolean {
  return outcomes.some(({ failures, hasLagged }) => hasLagged || failures.some((name) => TIMEOUTS.includes(name)));
}

export function burstProblems(outcomes: readonly BurstOutcome[]): string[] {
  const unexpected = outcomes.flatMap(({ failures }) => failures.filter((name) => !BURST_ERRORS.includes(name)));
  const problems = unexpected.map((name) => `a call of a burst failed with a ${name}`);
  if (isOverload(outcomes)) return problems;
  for (const { terms, clues, nextError } of outcomes) {
    if (terms[0] !== terms[1])
      problems.push([`a burst has taken the store from term ${terms[0]} to ${terms[1]}`, ...clues].join("; "));
    if (nextError !== null) problems.push(`a call after a burst failed without an overload: ${nextError}`);
  }
  return problems;
}

/** The call of a remote store that has failed with an `OverloadedError`. */
export interface RefusedCall extends Excuse {
  readonly sentence: string;
}

/**
 * A member that has answered once may refuse again, until it has recovered. After a minute, it must answer everybody.
 * @param overloads the times in which a member has lagged, and those of the bursts whose calls have timed out.
 */
export function refusalProblems(calls: readonly RefusedCall[], overloads: readonly Excuse[]): string[] {
  return calls
    .filter(
      (call) => !overloads.some(({ from, until }) => from <= call.until && call.from <= until + ANSWERS_WITHIN_MS),
    )
    .map(({ sentence }) => `${sentence}, although no burst had timed out, and no member lagged`);
}
