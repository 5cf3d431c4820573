import type { Incarnation, LogIndex, NodeId } from "./entry.js";
import type { EventBodies } from "./events.js";
import type { HeartbeatReply } from "./messages.js";
import { Queue } from "./queue.js";

/** The leader's view of one peer's log, and the state of replication to this peer (thesis §10.2). */
export class PeerProgress {
  /** The peer has every entry through this one on disk. Never moves back within a term. */
  match: LogIndex = 0;
  /** The next entry to send; always above `match`. */
  next: LogIndex;
  state: PeerState = { type: "probe", waitsFor: null };
  /** The last entry of the latest snapshot that this leader began to send to the peer; 0 for none. */
  sentSnapshot: LogIndex = 0;
  /** True while storage reads old entries for this peer. */
  isReading = false;
  /**
   * The commit index that was last sent to the peer. The value is capped at the last entry that the peer is expected to
   * have, because the peer can't commit beyond that entry.
   */
  sentCommit: LogIndex = 0;
  /** The newest round of heartbeats that the peer has echoed in a reply (see `lease.ts`); 0 for none. */
  ackedRound = 0;
  /** The newest round that the peer answered with a promise not to vote for a while; 0 for none. */
  promisedRound = 0;
  /** Until this time (monotonic ms), the lease may rely on the peer's promise not to vote. Allows for clock drift. */
  promisedUntil = -Infinity;
  /**
   * If the peer has a shorter election timeout than the leader, the leader must send heartbeats at least this often.
   * Otherwise Infinity.
   */
  heartbeatIntervalMs = Infinity;
  lastContactAt: number | null = null;
  rttMs: number | null = null;
  /** True if the peer accepts leadership, according to its last reply. True before the first reply. */
  acceptsLeadership = true;
  /** When the peer accepted leadership again after it had declined, monotonic ms. */
  acceptsLeadershipSince = -Infinity;
  /** True if the peer's disk is full, according to its last reply. */
  isStorageFull = false;
  /**
   * A learner's current attempt to catch up, which thesis §4.2.1 calls a round: the learner must reach the entry
   * `target`. Null before the first attempt.
   */
  catchUp: { readonly target: LogIndex; readonly startedAt: number; readonly rounds: number } | null = null;
  /** The last reported reason why this learner is not promoted; null before the first report. */
  heldBack: HeldBackReason | null = null;
  /** The round of heartbeats that was current when the peer acknowledged `match`. */
  matchRound = 0;
  /**
   * The random number that identifies the peer's data (see `identity.ts`); 0 for a learner that has not replied yet.
   */
  incarnation: Incarnation = 0;
  /** The values in the last ReplicationProgressed event. */
  reported = { match: 0, next: 0, inFlight: 0 };

  constructor(
    readonly id: NodeId,
    next: LogIndex,
  ) {
    this.next = next;
    this.reported.next = next;
  }

  /** How many streamed appends are unacknowledged; 0 unless the state is `replicate`. */
  get inFlight(): number {
    return this.state.type === "replicate" ? this.state.inflight.count : 0;
  }

  /** Records what a reply says about the peer's ability to lead. */
  recordFitness({ willing, full }: Pick<HeartbeatReply, "willing" | "full">, now: number): void {
    if (willing && !this.acceptsLeadership) this.acceptsLeadershipSince = now;
    this.acceptsLeadership = willing;
    this.isStorageFull = full === true;
  }

  /** Records that the peer has every entry through `matched` on disk. Returns false for a late or repeated reply. */
  acknowledge(matched: LogIndex): boolean {
    if (this.state.type === "replicate") this.state.inflight.release(matched);
    if (matched <= this.match) return false;
    this.match = matched;
    this.next = Math.max(this.next, matched + 1);
    if (this.state.type === "replicate") {
      this.state.hasMoved = true;
      this.state.mayHaveLostAppends = false;
    }
    return true;
  }

  /**
   * Records that the peer echoed a new round. If `match` has not changed since the peer's previous echo, unacknowledged
   * appends may have been lost.
   */
  recordRound(round: number): void {
    this.ackedRound = round;
    const { state } = this;
    if (state.type === "probe" && state.waitsFor === "contact") state.waitsFor = null;
    if (state.type !== "replicate") return;
    state.mayHaveLostAppends ||= state.inflight.count > 0 && !state.hasMoved;
    state.hasMoved = false;
  }
}

export type HeldBackReason = EventBodies["LearnerHeldBack"]["reason"];

/** How the leader replicates to a peer. */
export type PeerState = Probing | Replicating | ReceivingSnapshot;

/** The leader looks for the last entry that both logs share, with one append at a time (§5.3). */
export interface Probing {
  readonly type: "probe";
  /**
   * What the leader waits for before it sends the next append:
   *
   * - a `SentAppend`: the reply to that append.
   * - `contact`: a new connection, or the echo of a new round. Set after a broken connection or a failed snapshot.
   * - null: nothing.
   */
  waitsFor: SentAppend | "contact" | null;
}

/** The unanswered append to a peer in the state `probe`. */
interface SentAppend {
  /** The round that was current when the append was sent. */
  readonly round: number;
  /** The index of the append's last entry; `previous.index` for an empty append. */
  readonly through: LogIndex;
  readonly bytes: number;
}

/** The logs agree: the leader sends entries without waiting for acknowledgements, until `inflight` is full. */
export interface Replicating {
  readonly type: "replicate";
  readonly inflight: Inflight;
  /** True if `match` has changed since the peer last echoed a new round. */
  hasMoved: boolean;
  /** True if appends may have been lost. The leader then sends an empty append to find out. */
  mayHaveLostAppends: boolean;
}

/** The entries that the peer needs are compacted away. The leader sends no appends while it sends the snapshot (§7). */
interface ReceivingSnapshot {
  readonly type: "snapshot";
  /** The last entry in the snapshot. */
  readonly through: LogIndex;
  /** True if the peer has the entries, and needs the state. Only the end of the transfer then ends this state. */
  readonly replacesState?: boolean;
}

/** Appends that wait for a peer or for a quorum, oldest first. The caller limits their number and total size. */
export class Inflight {
  readonly #appends = new Queue<{ readonly through: LogIndex; readonly bytes: number }>();
  bytes = 0;

  get count(): number {
    return this.#appends.length;
  }

  add(through: LogIndex, bytes: number): void {
    this.#appends.push({ through, bytes });
    this.bytes += bytes;
  }

  /** Removes every append that ends at or before `matched`. */
  release(matched: LogIndex): void {
    while ((this.#appends.first?.through ?? Infinity) <= matched) this.bytes -= this.#appends.shift()?.bytes ?? 0;
  }
}
