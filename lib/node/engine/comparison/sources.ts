import { RaftError } from "../../../base/errors.js";
import type { LogIndex, NodeId } from "../../../core/entry.js";
import type { AdminCalls } from "../calls/admin-calls.js";
import type { NodeContext } from "../context.js";
import type { ResolvedOptions } from "../options.js";
import type { SnapshotKeeper } from "../snapshots/keeper.js";
import type { SnapshotSender } from "../snapshots/sender.js";
import type { VerdictSummary } from "./port.js";

/** An outvoted leader tries to hand over for this many election timeouts. */
const HAND_OVER_TIMEOUTS = 10;
const APPLIED_POLL_MS = 5;
/** If no member has another state, there may be no right code, as with a reducer that reads the date. */
const UNDISPUTED_REPLAY_BYTES = 256 << 20;

export const NO_STANDING: VerdictSummary = Object.freeze({
  isOutvoted: false,
  majority: [],
  isReplayChanged: false,
  isSuspended: false,
  isInDoubt: false,
  doStatesDiffer: false,
  differedThrough: 0,
  needsSnapshot: false,
});

/**
 * Decides where a member that needs the state gets it from, while the log alone may not lead to the cluster's state:
 *
 * - Once states have differed, a replay may differ again. So an empty member gets a snapshot, and every snapshot covers
 *   the entries that may have caused the difference.
 * - A new member whose replay has led to another state gets a snapshot in place of its log.
 * - A leader whose own replay has changed takes no snapshot for any of this, because that would make its state last.
 * - If `initial` is not in the log, each member keeps a snapshot, and an empty member gets one.
 * - An outvoted leader hands over, so that its state doesn't spread. If nobody can take over, the cluster may need the
 *   peer for its majority. Only with `strict: false` does the leader then send its state after all.
 */
export class SnapshotSources {
  private summary: VerdictSummary = NO_STANDING;
  private givesEmptyPeersSnapshots = false;
  /** For each peer whose snapshot is being prepared: a token of the latest request. */
  private readonly requests = new Map<NodeId, object>();

  constructor(
    private readonly node: Pick<NodeContext, "clock" | "core" | "loop">,
    private readonly options: Pick<ResolvedOptions, "core" | "compare">,
    private readonly keeper: SnapshotKeeper,
    private readonly sender: Pick<SnapshotSender, "send">,
    private readonly admin: Pick<AdminCalls, "transferLeadership">,
  ) {}

  follow(summary: VerdictSummary): void {
    const { core } = this.node;
    this.summary = summary;
    const { mayTake } = this;
    this.keeper.policy?.keepReplay(this.keptReplayBytes);
    this.giveEmptyPeersSnapshots(mayTake && (summary.differedThrough > 0 || summary.needsSnapshot));
    if (mayTake && summary.needsSnapshot && core.snapshot === null) void this.takeSnapshot();
  }

  get isSuspended(): boolean {
    return this.summary.isSuspended;
  }

  get isReplayChanged(): boolean {
    return this.summary.isReplayChanged;
  }

  /** While states differ, the majority may be wrong too, as after an edit that it has not noticed. */
  get isInDoubt(): boolean {
    return this.summary.isInDoubt || this.summary.doStatesDiffer;
  }

  replaceState(peer: NodeId): void {
    if (this.mayTake) this.node.loop.enqueue({ type: "replaceState", peer });
  }

  handOver(to: NodeId): void {
    // An event reports a transfer that fails, and the next pass tries again.
    void this.admin.transferLeadership(to, this.options.core.electionTimeoutMaxMs, undefined).catch(ignoreRefusal);
  }

  /**
   * Called when the core has decided that the peer needs a snapshot.
   * @param atLeast the last entry that the peer may have, if the snapshot is to replace its state.
   */
  send(peer: NodeId, atLeast = 0): void {
    const request = {};
    this.requests.set(peer, request);
    if (this.summary.isOutvoted || this.givesEmptyPeersSnapshots || atLeast > 0)
      void this.sendLater(peer, request, atLeast);
    else this.sendNow(peer);
  }

  /** Called when this node no longer leads. */
  cancelAll(): void {
    if (this.requests.size > 0) this.requests.clear();
  }

  /** How much log this member keeps for a restart with the right code, if its disk has room. */
  private get keptReplayBytes(): number {
    const { isOutvoted, isReplayChanged, doStatesDiffer } = this.summary;
    if (this.options.compare?.strict !== true) return 0;
    if (isOutvoted || (isReplayChanged && doStatesDiffer)) return Infinity;
    return isReplayChanged ? UNDISPUTED_REPLAY_BYTES : 0;
  }

  /** A program that never takes a snapshot may need its whole log, and may lack a real `snapshot()`. */
  private get mayTake(): boolean {
    return !this.summary.isReplayChanged && (this.keeper.policy !== null || this.node.core.snapshot !== null);
  }

  private async sendLater(peer: NodeId, request: object, atLeast: LogIndex): Promise<void> {
    const isWanted = (): boolean => this.requests.get(peer) === request;
    try {
      await this.handOverWhile(() => isWanted() && this.summary.isOutvoted, peer);
      await this.whenApplied(atLeast);
    } catch {
      return; // the node has ended
    }
    const { doStatesDiffer, differedThrough, isReplayChanged } = this.summary;
    const isTooOld = (this.node.core.snapshot?.last.index ?? 0) < Math.max(1, differedThrough, atLeast);
    if (isWanted() && !isReplayChanged && (doStatesDiffer || isTooOld)) await this.takeSnapshot();
    if (isWanted()) this.sendNow(peer);
  }

  /** Gives up after an election timeout: the entries may have been lost on their way to a peer that the quorum needs. */
  private async whenApplied(index: LogIndex): Promise<void> {
    const { clock } = this.node;
    const deadline = clock.now() + this.options.core.electionTimeoutMaxMs;
    while (this.keeper.applied.index < index && clock.now() < deadline) await this.keeper.waits.pause(APPLIED_POLL_MS);
  }

  private sendNow(peer: NodeId): void {
    this.requests.delete(peer);
    if (Object.hasOwn(this.node.core.configuration.nodes, peer)) this.sender.send(peer);
  }

  private async handOverWhile(isNeeded: () => boolean, peer: NodeId): Promise<void> {
    const timeoutMs = this.options.core.electionTimeoutMaxMs;
    const maxAttempts = this.options.compare?.strict === true ? Infinity : HAND_OVER_TIMEOUTS;
    for (let attempt = 0; attempt < maxAttempts && isNeeded(); attempt += 1) {
      const successors = this.summary.majority.filter((id) => id !== peer);
      // A `strict` leader is unfit, so the core hands over by itself. An event reports a transfer that fails.
      if (maxAttempts < Infinity)
        await this.admin
          .transferLeadership(successors[attempt % successors.length] ?? null, timeoutMs, undefined)
          .catch(ignoreRefusal);
      await this.keeper.waits.pause(timeoutMs);
    }
  }

  /** Leaves the log as it is. Without a snapshot, an empty member gets the log until the summary changes. */
  private async takeSnapshot(): Promise<void> {
    try {
      await this.keeper.takeWithoutCompaction();
    } catch {
      this.giveEmptyPeersSnapshots(false); // `SnapshotFailed` reports the error
    }
  }

  private giveEmptyPeersSnapshots(isOn: boolean): void {
    if (isOn === this.givesEmptyPeersSnapshots) return;
    this.givesEmptyPeersSnapshots = isOn;
    this.node.loop.enqueue({ type: "emptyPeers", needSnapshots: isOn });
  }
}

function ignoreRefusal(error: unknown): void {
  if (!(error instanceof RaftError)) throw error;
}
