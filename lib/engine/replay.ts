import { closeChunks, MACHINE_PACE_BYTES, paced } from "../base/chunks.js";
import { CorruptLogError, OutdatedError } from "../base/errors.js";
import type { RecoveredState } from "../base/ports.js";
import { findSnapshotDamage } from "../base/snapshot-damage.js";
import { holdsEntry } from "../base/stored-commit.js";
import type { Entries } from "../core/entries.js";
import type { LogIndex } from "../core/entry.js";
import { dueJump } from "../core/index-jump.js";
import type { Recall } from "../events/internals.js";
import { Applier, restoreMachine } from "./applier.js";
import type { NodeContext } from "./context.js";

/**
 * Brings the state machine back to where it was before a restart: restores the snapshot, then applies the log through
 * the stored commit index. This happens before the engine begins, so no caller sees the steps in between.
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

  private isInterrupted = false;
  private endApplying = (): void => undefined;

  constructor(
    private readonly node: Pick<NodeContext, "clock" | "commandCodec" | "stateMachine" | "storage">,
    private readonly maxApplyBytes: number,
  ) {}

  /** @throws {CorruptLogError} if the log lacks the stored commit. Also throws the errors of storage and machine. */
  async run(state: RecoveredState): Promise<Recall> {
    const { stateMachine, storage } = this.node;
    requireCommittedEntry(state);
    this.applied = Math.max(state.snapshot?.last.index ?? 0, state.compacted.index);
    const known = dueJump(state) === null ? state.commit?.last : state.lastLog;
    this.committed = Math.max(this.applied, known?.index ?? 0);
    await stateMachine.reset();
    if (state.snapshot !== null) await this.restore(state);
    if (this.outdated === null && this.applied < this.committed) {
      if (!this.isInterrupted) await this.applyLog();
      if (this.isInterrupted) return "interrupted";
    }
    if (this.damage !== null && this.outdated !== null) throw this.damage;
    // Entry 1 is the first configuration, which leaves the state as it is.
    const goesOn = state.lastLog.index > Math.max(1, this.committed);
    return goesOn && storage.saveCommit !== undefined && state.commit?.isFinal !== true ? "uncertain" : "complete";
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
    const chunks = paced(stateMachine.snapshot(), clock, MACHINE_PACE_BYTES);
    const snapshot = await storage.saveSnapshot(meta, chunks, { replaceLog: true }).finally(() => closeChunks(chunks));
    this.applied = this.committed = meta.last.index;
    this.bytes = 0;
    return { ...state, snapshot, compacted: meta.last, lastLog: meta.last, terms: [], configurations: [] };
  }

  /** Applies no further entry, and doesn't wait for the batch that the state machine is working on. */
  interrupt(): void {
    this.isInterrupted = true;
    this.endApplying();
  }

  /** Restores the snapshot. If it is damaged and the log is still whole, goes back to the beginning of the log. */
  private async restore({ compacted }: RecoveredState): Promise<void> {
    const { clock, stateMachine, storage } = this.node;
    try {
      const snapshot = await storage.readSnapshot();
      if (snapshot !== null)
        this.outdated = await restoreMachine(stateMachine, paced(snapshot.chunks, clock, MACHINE_PACE_BYTES));
    } catch (error) {
      // The state machine may have wrapped the error of storage, so ask storage itself.
      if (compacted.index === 0) this.damage = await findSnapshotDamage(storage, (chunks) => paced(chunks, clock));
      if (this.damage === null) throw error;
      this.applied = 0;
      await stateMachine.reset();
    }
  }

  private applyLog(): Promise<void> {
    return new Promise((resolve, reject) => {
      const fail = (_: string, error: unknown): void => {
        if (error instanceof OutdatedError) this.outdated = error;
        else reject(error as Error);
      };
      const applier = new Applier({ ...this.node, fail }, this.maxApplyBytes, ({ entries }) => this.count(entries));
      this.endApplying = () => {
        applier.close();
        resolve();
      };
      applier.apply({ from: this.applied + 1, to: this.committed, entries: null });
      applier.whenIdle().then(resolve, reject);
    });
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
