import { closeChunks, MACHINE_PACE_BYTES, paced } from "../../base/chunks.js";
import { messageOf, type OutdatedError, StoppedError, StorageError } from "../../base/errors.js";
import type { Entries } from "../../core/entries.js";
import { type LogId, type LogIndex } from "../../core/entry.js";
import type { SnapshotMeta } from "../../core/messages.js";
import type { Applier } from "../applier.js";
import { checkStorage, type NodeContext } from "../context.js";
import type { SnapshotPolicy } from "../options.js";

/** The polling interval while a snapshot waits for the state machine or the disk. */
const RETRY_MS = 1;

/**
 * Takes snapshots of this node's state machine (paper §7), when the snapshot policy requires one or `takeSnapshot()` is
 * called. Compacts the log after each snapshot, if there is a policy. Only one snapshot is taken at a time. While a
 * snapshot is being saved, the state machine goes on applying commands; these are not part of the snapshot. If a
 * snapshot fails, the previous one stays in force.
 */
export class SnapshotKeeper {
  /**
   * Set once the log or a snapshot needs a newer version of the state machine. From then on, no snapshots are taken,
   * because they could claim entries that the state lacks. This would happen after the state machine has failed to
   * restore a snapshot from the leader: the node still counts the entries of that snapshot as applied.
   */
  outdated: OutdatedError | null = null;
  /** The last entry that the state machine has applied. */
  private applied: LogId;
  /** The number and the size of the entries that were applied since the last snapshot began. */
  private entries = 0;
  private bytes = 0;
  /**
   * For each snapshot: its last index, and the size of the entries that were applied since the snapshot before it.
   * `compactionIndex` uses these sizes to estimate how much log a lagging peer still needs.
   */
  private spans: { readonly through: LogIndex; readonly bytes: number }[] = [];
  /** Starts the requested snapshot. Set only while a snapshot is waiting to start. */
  private begin: (() => void) | null = null;
  private taking: Promise<SnapshotMeta> | null = null;
  private isClosed = false;
  /** Ends the current `pause` early. */
  private wake: () => void = () => undefined;
  /** Rejects the promise of the current snapshot. */
  private giveUp: () => void = () => undefined;

  /** @param policy null if only `takeSnapshot()` takes snapshots. */
  constructor(
    private readonly node: Pick<NodeContext, "clock" | "core" | "fail" | "loop" | "stateMachine" | "storage">,
    private readonly applier: Pick<Applier, "isIdle">,
    private readonly policy: SnapshotPolicy | null,
  ) {
    this.applied = node.core.snapshot?.last ?? { index: 0, term: 0 };
  }

  /**
   * Takes a snapshot. If a snapshot is already being taken, returns the promise of that snapshot. Rejects if the state
   * machine or the storage fails, if nothing is applied yet, or if the node ends.
   */
  take(trigger: "policy" | "manual"): Promise<SnapshotMeta> {
    this.taking ??= this.request(trigger).finally(() => (this.taking = null));
    return this.taking;
  }

  /** Records that the state machine has applied these entries. Takes a snapshot if the policy requires it. */
  noteApplied(entries: Entries): void {
    const { last } = entries;
    if (last === null) return;
    this.applied = last;
    this.entries += entries.length;
    this.bytes += entries.bytes;
    const { policy } = this;
    const isDue = policy !== null && (this.entries >= policy.entries || this.bytes >= policy.bytes);
    // An error needs no handling here, because a `SnapshotFailed` event reports it.
    if (isDue && this.taking === null && this.isTakeable) this.take("policy").catch(() => undefined);
    // Start a waiting snapshot now. Under steady load, an asynchronous state machine is idle only at this moment,
    // between two batches, so the polling in `beginWhenIdle` would never find it idle.
    if (this.isTakeable) this.begin?.();
  }

  /** Records that the entries through `last`, of this size, were applied before the engine began. */
  noteReplayed(last: LogId, bytes: number): void {
    this.entries = last.index - this.applied.index;
    this.bytes = bytes;
    this.applied = last;
  }

  /** Records that the state machine was restored from a snapshot whose last entry is `last`. */
  noteRestored(last: LogId): void {
    this.applied = { index: last.index, term: last.term };
    this.entries = 0;
    this.bytes = 0;
  }

  /** Called when the node ends. Rejects the promise of any snapshot in progress. */
  close(): void {
    this.isClosed = true;
    this.wake();
    this.giveUp();
  }

  /**
   * True if no snapshot from the leader is being restored, and the latest committed configuration entry is applied.
   * The second condition is needed because a snapshot records the configuration as of the last applied entry, and the
   * core forgets a configuration once a newer one is committed.
   */
  private get isTakeable(): boolean {
    const { committedMembership, restoring } = this.node.core;
    return restoring === null && committedMembership.index <= this.applied.index;
  }

  /**
   * Takes a snapshot as soon as possible. Rejects at once when the node ends, even if the state machine or the storage
   * is still busy.
   */
  private request(trigger: "policy" | "manual"): Promise<SnapshotMeta> {
    return new Promise((resolve, reject) => {
      this.giveUp = () => reject(new StoppedError("stopped"));
      this.begin = () => {
        this.begin = null;
        this.wake();
        this.run(trigger).then(resolve, reject);
      };
      this.beginWhenIdle().catch(reject);
    });
  }

  private async beginWhenIdle(): Promise<void> {
    while (this.begin !== null && this.outdated === null && !(this.applier.isIdle && this.isTakeable))
      await this.pause();
    this.begin?.();
  }

  /** @throws {StoppedError} if the node ends meanwhile. */
  private async pause(): Promise<void> {
    if (!this.isClosed) {
      await new Promise<void>((resolve) => {
        const cancelTimer = this.node.clock.schedule(RETRY_MS, resolve);
        this.wake = () => {
          cancelTimer();
          resolve();
        };
      });
    }
    if (this.isClosed) throw new StoppedError("stopped");
  }

  private async run(trigger: "policy" | "manual"): Promise<SnapshotMeta> {
    const { core, stateMachine, storage, clock, loop } = this.node;
    const { applied: last, policy } = this;
    if (this.outdated !== null) throw this.outdated;
    if (last.index === 0)
      throw new StorageError(
        "takeSnapshot",
        "nothing is applied yet, so there is nothing to take a snapshot of; propose a command first",
      );
    if (core.snapshot?.last.index === last.index) return core.snapshot;
    const startedAt = clock.now();
    const { index, configuration } = core.committedMembership;
    this.spans = this.spans.filter(({ through }) => through > core.compactedIndex);
    if (policy !== null) this.spans.push({ through: last.index, bytes: this.bytes });
    this.entries = 0;
    this.bytes = 0;
    loop.report({ type: "SnapshotStarted", term: core.term, trigger, last });
    let chunks: AsyncGenerator<Uint8Array, void> | undefined;
    try {
      const meta = { last, configuration, configurationIndex: index };
      chunks = paced(stateMachine.snapshot(), clock, MACHINE_PACE_BYTES);
      const saved = await storage.saveSnapshot(meta, this.untilDurable(chunks, last.index), { replaceLog: false });
      // If the indexes differ, storage has saved a newer snapshot from the leader in the meantime. `SnapshotReceiver`
      // tells the core about that snapshot.
      if (saved.last.index !== last.index) return saved;
      loop.enqueue({ type: "snapshotSaved", snapshot: saved, ms: clock.now() - startedAt });
      if (policy !== null) loop.enqueue({ type: "compact", through: this.compactionIndex(last.index, policy) });
      return saved;
    } catch (error) {
      // Close the stream, because storage may have failed before it read a chunk. If the state machine runs in another
      // thread, an open stream would keep the snapshot's state in memory there forever.
      if (chunks !== undefined) closeChunks(chunks).catch(() => undefined);
      loop.report({
        type: "SnapshotFailed",
        term: core.term,
        error: messageOf(error),
      });
      checkStorage(this.node);
      throw error;
    }
  }

  /**
   * Yields `chunks`, then holds the stream open until the log is durable through `index`. Storage completes the
   * snapshot when the stream ends, and a snapshot must never be ahead of the log on disk.
   */
  private async *untilDurable(chunks: AsyncIterable<Uint8Array>, index: LogIndex): AsyncGenerator<Uint8Array> {
    yield* chunks;
    while (this.node.core.persistedIndex < index) await this.pause();
  }

  /**
   * Returns the index through which to compact the log after a snapshot at `last`. Keeps `keepEntries` entries. Also
   * keeps the entries that peers still need to catch up from an earlier snapshot, if these entries fit in
   * `catchUpBytes`.
   */
  private compactionIndex(last: LogIndex, { keepEntries, catchUpBytes }: SnapshotPolicy): LogIndex {
    const { catchUpIndex } = this.node.core;
    const neededBytes = this.spans.reduce((sum, { through, bytes }) => sum + (through > catchUpIndex ? bytes : 0), 0);
    return Math.min(Math.max(0, last - keepEntries), neededBytes <= catchUpBytes ? catchUpIndex : Infinity);
  }
}
