import { closeChunks, pacedSnapshot } from "../../../base/chunks.js";
import type { LogPressure } from "../../../base/database-files.js";
import type { SnapshotKind } from "../../../base/database.js";
import {
  type DivergedError,
  messageOf,
  type OutdatedError,
  StoppedError,
  StorageError,
  StorageFullError,
} from "../../../base/errors.js";
import { Waits } from "../../../base/waits.js";
import type { Entries } from "../../../core/entries.js";
import type { LogId, LogIndex } from "../../../core/entry.js";
import type { EventBodies } from "../../../core/events.js";
import type { SnapshotMeta } from "../../../core/messages.js";
import { type LogReader, readThrough } from "../../../events/log-readers.js";
import type { Applier } from "../applier.js";
import { checkStorage, type NodeContext } from "../context.js";
import type { Checkpoints } from "../databases/checkpoints.js";
import type { SnapshotPolicy } from "../options.js";
import { ownChunks } from "./own-chunks.js";
import { Policy } from "./policy.js";

/** The polling interval while a snapshot waits for the state machine or the disk. */
const RETRY_MS = 1;

type Trigger = EventBodies["SnapshotStarted"]["trigger"];

/**
 * Takes snapshots of this node's state machine (paper §7), when the snapshot policy requires one or `takeSnapshot()` is
 * called. Compacts the log after each snapshot, if there is a policy. Only one snapshot is saved at a time. If a
 * snapshot fails, the previous one stays in force. If the state is in a database, `Checkpoints` supplies the bytes.
 */
export class SnapshotKeeper {
  /**
   * Set once the log or a snapshot needs a newer version of the state machine. From then on, no snapshots are taken,
   * because they could claim entries that the state lacks. This would happen after the state machine has failed to
   * restore a snapshot from the leader: the node still counts the entries of that snapshot as applied.
   */
  outdated: OutdatedError | null = null;
  /** Set once the node has lost its files. No snapshot is stored from then on, but `whenStill` still works. */
  lostFiles: StorageError | null = null;
  /** Set if the replay has changed. A snapshot would make that state last, and the next start would serve it. */
  suspension: DivergedError | null = null;
  /** True from the discovery of damage in the stored snapshot until a new snapshot is saved. */
  isSnapshotDamaged = false;
  /** True while a database is close to its reserve. */
  isCrowded = false;
  /** The last entry that the state machine has applied. */
  applied: LogId;
  /** The last entry of the snapshot that storage is saving; null if there is none. */
  savingIndex: LogIndex | null = null;
  /** Null if only `takeSnapshot()` takes snapshots. */
  readonly policy: Policy | null;
  readonly waits: Waits;
  /** The policy leaves them their entries. */
  readonly readers = new Set<LogReader>();
  /** The calls of `whenStill` that have not begun. */
  private readonly beginnings = new Set<() => void>();
  private taking: Promise<SnapshotMeta> | null = null;
  /** Resolves when storage has finished the latest compaction. */
  private compacting: Promise<void> = Promise.resolve();

  constructor(
    private readonly node: Omit<NodeContext, "commandCodec" | "limits" | "transport">,
    private readonly applier: Pick<Applier, "isIdle" | "hold">,
    policy: Partial<SnapshotPolicy> | null,
    readonly checkpoints: Checkpoints | null = null,
  ) {
    this.applied = node.core.snapshot?.last ?? { index: 0, term: 0 };
    this.policy = policy === null ? null : new Policy(policy, node.core, node.storage.space, checkpoints);
    this.waits = new Waits(node.clock);
  }

  /**
   * Takes a snapshot. If a snapshot is already being taken, returns the promise of that snapshot. Rejects if the state
   * machine or the storage fails, if nothing is applied yet, or if the node ends.
   * @param kind matters only if the state is in a database.
   */
  take(trigger: Trigger, kind: SnapshotKind = "checkpoint"): Promise<SnapshotMeta> {
    const refusal = this.lostFiles ?? this.suspension;
    if (refusal !== null) return Promise.reject(refusal);
    this.taking ??= this.saveOrMakeRoom(trigger, kind).finally(() => (this.taking = null));
    return this.taking;
  }

  /** The latest durable snapshot. */
  get stored(): SnapshotMeta | null {
    return this.checkpoints?.stored ?? this.node.core.snapshot;
  }

  get isTaking(): boolean {
    return this.taking !== null;
  }

  /** Resolves when the snapshot that is being taken has ended. Its caller has the error. */
  async whenIdle(): Promise<void> {
    await this.taking?.catch(() => undefined);
  }

  /** Saves a snapshot that begins after this call, and leaves the whole log in place. */
  async takeWithoutCompaction(): Promise<SnapshotMeta> {
    while (this.isTaking) await this.whenIdle();
    this.taking = this.whenStill((meta, release) => this.save(meta, release, "policy", "checkpoint", false));
    return await this.taking.finally(() => (this.taking = null));
  }

  /** Saves a snapshot that begins after this call, even if nothing was applied since the latest one. */
  async rewrite(): Promise<SnapshotMeta> {
    while (this.isTaking) await this.whenIdle();
    return await this.take("repair");
  }

  /** Records that the state machine has applied these entries. Takes a snapshot if the policy requires it. */
  noteApplied(entries: Entries): void {
    const { last } = entries;
    if (last === null) return;
    this.applied = last;
    this.policy?.noteApplied(last.index, entries.bytes);
    this.takeIfDue();
    // Start a waiting snapshot now. Under steady load, an asynchronous state machine is idle only at this moment,
    // between two batches, so the polling in `whenStill` would never find it idle.
    if (this.beginnings.size > 0 && this.isTakeable) for (const begin of this.beginnings) begin();
  }

  /** A full database may apply nothing more, so this looks for a due snapshot itself. */
  notePressure(pressure: LogPressure): void {
    this.isCrowded = pressure !== "none";
    if (this.policy !== null) this.policy.pressure = pressure;
    if (this.isCrowded && this.outdated === null) this.takeIfDue();
  }

  /** Records that the entries through `last`, of this size, were applied before the engine began. */
  noteReplayed(last: LogId, bytes: number): void {
    this.applied = last;
    this.policy?.noteApplied(last.index, bytes);
  }

  /** Records that the state machine was restored from a snapshot whose last entry is `last`. */
  noteRestored(last: LogId): void {
    this.applied = { index: last.index, term: last.term };
    this.policy?.noteRestored(last.index);
  }

  /**
   * Called when the disk is full. First drops the log behind the snapshot, which takes no space. Then replaces the rest
   * of the log with a new snapshot, if that fits.
   */
  async freeSpace(): Promise<void> {
    await this.dropObsoleteLog(this.node.core.snapshot);
    // A snapshot that is under way may be old, or may have met the full disk.
    await this.whenIdle();
    if ((this.policy?.obsoleteIndex(this.applied.index) ?? null) === null) return;
    await this.dropObsoleteLog(await this.take("policy"));
  }

  /** Compacts the log through an index that a durable snapshot covers. Resolves when the space is free. */
  async compact(through: LogIndex): Promise<void> {
    const { core, loop } = this.node;
    while (core.persistedIndex < through) await this.waitForLog();
    loop.enqueue({ type: "compact", through });
    while (core.compactedIndex < through) await this.waitForLog();
    await this.waits.unlessEnded(this.compacting);
  }

  /** Carries out in storage what the core has compacted. */
  noteCompacted(through: LogIndex): void {
    const { core, storage, fail, watch } = this.node;
    const compacting = watch.during("storage.compact", storage.compact(through, core.termAt(through)));
    this.compacting = compacting.catch((error: unknown) => fail("compact", error));
  }

  /**
   * Calls `use` as soon as the state machine is between two batches. `meta` describes its state at that moment. Rejects
   * at once when the node ends, even if the state machine or the storage is still busy. Without `copiesState`, the state
   * stays as it is until `use` has ended, or has called `release`.
   */
  whenStill<T>(use: (meta: Omit<SnapshotMeta, "bytes">, release: () => void) => Promise<T>): Promise<T> {
    const used = new Promise<T>((resolve, reject) => {
      const run = async (release: () => void): Promise<T> => use(this.describeState(), release);
      const begin = (): void => {
        if (!this.beginnings.delete(begin)) return;
        const release = this.node.stateMachine.copiesState === true ? () => undefined : this.applier.hold();
        void run(release).then(resolve, reject).then(release);
      };
      const poll = async (): Promise<void> => {
        while (this.beginnings.has(begin) && this.outdated === null && !(this.applier.isIdle && this.isTakeable))
          await this.waits.pause(RETRY_MS);
        begin();
      };
      this.beginnings.add(begin);
      poll().catch(reject);
    });
    return this.waits.unlessEnded(used);
  }

  /** Called when the node ends. Rejects the promise of any snapshot in progress. */
  close(): void {
    this.waits.end(new StoppedError("stopped"));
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

  /** True while a restart would need the whole log, because it takes the place of a damaged snapshot. */
  private get isLogLastCopy(): boolean {
    return this.isSnapshotDamaged && this.node.core.compactedIndex === 0;
  }

  private waitForLog(): Promise<void> {
    return this.lostFiles === null ? this.waits.pause(RETRY_MS) : Promise.reject(this.lostFiles);
  }

  private takeIfDue(): void {
    // An error needs no handling here, because a `SnapshotFailed` event reports it.
    if (this.taking === null && this.policy?.isDue === true && this.isTakeable)
      this.take("policy").catch(() => undefined);
  }

  private describeState(): Omit<SnapshotMeta, "bytes"> {
    this.waits.throwIfEnded(); // `applied` no longer follows the state machine
    if (this.outdated !== null) throw this.outdated;
    if (this.applied.index === 0)
      throw new StorageError(
        "takeSnapshot",
        "nothing is applied yet, so there is nothing to take a snapshot of; propose a command first",
      );
    const { index, configuration } = this.node.core.committedMembership;
    return { last: this.applied, configuration, configurationIndex: index };
  }

  /** If the snapshot doesn't fit, tries once more after a compaction. That may also be one that the user has asked for. */
  private async saveOrMakeRoom(trigger: Trigger, kind: SnapshotKind): Promise<SnapshotMeta> {
    const { core } = this.node;
    const { compactedIndex } = core;
    try {
      return await this.whenStill((meta, release) => this.save(meta, release, trigger, kind));
    } catch (error) {
      if (!(error instanceof StorageFullError)) throw error;
      await this.dropObsoleteLog(core.snapshot);
      if (core.compactedIndex === compactedIndex) throw error;
      await this.waits.unlessEnded(this.compacting);
      return await this.whenStill((meta, release) => this.save(meta, release, trigger, kind));
    }
  }

  private async dropObsoleteLog(snapshot: SnapshotMeta | null): Promise<void> {
    const covered = Math.min(snapshot?.last.index ?? 0, this.node.core.persistedIndex);
    const through = this.policy?.obsoleteIndex(covered) ?? null;
    if (through !== null && !this.isLogLastCopy) await this.compact(through);
  }

  private async save(
    meta: Omit<SnapshotMeta, "bytes">,
    release: () => void,
    trigger: Trigger,
    kind: SnapshotKind,
    compacts = true,
  ): Promise<SnapshotMeta> {
    const { core, stateMachine, storage, clock, loop, watch } = this.node;
    const { policy, checkpoints, stored } = this;
    const { last } = meta;
    const isCopy = kind === "copy";
    const isAsWanted = checkpoints === null || (checkpoints.isCopyStored === isCopy && !this.isSnapshotDamaged);
    if (stored?.last.index === last.index && isAsWanted && trigger !== "repair") return stored;
    const startedAt = clock.now();
    policy?.noteBegun();
    loop.report({ type: "SnapshotStarted", term: core.term, trigger, last });
    let chunks: AsyncGenerator<Uint8Array, void> | undefined;
    this.savingIndex = last.index;
    try {
      chunks = checkpoints?.begin(last, isCopy) ?? pacedSnapshot(stateMachine.snapshot(), clock);
      const source = checkpoints === null || isCopy ? "snapshot" : "sync";
      if (source === "sync") release(); // a checkpoint doesn't read the database
      const progress = { isMidway: false, onRead: release };
      const saved = await watch.streaming(source, ownChunks(storage, chunks), "storage.saveSnapshot", (watched) =>
        storage.saveSnapshot(meta, this.untilDurable(watched, last, progress), { replaceLog: false }),
      );
      closeChunks(chunks).catch(() => undefined); // storage may have had no use for them
      this.isSnapshotDamaged = false;
      loop.publishReports(); // `SnapshotStarted` may still be queued
      // If the indexes differ, storage has saved a newer snapshot from the leader in the meantime. `SnapshotReceiver`
      // tells the core about that snapshot.
      if (saved.last.index !== last.index) return saved;
      if (progress.isMidway) throw new StorageError("saveSnapshot", "storage has not read the snapshot to its end");
      checkpoints?.noteStored(saved, isCopy);
      const ms = clock.now() - startedAt;
      // The core ignores a snapshot that covers no new entry.
      if (core.snapshot?.last.index === last.index)
        loop.report({ type: "SnapshotSaved", term: core.term, last, bytes: saved.bytes, ms });
      else loop.enqueue({ type: "snapshotSaved", snapshot: saved, ms });
      policy?.noteSaved();
      if (policy !== null && compacts)
        loop.enqueue({ type: "compact", through: policy.compactionIndex(last.index, readThrough(this.readers)) });
      return saved;
    } catch (error) {
      // Close the stream, because storage may have failed before it read a chunk. If the state machine runs in another
      // thread, an open stream would keep the snapshot's state in memory there forever.
      const closing = chunks && closeChunks(chunks).catch(() => undefined);
      // A database makes one copy at a time, and a reader of the live state must end before the next `apply`.
      if (isCopy || stateMachine.copiesState !== true) await closing;
      if (isCopy) {
        policy?.noteCopyFailed();
        if (error instanceof StoppedError) throw error; // given up for the checkpoint of a clean stop
      }
      loop.report({
        type: "SnapshotFailed",
        term: core.term,
        error: messageOf(error),
        ...(!isCopy && last.index > (this.stored?.last.index ?? 0) && { blocksCompaction: true }),
      });
      checkStorage(this.node);
      throw error;
    } finally {
      this.savingIndex = null;
    }
  }

  /**
   * Yields `chunks`, then holds the stream open until the log is durable through `last`. Storage completes the
   * snapshot when the stream ends, and as a rule a snapshot must not be ahead of the log on disk.
   */
  private async *untilDurable(
    chunks: AsyncIterable<Uint8Array>,
    last: LogId,
    progress: { isMidway: boolean; readonly onRead: () => void },
  ): AsyncGenerator<Uint8Array> {
    progress.isMidway = true;
    for await (const chunk of chunks) {
      this.waits.throwIfEnded();
      yield chunk;
    }
    progress.isMidway = false;
    progress.onRead();
    while (this.node.core.persistedIndex < last.index && !this.mayOvertakeLog(last)) await this.waitForLog();
    while ((this.checkpoints?.openings ?? 0) > 0) await this.waits.pause(RETRY_MS);
  }

  /**
   * On a full disk, the appends wait for the space that only the snapshot can free. The snapshot may go first if its term
   * is durable. After a crash, it then replaces the shorter log, like one from the leader. `FileStorage`, the only
   * storage with `space`, is known to allow that.
   */
  private mayOvertakeLog({ term }: LogId): boolean {
    const { core, storage } = this.node;
    return core.isStorageFull && storage.space !== undefined && core.termAt(core.persistedIndex) === term;
  }
}
