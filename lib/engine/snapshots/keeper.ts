import { closeChunks, MACHINE_PACE_BYTES, paced } from "../../base/chunks.js";
import { messageOf, type OutdatedError, StoppedError, StorageError } from "../../base/errors.js";
import { entriesBytes, type Entry, type LogId, type LogIndex } from "../../core/entry.js";
import type { SnapshotMeta } from "../../core/messages.js";
import type { Applier } from "../applier.js";
import { checkStorage, type NodeContext } from "../context.js";
import type { SnapshotPolicy } from "../options.js";
import { Policy } from "./policy.js";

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
  /** Null if only `takeSnapshot()` takes snapshots. */
  private readonly policy: Policy | null;
  /** Starts the requested snapshot. Set only while a snapshot is waiting to start. */
  private begin: (() => void) | null = null;
  private taking: Promise<SnapshotMeta> | null = null;
  private isClosed = false;
  /** Ends the current `pause` early. */
  private wake: () => void = () => undefined;
  /** Rejects the promise of the current snapshot. */
  private giveUp: () => void = () => undefined;

  constructor(
    private readonly node: Pick<NodeContext, "clock" | "core" | "fail" | "loop" | "stateMachine" | "storage">,
    private readonly applier: Pick<Applier, "isIdle">,
    policy: Partial<SnapshotPolicy> | null,
  ) {
    this.applied = node.core.snapshot?.last ?? { index: 0, term: 0 };
    this.policy = policy === null ? null : new Policy(policy, node.core, node.storage.space);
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
  noteApplied(entries: readonly Entry[]): void {
    const last = entries[entries.length - 1];
    if (last === undefined) return;
    this.applied = { index: last.index, term: last.term };
    this.policy?.noteApplied(last.index, entriesBytes(entries));
    // An error needs no handling here, because a `SnapshotFailed` event reports it.
    if (this.taking === null && this.policy?.isDue === true && this.isTakeable)
      this.take("policy").catch(() => undefined);
    // Start a waiting snapshot now. Under steady load, an asynchronous state machine is idle only at this moment,
    // between two batches, so the polling in `beginWhenIdle` would never find it idle.
    if (this.isTakeable) this.begin?.();
  }

  /** Records that the entries through `last`, of this size, were applied before the engine began. */
  noteReplayed(last: LogId, bytes: number): void {
    this.applied = last;
    this.policy?.noteApplied(last.index, bytes);
    const through = this.policy?.leftoverIndex(this.node.core.snapshot?.last.index ?? 0) ?? null;
    if (through !== null) this.node.loop.enqueue({ type: "compact", through });
  }

  /** Records that the state machine was restored from a snapshot whose last entry is `last`. */
  noteRestored(last: LogId): void {
    this.applied = { index: last.index, term: last.term };
    this.policy?.noteRestored(last.index);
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
    policy?.noteBegun();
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
      policy?.noteSaved();
      if (policy !== null) loop.enqueue({ type: "compact", through: policy.compactionIndex(last.index) });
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
}
