/**
 * A server with a full disk still votes, replicates and confirms reads. Writes that don't fit simply wait for space, so
 * a full disk is as safe as a slow one. The rules in this file only keep callers from waiting for space: they refuse
 * proposals. A full disk also makes a server unfit (see `fitness.ts`).
 */
import { quorumReached } from "./configuration.js";
import { judgeFitness } from "./fitness.js";
import type { PeerProgress } from "./progress.js";
import type { LeaderState, RaftState } from "./state.js";
import { bestSuccessor } from "./transfer.js";
import type { StorageSpaceInput } from "./turn.js";

export function handleStorageSpace(raft: RaftState, { error }: StorageSpaceInput): void {
  if (raft.isStorageFull === (error !== null)) return;
  raft.isStorageFull = error !== null;
  const { term } = raft;
  raft.emit(error === null ? { type: "StorageFreed", term } : { type: "StorageFull", term, error });
  judgeFitness(raft);
}

/**
 * Returns the reason to refuse proposals because of full disks; null if there is none. A follower with a full disk
 * refuses proposals instead of forwarding them. The follower can answer its caller only after it has applied the
 * command itself, and that may have to wait for space.
 */
export function fullStorageRefusal(raft: RaftState): "storageFull" | "transferring" | null {
  const { leadership, isStorageFull } = raft;
  if (leadership === null) return isStorageFull && !raft.halted ? "storageFull" : null;
  if (!isStorageFull && !hasFullPeer(leadership)) return null;
  if (!hasQuorumWithSpace(raft, leadership, 0)) return "storageFull";
  if (!isStorageFull) return null;
  return bestSuccessor(raft, leadership) === null ? "storageFull" : "transferring";
}

function hasFullPeer({ peers }: LeaderState): boolean {
  for (const peer of peers.values()) if (peer.isStorageFull) return true;
  return false;
}

/**
 * True if a quorum has disk space. A peer counts only if it has answered recently and has stored the log through index
 * `through`.
 */
export function hasQuorumWithSpace(raft: RaftState, { peers, sinceAt }: LeaderState, through: number): boolean {
  const since = raft.now - raft.options.electionTimeoutMinMs;
  const counts = (peer: PeerProgress | undefined): boolean =>
    peer !== undefined && !peer.isStorageFull && peer.match >= through && (peer.lastContactAt ?? sinceAt) >= since;
  return (
    quorumReached(raft.configuration, (id) => Number(id === raft.id ? !raft.isStorageFull : counts(peers.get(id)))) > 0
  );
}
