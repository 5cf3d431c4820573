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
 *
 * The configuration on an old disk is old too, so the intact server may be a guest: a server of the same history that the
 * configuration does not list. No operator can remove a guest. So its hint counts only while it is connected, and only
 * until this server first knows a leader, from which it learns the present members.
 */
import { isMember } from "./configuration.js";
import { isAtLeastAsUpToDate, type LogId, type NodeId } from "./entry.js";
import type { RaftState } from "./state.js";
import type { CommitHintInput } from "./turn.js";

/** The most guests whose hints count at one time. */
export const MAX_HINTING_GUESTS = 16;

/** In a healthy cluster, a hint may cost one candidate its election. Only a wait of this many timeouts is reported. */
const TIMEOUTS_BEFORE_REPORT = 3;

export interface CommitHint {
  readonly committed: LogId;
  /** True once `ElectionDelayed` has named this hint. */
  isReported: boolean;
}

/** Keeps the highest hint of each server. A server's commit index may be lower after a crash, although its log is whole. */
export function handleCommitHint(raft: RaftState, { from, committed }: CommitHintInput): void {
  const { commitHints, configuration } = raft;
  if (committed.index > (commitHints.get(from)?.committed.index ?? 0))
    commitHints.set(from, { committed, isReported: false });
  const guests = [...commitHints.keys()].filter((id) => !isMember(configuration, id));
  for (const id of guests.slice(heedsGuests(raft) ? MAX_HINTING_GUESTS : 0)) commitHints.delete(id);
}

/** Called when the connection to `peer` has ended. The hint of a member stays. */
export function dropGuestHint({ commitHints, configuration }: RaftState, peer: NodeId): void {
  if (!isMember(configuration, peer)) commitHints.delete(peer);
}

export function heedsGuests({ lastLeaderId }: RaftState): boolean {
  return lastLeaderId === null;
}

/**
 * True if a log that ends with `lastLog` lacks an entry that another server has committed. If the wait lasts, reports that
 * server, once for each hint. Ask this last, so that the report comes only if the hint decides.
 */
export function lacksCommitted(raft: RaftState, lastLog: LogId): boolean {
  for (const [sender, hint] of raft.commitHints) {
    const isHeeded = heedsGuests(raft) || isMember(raft.configuration, sender);
    // Through its own commit index, this server's log is the measure.
    const counts = isHeeded && hint.committed.index > raft.commitIndex;
    if (!counts || isAtLeastAsUpToDate(lastLog, hint.committed)) continue;
    // A message from a leader ends a wait, so a later refusal begins a new one.
    if (raft.electionDelayedAt <= raft.lastLeaderContactAt) raft.electionDelayedAt = raft.now;
    const hasLasted = raft.now - raft.electionDelayedAt >= TIMEOUTS_BEFORE_REPORT * raft.options.electionTimeoutMaxMs;
    if (hasLasted && !hint.isReported) reportDelay(raft, sender, hint.committed);
    hint.isReported ||= hasLasted;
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
