import { paced } from "../../../base/chunks.js";
import { crc32 } from "../../../base/crc32.js";
import { CorruptLogError } from "../../../base/errors.js";
import { encodeConfiguration } from "../../../core/configuration.js";
import type { NodeId, Term } from "../../../core/entry.js";
import type { EventBodies } from "../../../core/events.js";
import type { InstallSnapshotReply, SnapshotMeta } from "../../../core/messages.js";
import { Queue } from "../../../core/queue.js";
import type { RaftCore } from "../../../core/raft.js";
import type { Input } from "../../../core/turn.js";
import type { NodeContext } from "../context.js";
import type { BorrowedCopy, Copies } from "../databases/copies.js";
import { ownChunks } from "./own-chunks.js";
import type { Repairs } from "./repairs.js";

/**
 * If a peer stops replying, the sender probes it with an empty chunk. The transfer fails after this many unanswered
 * probes. The core begins a new transfer when it hears from the peer again.
 */
const MAX_PROBES = 4;

/** The data of a probe. The peer replies to a probe with the number of bytes received so far. */
const NO_BYTES = new Uint8Array(0);

/** The outcome of a transfer that was not cancelled. */
type Ending = Extract<Input, { type: "snapshotSendEnded" }>["outcome"];

/**
 * Sends the latest snapshot to the peers that need it (paper §7). The snapshot is sent in chunks, with at most
 * `WINDOW_BYTES` unacknowledged. If a peer reports a missing or damaged chunk, the sender goes back and continues from
 * this chunk. Heartbeats and appends don't wait for a transfer.
 */
export class SnapshotSender {
  private readonly transfers = new Map<NodeId, SnapshotTransfer>();
  /** For each peer that has had a transfer: the `generation` of the bytes that it may still hold. */
  private readonly generations = new Map<NodeId, number>();
  private attempts = 0;

  /**
   * @param stallMs if a peer does not reply for this long, the sender sends a probe. The time doubles with each
   * unanswered probe.
   * @param copies null unless the state is in a database. The stored snapshot may then be a checkpoint.
   */
  constructor(
    private readonly node: Pick<NodeContext, "clock" | "fail" | "loop" | "storage" | "transport" | "watch"> & {
      readonly core: Pick<RaftCore, "term" | "round" | "compactedIndex">;
    },
    private readonly repairs: Pick<Repairs, "generation" | "repairSnapshot">,
    private readonly stallMs: number,
    private readonly copies: Pick<Copies, "lend"> | null = null,
  ) {}

  send(peer: NodeId): void {
    this.cancel(peer, "superseded");
    const { clock, core } = this.node;
    const transfer = new SnapshotTransfer(peer, core.term, clock.now(), () => (this.attempts += 1));
    this.transfers.set(peer, transfer);
    // The peer may hold bytes from before this node's restart. A snapshot has outlived that, but a copy is made anew.
    if (!this.generations.has(peer) && this.copies === null) this.generations.set(peer, this.generationOf());
    this.run(transfer).then(
      (ending) => this.finish(transfer, ending),
      (error: unknown) => this.fail(transfer, error),
    );
  }

  /** Processes a peer's reply. The reply contains the number of received bytes, and says whether a chunk is missing. */
  handleReply(from: NodeId, reply: InstallSnapshotReply): void {
    const transfer = this.transfers.get(from);
    if (transfer?.handleReply(reply) === true) transfer.wake();
  }

  /**
   * After a reconnection, asks the peer how many bytes it has. Chunks that were sent over the old connection may be
   * lost, and a peer that has restarted has lost all chunks.
   */
  handleConnection(peer: NodeId, up: boolean): void {
    const transfer = this.transfers.get(peer);
    if (!up || transfer === undefined) return;
    transfer.unansweredProbes = 0;
    this.probe(transfer);
    transfer.wake();
  }

  /** The part of the snapshot that the peer has acknowledged, from 0 to 1; 0 without a transfer. */
  shareSentTo(peer: NodeId): number {
    const { meta, acknowledged = 0 } = this.transfers.get(peer) ?? {};
    return acknowledged / Math.max(1, meta?.bytes ?? 0);
  }

  /** Ends the transfers to peers that are no longer members. */
  retain(members: readonly NodeId[]): void {
    for (const peer of [...this.transfers.keys()]) if (!members.includes(peer)) this.cancel(peer, "removed");
    for (const peer of this.generations.keys()) if (!members.includes(peer)) this.generations.delete(peer);
  }

  /** Cancels every transfer, because this node stops or is no longer the leader. */
  cancelAll(): void {
    if (this.transfers.size === 0) return;
    for (const peer of this.transfers.keys()) this.cancel(peer, "leadershipLost");
  }

  /** Changes whenever the stored bytes may change while their last entry and their length stay the same. */
  private generationOf(loan?: BorrowedCopy): number {
    return this.repairs.generation + (loan?.generation ?? 0);
  }

  private cancel(peer: NodeId, reason: EventBodies["SnapshotSent"]["outcome"]): void {
    const transfer = this.transfers.get(peer);
    if (transfer === undefined) return;
    this.transfers.delete(peer);
    transfer.isCancelled = true;
    const { core, loop } = this.node;
    const outcome = transfer.isInstalled ? "acknowledged" : reason;
    loop.report({ type: "SnapshotSent", term: core.term, peer, outcome, ms: this.elapsedMs(transfer) });
    transfer.wake();
  }

  /**
   * Reads the snapshot from the first byte that the peer needs, and sends it. Goes back if the peer reports a missing
   * chunk. Skips ahead if the peer already has the next bytes from an earlier transfer.
   */
  private async run(transfer: SnapshotTransfer): Promise<Ending> {
    const { clock, storage, watch } = this.node;
    let source = null as SnapshotSource | null;
    const loan = this.copies?.lend();
    try {
      while (!transfer.isOver) {
        transfer.skipAhead();
        // After the snapshot, the peer will need the entries that follow it. If the log no longer has these entries,
        // the open snapshot is of no use, and the code below opens the latest one.
        if (source?.canReadFrom(transfer.sent) === true && source.meta.last.index >= this.node.core.compactedIndex) {
          if (!(await this.sendChunks(transfer, source))) return "failed";
          continue;
        }
        await source?.close();
        const offset = transfer.sent;
        const { compactedIndex } = this.node.core;
        const snapshot = await (loan?.readSnapshot(offset) ??
          watch.during("storage.readSnapshot", storage.readSnapshot(offset)));
        if (snapshot === null) return "failed";
        const chunks = ownChunks(storage, snapshot.chunks, Math.max(0, snapshot.meta.bytes - offset));
        source = new SnapshotSource(snapshot.meta, paced(chunks, clock), offset, watch);
        if (this.generations.get(transfer.peer) !== this.generationOf(loan)) {
          const isNewCopy = loan !== undefined && transfer.meta === null;
          const ending = await this.startOver(transfer, snapshot.meta, this.generationOf(loan));
          if (ending !== "superseded" || !isNewCopy) return ending;
          transfer.restartWith(snapshot.meta); // nothing was sent in vain, so this is still the same transfer
        }
        transfer.meta ??= snapshot.meta;
        if (snapshot.meta.last.index !== transfer.meta.last.index && !transfer.isOver) return "superseded";
        // Only faulty storage returns a snapshot that ends before `compactedIndex`. Without this check, the loop would
        // reopen that snapshot forever.
        if (snapshot.meta.last.index < compactedIndex) return "failed";
      }
      return "acknowledged";
    } finally {
      loan?.end();
      await source?.close();
    }
  }

  /**
   * Makes the peer drop what it has received of an earlier generation, because it can't tell the old bytes from the new
   * ones. A probe for a snapshot of another length does that.
   */
  private async startOver(transfer: SnapshotTransfer, meta: SnapshotMeta, generation: number): Promise<Ending> {
    transfer.restartWith({ ...meta, bytes: meta.bytes + 1 });
    if (!transfer.isOver) this.probe(transfer);
    while (!transfer.isOver && !transfer.isAttemptAnswered) if (!(await this.waitForReply(transfer))) return "failed";
    if (transfer.isOver) return "acknowledged";
    this.generations.set(transfer.peer, generation);
    return "superseded";
  }

  /**
   * Sends chunks until the transfer is over or must continue from a different offset. Returns false if the peer no
   * longer replies.
   */
  private async sendChunks(transfer: SnapshotTransfer, source: SnapshotSource): Promise<boolean> {
    const { attempt } = transfer;
    const { meta } = source;
    const isOnCourse = (): boolean =>
      !transfer.isOver && transfer.attempt === attempt && transfer.acknowledged <= transfer.sent;
    if (isOnCourse() && transfer.sent === meta.bytes) this.probe(transfer);
    // Every chunk also carries the configuration, which leaves less room for data.
    const room = (this.node.transport.maxPayloadBytes ?? Infinity) - encodeConfiguration(meta.configuration).length;
    for await (const data of split(source.from(transfer.sent), Math.max(1, room))) {
      source.forgetBefore(transfer.acknowledged);
      while (isOnCourse() && !transfer.hasRoom(data.length)) if (!(await this.waitForReply(transfer))) return false;
      if (!isOnCourse()) return true;
      this.sendChunk(transfer, meta, data);
    }
    while (isOnCourse()) if (!(await this.waitForReply(transfer))) return false;
    return true;
  }

  /** Waits for a reply, and sends probes while none arrives. Returns false if the peer answers no probe. */
  private waitForReply(transfer: SnapshotTransfer): Promise<boolean> {
    return new Promise((resolve) => {
      let cancelTimer = (): void => undefined;
      const settle = (isHeard: boolean): void => {
        cancelTimer();
        transfer.wake = () => undefined;
        resolve(isHeard);
      };
      const onSilence = (): void => {
        if (transfer.unansweredProbes === MAX_PROBES) return settle(false);
        transfer.unansweredProbes += 1;
        this.probe(transfer);
        wait();
      };
      const wait = (): void =>
        void (cancelTimer = this.node.clock.schedule(this.stallMs * 2 ** transfer.unansweredProbes, onSilence));
      transfer.wake = () => settle(true);
      wait();
    });
  }

  /** Asks the peer how many bytes it has received. The reply also tells whether an earlier chunk is missing. */
  private probe(transfer: SnapshotTransfer): void {
    if (transfer.meta !== null) this.sendChunk(transfer, transfer.meta, NO_BYTES);
  }

  private sendChunk(transfer: SnapshotTransfer, meta: SnapshotMeta, data: Uint8Array): void {
    const { core, transport } = this.node;
    const offset = transfer.sent;
    transfer.sent += data.length;
    transport.send(transfer.peer, {
      type: "installSnapshot",
      term: transfer.term,
      round: core.round,
      snapshot: meta,
      attempt: transfer.attempt,
      offset,
      data,
      checksum: crc32(data),
      done: transfer.sent >= meta.bytes,
    });
    transport.flush();
  }

  private finish(transfer: SnapshotTransfer, outcome: Ending): void {
    if (transfer.isCancelled) return; // `cancel` has already reported the end
    this.transfers.delete(transfer.peer);
    this.node.loop.enqueue({ type: "snapshotSendEnded", peer: transfer.peer, outcome, ms: this.elapsedMs(transfer) });
  }

  private fail(transfer: SnapshotTransfer, error: unknown): void {
    if (transfer.isCancelled) return;
    if (!(error instanceof CorruptLogError)) return this.finish(transfer, "failed");
    this.repairs.repairSnapshot(error).then(
      () => this.finish(transfer, "superseded"),
      () => {
        // The node stops, so the core can't report the end in a later turn.
        if (!transfer.isCancelled) this.cancel(transfer.peer, "failed");
        this.node.fail("readSnapshot", error);
      },
    );
  }

  private elapsedMs(transfer: SnapshotTransfer): number {
    return this.node.clock.now() - transfer.startedAt;
  }
}

/**
 * An open snapshot that buffers its unacknowledged chunks for resending. Reopening the snapshot after a lost chunk
 * would not work, because storage opens only the latest snapshot. A busy leader takes new snapshots often, so a long
 * transfer would keep starting over.
 */
class SnapshotSource {
  private readonly kept = new Queue<{ readonly offset: number; readonly data: Uint8Array }>();
  private hasBegun = false;

  /** @param position the offset of the next chunk in `chunks`. */
  constructor(
    readonly meta: SnapshotMeta,
    private readonly chunks: AsyncGenerator<Uint8Array, void>,
    private position: number,
    private readonly watch: NodeContext["watch"],
  ) {}

  canReadFrom(offset: number): boolean {
    return (this.kept.first?.offset ?? this.position) <= offset && offset <= this.position;
  }

  /** Yields the bytes from `start` on. The snapshot stays open if the caller stops early. */
  async *from(start: number): AsyncGenerator<Uint8Array> {
    for (const { offset, data } of [...this.kept]) yield data.subarray(Math.max(0, start - offset));
    this.hasBegun = true;
    const read = (): Promise<IteratorResult<Uint8Array>> =>
      this.watch.during("storage.readSnapshot", this.chunks.next());
    for (let next = await read(); next.done !== true; next = await read()) {
      this.kept.push({ offset: this.position, data: next.value });
      this.position += next.value.length;
      yield next.value;
    }
  }

  forgetBefore(offset: number): void {
    const { kept } = this;
    while (kept.first !== undefined && kept.first.offset + kept.first.data.length <= offset) kept.shift();
  }

  /**
   * Closes the snapshot. A generator that has not started skips its `finally` blocks on `return()`, so this method
   * starts the generator first.
   */
  async close(): Promise<void> {
    if (!this.hasBegun) await this.chunks.next();
    await this.chunks.return();
  }
}

/** The maximum number of unacknowledged bytes per peer. */
export const WINDOW_BYTES = 1 << 20;

/**
 * The state of one transfer to one peer. Chunks are sent in order. If a chunk is missing, the sender goes back and
 * continues from this chunk (go-back-N):
 *
 *     bytes      0 ······ acknowledged ▓▓▓▓▓▓▓▓ sent ······ meta.bytes
 *                                      in flight
 *
 * A new attempt begins each time the sender goes back. Each chunk carries its attempt number, and the reply echoes it.
 * The sender ignores the byte counts in replies to earlier attempts. So the sender goes back at most once in each round
 * trip, even if the network delays, duplicates or reorders messages.
 */
export class SnapshotTransfer {
  /** The snapshot that is being sent; null until storage has opened it. */
  meta: SnapshotMeta | null = null;
  /** The number of bytes that the peer has acknowledged in this attempt. */
  acknowledged = 0;
  /** The offset of the next chunk. */
  sent = 0;
  /** The number of probes since the last reply. */
  unansweredProbes = 0;
  /** True once the peer has replied to the attempt that `restartWith` began. */
  isAttemptAnswered = false;
  isInstalled = false;
  isCancelled = false;
  /**
   * Ends the sender's current wait. Called after a reply, after a new connection, and when the transfer is cancelled.
   */
  wake: () => void = () => undefined;
  private hasAnswered = false;

  constructor(
    readonly peer: NodeId,
    readonly term: Term,
    readonly startedAt: number,
    /**
     * Returns the number of the next attempt. It never returns the same number twice in a term, because replies to an
     * earlier transfer may still arrive.
     */
    private readonly nextAttempt: () => number,
    public attempt = nextAttempt(),
  ) {}

  get isOver(): boolean {
    return this.isCancelled || this.isInstalled;
  }

  /**
   * True if a chunk of this size may be sent now. The second chunk must wait for the reply to the first, because that
   * reply may show that the peer already has many bytes from an earlier transfer.
   */
  hasRoom(bytes: number): boolean {
    const underWay = this.sent - this.acknowledged;
    return underWay === 0 || (this.hasAnswered && underWay + bytes <= WINDOW_BYTES);
  }

  restartWith(meta: SnapshotMeta): void {
    this.meta = meta;
    this.attempt = this.nextAttempt();
    this.acknowledged = this.sent = 0;
    this.isAttemptAnswered = false;
  }

  /** Skips the bytes that the peer already has from an earlier transfer. */
  skipAhead(): void {
    this.sent = Math.max(this.sent, this.acknowledged);
  }

  /**
   * Processes a reply. Returns false if the reply belongs to another snapshot or another term, or if it acknowledges
   * more bytes than the snapshot has.
   */
  handleReply(reply: InstallSnapshotReply): boolean {
    const { meta } = this;
    if (meta?.last.index !== reply.last.index || meta.last.term !== reply.last.term) return false;
    if (reply.term !== this.term || reply.received > meta.bytes) return false;
    this.unansweredProbes = 0;
    this.hasAnswered = true;
    if (reply.installed) this.isInstalled = true;
    else if (reply.attempt === this.attempt) this.follow(reply);
    return true;
  }

  private follow({ received, gap }: InstallSnapshotReply): void {
    this.isAttemptAnswered = true;
    if (!gap) {
      this.acknowledged = Math.max(this.acknowledged, received);
      return;
    }
    this.attempt = this.nextAttempt();
    this.acknowledged = received;
    this.sent = received;
  }
}

/** Splits chunks that are longer than `maxBytes`, because a transport drops messages that are too long. */
async function* split(chunks: AsyncIterable<Uint8Array>, maxBytes: number): AsyncGenerator<Uint8Array> {
  for await (const chunk of chunks)
    for (let at = 0; at < chunk.length; at += maxBytes) yield chunk.subarray(at, at + maxBytes);
}
