import { skipWhile, takeWhile } from "rxjs";
import type { NodeId } from "../core/entry.js";
import type { RaftMetrics } from "../events/metrics.js";
import type { EventStream } from "../events/stream.js";

/**
 * Returns a test that is true while a node that has started empty knows a leader, but has never caught up. Call this
 * before the node starts.
 *
 * A follower's commit index never exceeds its own log, so it does not show how much is missing. The proof is either a
 * linearizable read, or the node's vote, which it gets only as a founder or with a whole log. A permanent learner
 * never gets a vote. It has caught up once it has applied its own admission and an entry of the current term.
 */
export function watchJoining(id: NodeId, { folds, fold }: EventStream, stalenessMs: () => number): () => boolean {
  let isBehind = true;
  const end = (): void => void (isBehind = false);
  folds
    .pipe(
      skipWhile(({ current }) => current.runningState === "initial"),
      takeWhile(({ current }, turn) => (turn === 0 ? current.persisted.index === 0 : !hasCaughtUp(id, current))),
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

function hasCaughtUp(
  id: NodeId,
  { role, term, applied, membership }: Pick<RaftMetrics, "role" | "term" | "applied" | "membership">,
): boolean {
  const { learners, nodes } = membership.effective;
  const hasFinalRole = role !== "learner" || (learners.includes(id) && nodes[id]?.autoPromote !== true);
  return hasFinalRole && applied.term === term && applied.index >= Math.max(1, membership.effectiveIndex);
}
