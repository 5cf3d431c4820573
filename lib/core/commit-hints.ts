/**
 * A server that starts from an old copy of its data has forgotten entries that it had acknowledged, and nothing in the
 * copy shows that. A majority of such servers could elect a leader that lacks committed entries (§5.4.1).
 *
 * So servers tell each other their last committed entry when they connect. Nobody votes for a log that lacks such an
 * entry, not even for its own. While all disks keep their data, such a log can't win anyway, so a hint never blocks an
 * election that Raft allows.
 *
 * Nobody waits for a hint, because its sender may be down. A hint is not stored, so a restart ends the wait for a member
 * that is gone for good. It never advances the commit index, because the receiver's log may differ from the sender's.
 */
import { isMember } from "./configuration.js";
import { isAtLeastAsUpToDate, type LogId, type NodeId } from "./entry.js";
import type { RaftState } from "./state.js";
import type { CommitHintInput } from "./turn.js";

export interface CommitHint {
  readonly committed: LogId;
  /** True once `ElectionDelayed` has named this hint. */
  isReported: boolean;
}

/** Keeps the highest hint of each member. A member's commit index may be lower after a crash, although its log is whole. */
export function handleCommitHint(raft: RaftState, { from, committed }: CommitHintInput): void {
  const { commitHints, configuration } = raft;
  if (committed.index > (commitHints.get(from)?.committed.index ?? 0))
    commitHints.set(from, { committed, isReported: false });
  for (const id of commitHints.keys()) if (!isMember(configuration, id)) commitHints.delete(id);
}

/**
 * True if a log that ends with `lastLog` lacks an entry that a member has committed. Then reports that member, once for
 * each hint. Ask this last, so that the report comes only if the hint decides.
 */
export function lacksCommitted(raft: RaftState, lastLog: LogId): boolean {
  for (const [member, hint] of raft.commitHints) {
    // Through its own commit index, this server's log is the measure.
    const counts = hint.committed.index > raft.commitIndex && isMember(raft.configuration, member);
    if (!counts || isAtLeastAsUpToDate(lastLog, hint.committed)) continue;
    if (!hint.isReported) reportDelay(raft, member, hint.committed);
    hint.isReported = true;
    return true;
  }
  return false;
}

function reportDelay(raft: RaftState, member: NodeId, committed: LogId): void {
  const message =
    `the election waits for ${member}, or for another voter with entry ${committed.index}: ${member} has committed this entry, so ${raft.id} votes for no log that lacks it. ` +
    `Keep ${member} running. If no leader follows, data directories may be old copies: run \`rxraft recover --lost-majority\` on ${member}. ` +
    `If the data of ${member} is gone for good, restart the other nodes; this loses the writes that they lack`;
  raft.emit({ type: "ElectionDelayed", term: raft.term, member, committed, message });
}
