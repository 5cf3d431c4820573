/**
 * What the engine and the comparison of states (`lib/node/comparison`) say to each other. The comparison runs beside
 * the state machine, which may be in another thread. So both directions are plain data.
 */
import type { LogIndex, NodeId } from "../../../core/entry.js";
import type { EventBodies } from "../../../core/events.js";
import type { CommandPattern } from "../calls/migration-hold.js";
import type { Note, OwnDigest, SharedDigest } from "./note.js";

/** The comparison, as the engine sees it. */
export interface StateInspector {
  deliver(delivery: Delivery): void;
  /** Called when the members change that answer this leader, but decline to lead. */
  noteDeclining(members: readonly NodeId[]): void;
  /**
   * Called during the start, if an earlier run has left a note: with its digest while the state machine stands at that
   * index, and without a digest after the replay. A rejection refuses the start.
   */
  resume(note: Resumption): Promise<ReplayFinding>;
  /**
   * Called when a sole member stops or starts, while the state machine stands at `index`. Resolves with the digest of that
   * state, or with null if this node keeps no final state.
   */
  finalDigest(index: LogIndex): Promise<OwnDigest | null>;
}

export interface Resumption extends Note {
  /** Set in a third call, if the final state at this index has taken the place of the replay. */
  readonly keptAt?: LogIndex;
  /** Set in a last call, if the replay is `contradictory`, and the cluster has no other member that needs this one. */
  readonly isAlone?: boolean;
}

/** `contradictory`: the replay has changed, and must not be served. See `ReplayCheck`. */
export type ReplayFinding = "unchanged" | "changed" | "contradictory";

/** A message of a member's comparison, which may be this node's own. */
export interface Delivery {
  readonly from: NodeId;
  readonly payload: Uint8Array;
  /** The index of a check, at which the state machine stands during the call. Null if it has missed it, or for no check. */
  readonly index: LogIndex | null;
  /** What the engine remembers of this node. */
  readonly past: Pick<Note, "isNew" | "differedThrough">;
}

type ReportedKind = "ComparisonChanged" | "StatesDiffer" | "StateMigrated" | "ChangedOver" | "TransactionDiverged";

/** An event without the term, which the engine adds. */
export type ComparisonEvent = { [K in ReportedKind]: { readonly type: K } & EventBodies[K] }[ReportedKind];

export type ComparisonOrder =
  | { readonly type: "send"; readonly to: readonly NodeId[]; readonly payload: Uint8Array }
  /**
   * Like `send`, but each member gets the message when it has applied the entry that is now the last of this leader's log.
   * If `holdMs` is above 0, the leader first stops taking commands, until `release` or for that long.
   */
  | { readonly type: "check"; readonly to: readonly NodeId[]; readonly payload: Uint8Array; readonly holdMs: number }
  /** Ends the hold. If it has lasted until now, `command` enters the log before the commands that have waited. */
  | { readonly type: "release"; readonly command: Uint8Array | null }
  /** Names the commands that pass a hold. A follower needs them too, because it must forward them alone. */
  | { readonly type: "renewals"; readonly patterns: readonly CommandPattern[] }
  | { readonly type: "remember"; readonly digest: SharedDigest | null }
  /** The stored digest only warns from now on. */
  | { readonly type: "unbind" }
  | { readonly type: "summary"; readonly summary: VerdictSummary }
  /** A check has confirmed the state of this new member, or has found that it needs the leader's. */
  | { readonly type: "newState"; readonly isConfirmed: boolean }
  /** Makes this leader send its state to a new member that has asked for it. */
  | { readonly type: "replaceState"; readonly peer: NodeId }
  | { readonly type: "handOver"; readonly to: NodeId }
  /** The state machine has met damage in its database, or has got a new one. */
  | { readonly type: "damage"; readonly isDamaged: boolean }
  | { readonly type: "report"; readonly event: ComparisonEvent };

/** What the engine must know of the latest verdict. */
export interface VerdictSummary {
  readonly isOutvoted: boolean;
  /** The members that have outvoted this one. */
  readonly majority: readonly NodeId[];
  readonly isReplayChanged: boolean;
  /** See `Comparison.isSuspended`. */
  readonly isSuspended: boolean;
  /** True if this member's state may be wrong, for whichever reason. */
  readonly isInDoubt: boolean;
  readonly doStatesDiffer: boolean;
  /** See `Note.differedThrough`; 0 if no verdict of this run has told of a difference. */
  readonly differedThrough: LogIndex;
  /** True if `initial` is not in the log, so that only snapshots keep it from mattering. */
  readonly needsSnapshot: boolean;
}
