import { ByteQueue } from "../../../base/chunks.js";
import { crc32 } from "../../../base/crc32.js";
import { messageOf, StorageFullError } from "../../../base/errors.js";
import type { StateMachine, Storage, Transport } from "../../../base/ports.js";
import type { LogId, NodeId, Term } from "../../../core/entry.js";
import type { InstallSnapshot, SnapshotMeta } from "../../../core/messages.js";
import type { RaftCore } from "../../../core/raft.js";
import type { SnapshotChunk } from "../../../core/turn.js";
import type { Applier } from "../applier.js";
import { checkStorage, type NodeContext } from "../context.js";
import { ownChunks } from "./own-chunks.js";
import { SnapshotInstaller } from "./installer.js";
import type { SnapshotKeeper } from "./keeper.js";

/**
 * If more than this many received bytes are waiting for storage, the receiver acknowledges no further bytes until
 * storage has taken them. This makes the leader pause.
 */
const MAX_WAITING_BYTES = 1 << 20;

/** How long to ignore chunks after running out of disk space. The leader resends them later. */
const FULL_DISK_PAUSE_MS = 2_000;

/** The error that cancels a snapshot which is no longer needed, because appends have delivered the same entries. */
const CAUGHT_UP = new Error("the log has caught up");

/** A snapshot that is being received. */
interface Reception {
  readonly last: LogId;
  /** The sender. Chunks from two senders can't be combined, because the bytes of their snapshots may differ. */
  readonly from: NodeId;
  readonly totalBytes: number;
  readonly startedAt: number;
  /** The received bytes that storage has not taken yet. */
  readonly bytes: ByteQueue;
  /** The number of bytes that have arrived without a gap. */
  received: number;
  /** The number of bytes that were acknowledged to the sender. Less than `received` while the disk is too slow. */
  acknowledged: number;
  /**
   * `term` and `attempt` identify the sender's latest attempt. The sender begins a new attempt whenever it starts a
   * transfer or goes back to resend missing chunks.
   */
  term: Term;
  attempt: number;
  /** True if a chunk of this attempt is missing and the sender does not know it yet. */
  hasUnreportedGap: boolean;
  isComplete: boolean;
}

interface ReceiverContext extends Pick<NodeContext, "clock" | "fail" | "loop" | "watch"> {
  readonly core: Pick<RaftCore, "term" | "heardRound" | "restoring" | "lacksSnapshot">;
  readonly storage: Pick<Storage, "saveSnapshot" | "readSnapshot" | "append" | "space">;
  readonly stateMachine: Pick<StateMachine<never, unknown>, "reset" | "restore">;
  readonly transport: Pick<Transport, "send" | "flush">;
}

/**
 * Receives a snapshot from the leader and installs it (paper §7):
 *
 * 1. The chunks go to storage in order. Each reply tells the leader how many bytes have arrived, and whether a chunk is
 *    missing.
 * 2. After the last chunk, the input `snapshotStaged` tells the core to pause: it accepts no entries and applies none.
 * 3. Storage replaces the log with the snapshot, and the state machine is restored. Then the input `snapshotInstalled`
 *    tells the core to continue.
 *
 * A partly received snapshot is dropped if a chunk arrives that belongs to another snapshot or comes from another
 * server.
 */
export class SnapshotReceiver {
  private current: Reception | null = null;
  private readonly installer: SnapshotInstaller;
  private isClosed = false;
  private pausedUntil = -Infinity;

  constructor(
    private readonly node: ReceiverContext,
    private readonly applier: Pick<Applier, "whenIdle" | "whenReleased">,
    private readonly keeper: Pick<SnapshotKeeper, "noteRestored" | "savingIndex">,
    private readonly onRestored: (snapshot: SnapshotMeta, isCopy: boolean) => void = () => undefined,
  ) {
    this.installer = new SnapshotInstaller(node);
  }

  /** The time at which the current snapshot began to arrive, monotonic ms; Infinity if there is none. */
  get startedAt(): number {
    return this.current?.startedAt ?? Infinity;
  }

  /** True for `FULL_DISK_PAUSE_MS` after a snapshot has failed for lack of disk space. */
  get isOutOfSpace(): boolean {
    return this.node.clock.now() < this.pausedUntil;
  }

  handleChunk({ from, chunk }: SnapshotChunk): void {
    if (this.isOutOfSpace) return;
    const reception = this.receptionOf(from, chunk.snapshot);
    if (reception === null) {
      this.reply(from, chunk.snapshot.last, chunk.attempt, 0, false);
      return;
    }
    noteAttempt(reception, chunk);
    const isMissing = !this.take(reception, chunk);
    this.acknowledge(reception, chunk.attempt, isMissing);
  }

  /**
   * Called after each turn. When all chunks have arrived and the core is ready to install the snapshot, tells storage
   * that no more bytes follow. Drops the snapshot if the log has caught up with it.
   */
  afterTurn(): void {
    const reception = this.current;
    if (reception === null || reception.bytes.hasEnded) return;
    const { core } = this.node;
    if (reception.isComplete && core.restoring?.index === reception.last.index) {
      // Of two snapshots with one index, storage keeps the later one. That must not be this node's wrong state.
      if (this.keeper.savingIndex === reception.last.index) return;
      this.applier.whenIdle().then(
        () => reception.bytes.end(),
        () => undefined,
      );
    } else if (!core.lacksSnapshot(reception.last)) reception.bytes.fail(CAUGHT_UP);
  }

  /** Called when the node ends. Drops an incomplete snapshot. */
  close(): void {
    this.isClosed = true;
    this.current?.bytes.fail(new Error("the node stops"));
    this.current = null;
  }

  /**
   * Returns the reception that a chunk belongs to, or begins a new reception. Returns null if another snapshot is
   * complete and is being installed. The chunk is then discarded.
   */
  private receptionOf(from: NodeId, snapshot: SnapshotMeta): Reception | null {
    const { current } = this;
    if (current !== null && isPartOf(current, from, snapshot)) return current;
    if (current?.isComplete === true) return null;
    current?.bytes.fail(new Error("another snapshot took its place"));
    return this.begin(from, snapshot);
  }

  private begin(from: NodeId, snapshot: SnapshotMeta): Reception {
    const bytes = new ByteQueue(() => {
      if (reception.acknowledged < reception.received || reception.hasUnreportedGap)
        this.acknowledge(reception, reception.attempt, reception.hasUnreportedGap);
    });
    const reception: Reception = {
      last: snapshot.last,
      from,
      totalBytes: snapshot.bytes,
      startedAt: this.node.clock.now(),
      bytes,
      received: 0,
      acknowledged: 0,
      term: 0,
      attempt: 0,
      hasUnreportedGap: false,
      isComplete: false,
    };
    this.current = reception;
    this.installer.store(snapshot, bytes).then(
      (saved) => this.install(reception, saved),
      (error: unknown) => this.abandon(reception, error),
    );
    return reception;
  }

  /**
   * Passes the new bytes of a chunk to storage. Returns false if the chunk is damaged, or if a chunk before it is
   * missing.
   */
  private take(reception: Reception, chunk: InstallSnapshot): boolean {
    const { offset, data, done } = chunk;
    if (crc32(data) !== chunk.checksum) {
      this.node.loop.report({
        type: "CorruptionDetected",
        term: this.node.core.term,
        where: `snapshot chunk at byte ${offset} from ${reception.from}`,
        action: "discarded",
      });
      return false;
    }
    if (offset > reception.received) return false;
    if (reception.isComplete) return true;
    const fresh = data.subarray(reception.received - offset);
    if (fresh.length > 0) {
      reception.received += fresh.length;
      reception.bytes.push(fresh);
    }
    const isEnd = done && reception.received === offset + data.length;
    if (fresh.length > 0 || isEnd) this.reportProgress(reception);
    if (isEnd) {
      reception.isComplete = true;
      this.node.loop.enqueue({ type: "snapshotStaged", last: reception.last });
    }
    return true;
  }

  /** Restores the state machine, after storage has replaced the log with the snapshot. */
  private async install(reception: Reception, saved: SnapshotMeta): Promise<void> {
    const { storage, stateMachine, loop, fail, watch } = this.node;
    try {
      await this.applier.whenReleased();
      if (this.hasEnded()) return; // the next start restores the snapshot
      const snapshot = await watch.during("storage.readSnapshot", storage.readSnapshot());
      if (snapshot === null) throw new Error("storage saved a snapshot and now has none");
      if (this.hasEnded()) return;
      await watch.during("reset", stateMachine.reset());
      if (this.hasEnded()) return;
      const outdated = await this.installer.restore(saved, ownChunks(storage, snapshot.chunks, snapshot.meta.bytes));
      if (outdated !== null) fail("restore", outdated); // not fatal: the node stops applying but keeps replicating
      this.keeper.noteRestored(saved.last);
      loop.enqueue({ type: "snapshotInstalled", snapshot: saved });
      if (this.current === reception) this.current = null;
      this.onRestored(saved, !this.installer.isCheckpoint);
    } catch (error) {
      fail("restore", error);
    }
  }

  /**
   * `close` may run during an `await`. Reading `isClosed` through a method stops TypeScript from narrowing it to
   * `false` after the first check.
   */
  private hasEnded(): boolean {
    return this.isClosed;
  }

  /** Called when storage could not save the snapshot, or when the snapshot was dropped. */
  private abandon(reception: Reception, error: unknown): void {
    if (this.current !== reception) return;
    this.current = null;
    reception.bytes.fail(new Error("the snapshot is abandoned")); // a reader may still wait, for another thread
    this.node.loop.enqueue({ type: "snapshotAbandoned" });
    if (error === CAUGHT_UP) return;
    if (error instanceof StorageFullError) this.pausedUntil = this.node.clock.now() + FULL_DISK_PAUSE_MS;
    this.node.loop.report({
      type: "SnapshotFailed",
      term: this.node.core.term,
      error: messageOf(error),
    });
    checkStorage(this.node);
  }

  /**
   * Tells the sender how many bytes have arrived. While the disk is too slow, the reply repeats the previous number, so
   * that the sender waits.
   */
  private acknowledge(reception: Reception, attempt: number, isMissing: boolean): void {
    const isBehind = reception.bytes.length > MAX_WAITING_BYTES;
    if (isBehind) reception.hasUnreportedGap ||= isMissing && attempt === reception.attempt;
    else {
      reception.acknowledged = reception.received;
      if (attempt === reception.attempt) reception.hasUnreportedGap = false;
    }
    this.reply(reception.from, reception.last, attempt, reception.acknowledged, isMissing && !isBehind);
  }

  private reply(to: NodeId, last: LogId, attempt: number, received: number, gap: boolean): void {
    const { core, transport } = this.node;
    transport.send(to, {
      type: "installSnapshotReply",
      term: core.term,
      round: core.heardRound,
      last,
      attempt,
      received,
      gap,
      installed: false,
      matched: 0,
    });
    transport.flush();
  }

  private reportProgress({ from, last, received, totalBytes }: Reception): void {
    this.node.loop.report({
      type: "SnapshotReceived",
      term: this.node.core.term,
      from,
      last: { index: last.index, term: last.term },
      receivedBytes: received,
      bytes: totalBytes,
    });
  }
}

/**
 * Records the sender's latest attempt. Compares the terms first, because attempt numbers are ordered only within a
 * term.
 */
function noteAttempt(reception: Reception, { term, attempt }: InstallSnapshot): void {
  if (term < reception.term || (term === reception.term && attempt <= reception.attempt)) return;
  reception.term = term;
  reception.attempt = attempt;
  reception.hasUnreportedGap = false;
}

function isPartOf(reception: Reception, from: NodeId, { last, bytes }: SnapshotMeta): boolean {
  return (
    reception.from === from &&
    reception.last.index === last.index &&
    reception.last.term === last.term &&
    reception.totalBytes === bytes
  );
}
