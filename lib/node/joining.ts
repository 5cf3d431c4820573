import { skipWhile, takeWhile } from "rxjs";
import type { RaftMetrics } from "../events/metrics.js";
import type { EventStream } from "../events/stream.js";

/**
 * Returns a test that is true while a node that has started empty knows a leader, but has never caught up. Call this
 * before the node starts.
 *
 * A follower's commit index never exceeds its own log, so it does not show how much is missing. The proof is either a
 * linearizable read, or the node's vote, which it gets only as a founder or with a whole log.
 */
export function watchJoining({ folds, fold }: EventStream, stalenessMs: () => number): () => boolean {
  let isBehind = true;
  const end = (): void => void (isBehind = false);
  folds
    .pipe(
      skipWhile(({ current }) => current.runningState === "initial"),
      takeWhile(({ current }, turn) => (turn === 0 ? current.persisted.index === 0 : !isCurrentVoter(current))),
    )
    .subscribe({ complete: end, error: end }); // the node's calls report its failure
  return () => {
    if (isBehind && stalenessMs() < Infinity) end();
    if (!isBehind) return false;
    // A learner starts no election, so it still names a leader that it has lost.
    const { leaderId, unreachable } = fold.snapshot();
    return leaderId !== null && !Object.hasOwn(unreachable, leaderId);
  };
}

function isCurrentVoter({
  role,
  term,
  applied,
  membership,
}: Pick<RaftMetrics, "role" | "term" | "applied" | "membership">): boolean {
  return role !== "learner" && applied.term === term && applied.index >= Math.max(1, membership.effectiveIndex);
}
