import { isCheckpoint, watchForCheckpoint } from "../../base/checkpoint.js";
import { begun, closeChunks, MACHINE_PACE_BYTES, noChunks, paced } from "../../base/chunks.js";
import { type Database, databaseOf } from "../../base/database.js";
import { CorruptLogError, OutdatedError, StorageError } from "../../base/errors.js";
import type { RecoveredState, StorageIdentity } from "../../base/ports.js";
import { findSnapshotDamage } from "../../base/snapshot-damage.js";
import { holdsEntry } from "../../base/stored-commit.js";
import { decodeConfiguration, membersOf } from "../../core/configuration.js";
import type { Entries } from "../../core/entries.js";
import type { LogIndex } from "../../core/entry.js";
import { dueJump } from "../../core/index-jump.js";
import type { Recall } from "../../events/internals.js";
import { Applier } from "./applier.js";
import { NO_NOTE, type Note, parseNote } from "./comparison/note.js";
import type { StateInspector, ReplayFinding } from "./comparison/port.js";
import type { NodeContext } from "./context.js";
import { checkpointOf, neededResultsAfter } from "./databases/checkpoints.js";
import { type Base, judgeStart, needsDatabase, requireOwner, type Start } from "./databases/start.js";
import { restoreMachine } from "./restore.js";
import { ownChunks } from "./snapshots/own-chunks.js";
import { finalStateOf, type FinalStateSlot } from "../../base/final-state.js";
import { finalMetaIn, restoreFinalState } from "./comparison/final-state.js";

/**
 * Brings the state machine back to where it was before a restart: restores the snapshot, then applies the log through
 * the stored commit index. This happens before the engine begins, so no caller sees the steps in between.
 *
 * A database (`onDisk`) takes the same steps, but leaves out what it has already. So only its wrappers are rebuilt.
 */
export class Replay {
  /** The last entry that is known to be committed. */
  committed: LogIndex = 0;
  /** Below `committed` only if the state machine is outdated, or if the replay was interrupted. */
  applied: LogIndex = 0;
  /** The size of the entries that were applied after the snapshot. */
  bytes = 0;
  /** Null unless the snapshot or an entry needs a newer version of the state machine. */
  outdated: OutdatedError | null = null;

  /** Null unless the snapshot is damaged, and the log has taken its place. */
  damage: CorruptLogError | null = null;

  /** Null unless the state is in a database, and that is open. */
  database: Database | null = null;
  /** What kind of snapshot the storage holds; known only if the state is in a database. */
  base: Base = "nothing";

  /** What the previous run remembers of its checks. */
  note: Note = NO_NOTE;
  finding: ReplayFinding = "unchanged";

  /** Null until the comparison has got `note`. Rejects if it refuses the start. */
  private resuming: Promise<ReplayFinding> | null = null;
  private isInterrupted = false;
  private endApplying = (): void => undefined;

  constructor(
    private readonly node: Pick<NodeContext, "clock" | "commandCodec" | "stateMachine" | "storage" | "watch"> & {
      readonly inspector?: StateInspector | null;
    },
    private readonly maxApplyBytes: number,
  ) {}

  /** @throws {CorruptLogError} if the log lacks the stored commit. Also throws the errors of storage and machine. */
  async run(state: RecoveredState, identity: StorageIdentity): Promise<Recall> {
    const { stateMachine, storage } = this.node;
    requireCommittedEntry(state);
    this.note = parseNote(state.commit?.note) ?? this.note;
    this.applied = Math.max(state.snapshot?.last.index ?? 0, state.compacted.index);
    const known = dueJump(state) === null ? state.commit?.last : state.lastLog;
    this.committed = Math.max(this.applied, known?.index ?? 0);
    const database = databaseOf(stateMachine);
    const isRebuilt = database !== null && (await this.openDatabase(database, state, identity)) === "log";
    await this.reset();
    if (state.snapshot !== null && this.damage === null && !isRebuilt) await this.restore(state);
    if (this.outdated === null && this.applied < this.committed) {
      if (!this.isInterrupted) await this.applyLog();
      if (this.isInterrupted) return "interrupted";
    }
    if (this.damage !== null && this.outdated !== null) throw this.damage;
    if (this.resuming !== null) await this.resuming;
    if (this.resuming !== null || this.note.isOutvoted)
      this.finding = await this.resumeComparison({ ...this.note, digest: null });
    if (isRebuilt && state.snapshot !== null) {
      if (this.outdated !== null) throw this.outdated;
      await database.sync(state.snapshot.last, 0); // makes the stored checkpoint true again
    }
    // Entry 1 is the first configuration, which leaves the state as it is.
    const goesOn = state.lastLog.index > Math.max(1, this.committed);
    return goesOn && storage.saveCommit !== undefined && state.commit?.isFinal !== true ? "uncertain" : "complete";
  }

  /**
   * Decides what follows from a changed replay, as far as no other member has a say. Returns what the storage then holds.
   * @throws {DivergedError} if the replay must not be served, and no other member needs this one's vote.
   */
  async conclude(stored: RecoveredState, inspector: StateInspector): Promise<RecoveredState> {
    const state = await this.keepFinalState(stored, inspector);
    if (this.finding !== "contradictory") return state;
    const entry = state.configurations.findLast(({ index }) => index > (state.snapshot?.configurationIndex ?? 0));
    const configuration = entry ? decodeConfiguration(entry.payload) : state.snapshot?.configuration;
    const isAlone = configuration !== undefined && membersOf(configuration).length === 1;
    await inspector.resume({ ...this.note, digest: null, isAlone });
    return state;
  }

  /**
   * If the replay of a sole member has changed, goes on from the state of its last stop, and saves that as a snapshot.
   * After a crash or an error, the next start begins again. Returns what the storage then holds.
   */
  private async keepFinalState(state: RecoveredState, inspector: StateInspector): Promise<RecoveredState> {
    const { storage } = this.node;
    const slot = finalStateOf(storage);
    if (slot === undefined || this.note.digest === null || this.database !== null || this.outdated !== null)
      return state;
    const meta = await finalMetaIn(slot);
    if (meta === null) return state;
    const { index } = meta.last;
    let { snapshot } = state;
    // An empty final state means that an earlier start has saved the snapshot, and has failed before it could say so.
    if (meta.bytes > 0) {
      const final = (await this.restoreIfBetter(slot, index, state, inspector)) ? await slot.read() : null;
      if (final === null) return state;
      snapshot = await storage.saveSnapshot(final.meta, final.chunks, { replaceLog: false });
      await slot.save(meta, noChunks());
      this.damage = null;
    } else if (this.note.digest.index > index) return state;
    this.note = { ...this.note, digest: null, differedThrough: index }; // so new members get the snapshot
    this.finding = await inspector.resume({ ...this.note, keptAt: index });
    return { ...state, snapshot };
  }

  /**
   * Completes `rxraft recover --lost-majority` (see `core/index-jump.ts`): replaces the log, which `run` has applied
   * whole, with a snapshot at the first index of the new history. After a crash or an error, the next start begins
   * again. Returns `state` itself if no jump is due.
   * @throws {OutdatedError} if the state machine is too old for the data.
   */
  async jumpIfDue(state: RecoveredState): Promise<RecoveredState> {
    const { clock, stateMachine, storage } = this.node;
    const meta = dueJump(state);
    if (meta === null) return state;
    if (this.outdated !== null) throw this.outdated;
    const { database } = this;
    const keepAfter = neededResultsAfter(state.snapshot, state.compacted.index);
    const chunks =
      database === null
        ? paced(begun(stateMachine.snapshot()), clock, MACHINE_PACE_BYTES)
        : checkpointOf(this.node, database, () => database.sync(meta.last, keepAfter));
    const snapshot = await storage.saveSnapshot(meta, chunks, { replaceLog: true }).finally(() => closeChunks(chunks));
    this.applied = this.committed = meta.last.index;
    this.bytes = 0;
    this.base = "checkpoint";
    return { ...state, snapshot, compacted: meta.last, lastLog: meta.last, terms: [], configurations: [] };
  }

  /** Applies no further entry, and doesn't wait for the batch that the state machine is working on. */
  interrupt(): void {
    this.isInterrupted = true;
    this.endApplying();
  }

  /** @throws {StorageError} if the database doesn't belong to this log. */
  private async openDatabase(
    database: Database,
    state: RecoveredState,
    identity: StorageIdentity,
  ): Promise<Start["needs"]> {
    const { clock, storage, watch } = this.node;
    const owner = { clusterId: identity.clusterId, nodeId: identity.nodeId, incarnation: state.incarnation ?? 0 };
    const mark = await watch.during("open", database.open(owner));
    this.database = database;
    // Look for damage first, because a restore that fails half-way leaves it unknown where the database stands.
    if (state.compacted.index === 0) this.damage = await findSnapshotDamage(storage, (chunks) => paced(chunks, clock));
    const snapshot = this.damage === null ? await storage.readSnapshot() : null;
    if (snapshot !== null) this.base = (await isCheckpoint(snapshot.chunks)) ? "checkpoint" : "copy";
    // See `SnapshotInstaller`. A refused start must change nothing, so the owner comes first.
    if (mark !== null) requireOwner(mark, owner);
    const checkpoint = this.base === "checkpoint" ? (snapshot?.meta.last ?? null) : null;
    if (database.files !== undefined && (await database.files.keepReceived(checkpoint))) {
      await database.expectRestore(checkpoint, true);
      return "copy";
    }
    const { reached, needs } = judgeStart(mark, owner, state, this.base);
    this.committed = Math.max(this.committed, reached);
    if (snapshot === null || needs === "log") this.applied = state.compacted.index;
    else await database.expectRestore(needs === "copy" ? snapshot.meta.last : null);
    return needs;
  }

  private reset(): void | Promise<void> {
    return this.node.watch.during("reset", this.node.stateMachine.reset());
  }

  /** Restores the snapshot. If it is damaged and the log is still whole, goes back to the beginning of the log. */
  private async restore({ compacted }: RecoveredState): Promise<void> {
    const { clock, stateMachine, storage, watch } = this.node;
    const onCheckpoint = (): "strip" => {
      this.base = "checkpoint";
      if (this.database === null) throw needsDatabase();
      return "strip";
    };
    try {
      const snapshot = await watch.during("storage.readSnapshot", storage.readSnapshot());
      if (snapshot === null) throw new StorageError("readSnapshot", "storage has opened with a snapshot, and has none");
      const chunks = watchForCheckpoint(ownChunks(storage, snapshot.chunks, snapshot.meta.bytes), onCheckpoint);
      this.outdated = await watch.streaming("storage.readSnapshot", chunks, "restore", (watched) =>
        restoreMachine(stateMachine, paced(watched, clock, MACHINE_PACE_BYTES)),
      );
    } catch (error) {
      if (this.database !== null) throw error;
      if (this.base === "checkpoint") throw needsDatabase();
      // The state machine may have wrapped the error of storage, so ask storage itself.
      if (compacted.index === 0) this.damage = await findSnapshotDamage(storage, (chunks) => paced(chunks, clock));
      if (this.damage === null) throw error;
      this.applied = 0;
      await this.reset();
    }
  }

  /**
   * Resolves with true if the final state has taken the place of the replayed one. As a rule, it has the stored digest.
   * But a run that has served a changed replay may leave the older digest, so that the old code can still repair the past.
   * The final state of that run counts if yet another edit has followed.
   */
  private async restoreIfBetter(
    slot: FinalStateSlot,
    index: LogIndex,
    state: RecoveredState,
    inspector: StateInspector,
  ): Promise<boolean> {
    const stored = this.finding === "contradictory" && this.note.digest?.index === index ? this.note.digest : null;
    const isLatest = this.finding === "changed" && index === this.applied && index === state.lastLog.index;
    const replayed = isLatest ? await inspector.finalDigest(index) : null;
    if (stored === null && replayed === null) return false;
    const restored = await restoreFinalState(this.node, slot, inspector);
    if (replayed !== null && restored?.digest === replayed.digest) return false;
    const isBetter = restored !== null && (stored === null || restored.byRules[stored.rules] === stored.digest);
    const snapshot = this.damage === null ? state.snapshot : null;
    if (!isBetter) await this.reset();
    if (!isBetter && snapshot !== null) await this.restore(state);
    await this.applyAgainAfter(isBetter ? index : (snapshot?.last.index ?? 0));
    return isBetter;
  }

  private async applyAgainAfter(index: LogIndex): Promise<void> {
    this.applied = index;
    this.bytes = 0;
    if (index >= this.committed) return;
    const applying = this.applyLog();
    this.endApplying = () => undefined; // the start is too far to be interrupted
    await applying;
  }

  private applyLog(): Promise<void> {
    return new Promise((resolve, reject) => {
      const fail = (_: string, error: unknown): void => {
        if (error instanceof OutdatedError) this.outdated = error;
        else reject(error as Error);
      };
      const applier = new Applier({ ...this.node, fail }, this.maxApplyBytes, ({ entries }) => this.count(entries));
      // A database is not replayed, and is ahead of the entries that rebuild its wrappers.
      if (this.note.digest !== null && this.database === null)
        applier.stop = {
          index: this.note.digest.index,
          onReached: () => void (this.resuming ??= this.resumeComparison(this.note)),
        };
      this.endApplying = () => {
        applier.close();
        resolve();
      };
      applier.onPending = (results) =>
        void this.node.watch.during(this.database ? "apply or results" : "apply", results);
      applier.apply({ from: this.applied + 1, to: this.committed, entries: null });
      applier.whenIdle().then(resolve, reject);
    });
  }

  private resumeComparison(note: Note): Promise<ReplayFinding> {
    const resuming = this.node.inspector?.resume(note) ?? Promise.resolve("unchanged");
    resuming.catch(() => undefined); // `run` awaits it, after the rest of the log
    return resuming;
  }

  private count(entries: Entries): void {
    this.applied = entries.last?.index ?? this.applied;
    this.bytes += entries.bytes;
  }
}

/** The storage saves a commit index only once that entry is durable. So a log without it has lost acknowledged data. */
function requireCommittedEntry(state: RecoveredState): void {
  const { commit, lastLog } = state;
  if (commit === undefined || holdsEntry(state, commit.last)) return;
  throw new CorruptLogError(
    "log",
    commit.last.index,
    `this node has stored that entry ${commit.last.index} of term ${commit.last.term} is committed, but its log lacks that entry and ends with entry ${lastLog.index} of term ${lastLog.term}, so acknowledged writes are lost here. ` +
      "If the other voters have a leader (rxraft status), move this node's data aside, and start the node without data and without `peers`: the leader then sends it all data. " +
      "If they have no leader, start them first; if that is impossible, see rxraft help recover",
  );
}
