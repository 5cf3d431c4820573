import { watchForCheckpoint } from "../../../base/checkpoint.js";
import { StoppedError, StorageError } from "../../../base/errors.js";
import type { ExportedSnapshot } from "../../../base/ports.js";
import type { LogIndex } from "../../../core/entry.js";
import type { SnapshotMeta } from "../../../core/messages.js";
import type { NodeContext } from "../context.js";
import type { SnapshotKeeper } from "../snapshots/keeper.js";
import type { Checkpoints } from "./checkpoints.js";

/** `stop` waits this long for its checkpoint. Without one, the next start merely replays more of the log. */
const LAST_CHECKPOINT_MS = 1_000;
/** After a copy has failed, the next one waits this many times as long as the failed one took. */
const BACKOFF_FACTOR = 4;

/** A copy, for one transfer. */
export interface BorrowedCopy {
  /** Rises whenever `readSnapshot` has opened other bytes. */
  readonly generation: number;
  /** Like `Storage.readSnapshot`, but never a checkpoint. */
  readSnapshot(offset: number): Promise<ExportedSnapshot>;
  end(): void;
}

/**
 * Provides copies of a database to peers and backups, and removes them afterwards:
 *
 *     checkpoint ── a peer or a backup asks ──► copy ── nobody uses it ──► checkpoint
 *                   the leader sends one ─────►
 *
 * While a peer uses the copy, the policy takes no checkpoint, so the peer can resume after a lost connection, and finds
 * the log after the copy. `Policy.isDue` limits how much log that may be.
 *
 * A database of rxraft itself serves them with `FileCopies`. Its storage holds a copy only after a restore.
 */
export class Copies {
  private users = 0;
  private isReplacing = false;

  /** @param pauseMs how long a copy outlasts a transfer, so that the next attempt finds it; also the shortest backoff. */
  constructor(
    private readonly node: Pick<NodeContext, "clock" | "storage">,
    private readonly keeper: SnapshotKeeper,
    private readonly checkpoints: Checkpoints,
    private readonly pauseMs: number,
  ) {}

  lend(): BorrowedCopy {
    const { checkpoints, keeper, node } = this;
    const lent = { index: Infinity };
    this.users += 1;
    checkpoints.lent.add(lent);
    const giveBack = (): void => {
      checkpoints.lent.delete(lent);
      this.release();
    };
    return {
      get generation() {
        return checkpoints.generation;
      },
      readSnapshot: async (offset) => {
        const startedAt = node.clock.now();
        try {
          return await this.open("policy", 0, offset, lent);
        } catch (error) {
          // The core begins the next transfer as soon as this one has failed.
          await keeper.waits.pause(Math.max(this.pauseMs, BACKOFF_FACTOR * (node.clock.now() - startedAt)));
          throw error;
        }
      },
      end: () => void keeper.waits.pause(this.pauseMs).then(giveBack, giveBack),
    };
  }

  /** Opens a copy that includes every applied entry. An open snapshot stays readable, so a checkpoint follows at once. */
  async export(): Promise<ExportedSnapshot> {
    this.users += 1;
    return await this.open("manual", this.keeper.applied.index, 0).finally(() => this.release());
  }

  /** Records that the database was restored from the leader's snapshot, which storage holds as a copy or a checkpoint. */
  noteReceived(snapshot: SnapshotMeta, isCopy: boolean): void {
    this.checkpoints.noteStored(snapshot, isCopy);
    this.dropSpare();
  }

  /** Replaces a stored copy that nobody uses with a checkpoint, even if nothing is applied any more. */
  dropSpare(): void {
    if (this.isReplacing || !this.isSpare) return;
    this.isReplacing = true;
    this.replace().catch(() => undefined); // the node has ended
  }

  /** Takes the checkpoint of a clean stop. Never rejects: `SnapshotFailed` reports an error. */
  async finish(): Promise<void> {
    const { keeper } = this;
    this.checkpoints.isStopping = true;
    if (keeper.applied.index === 0 || keeper.outdated !== null) return;
    const saved = keeper.whenIdle().then(() => keeper.take("policy"));
    await Promise.race([saved, keeper.waits.pause(LAST_CHECKPOINT_MS)]).catch(() => undefined);
  }

  /** @param lent gets the copy's last entry before storage opens it, so that no checkpoint begins meanwhile. */
  private async open(
    trigger: "policy" | "manual",
    needed: LogIndex,
    offset: number,
    lent?: { index: LogIndex },
  ): Promise<ExportedSnapshot> {
    const { checkpoints, keeper } = this;
    const isReady = (): boolean =>
      checkpoints.isCopyStored && !keeper.isSnapshotDamaged && (checkpoints.stored?.last.index ?? 0) >= needed;
    while (keeper.isTaking || !isReady()) {
      if (checkpoints.isStopping) throw new StoppedError("stopping");
      await (keeper.isTaking ? keeper.whenIdle() : keeper.take(trigger, "copy"));
    }
    if (lent !== undefined) lent.index = checkpoints.stored?.last.index ?? Infinity;
    checkpoints.openings += 1;
    const snapshot = await this.node.storage.readSnapshot(offset).finally(() => (checkpoints.openings -= 1));
    if (snapshot === null) throw new StorageError("readSnapshot", "storage saved a snapshot and now has none");
    return offset > 0
      ? snapshot
      : { meta: snapshot.meta, chunks: watchForCheckpoint(snapshot.chunks, refuseCheckpoint) };
  }

  private release(): void {
    this.users -= 1;
    this.dropSpare();
  }

  private get isSpare(): boolean {
    return this.checkpoints.isCopyStored && this.users === 0 && this.keeper.outdated === null;
  }

  private async replace(): Promise<void> {
    const { keeper } = this;
    // `SnapshotFailed` reports an error.
    while (this.isSpare) await keeper.take("policy").catch(() => keeper.waits.pause(this.pauseMs));
    this.isReplacing = false;
  }
}

/** A checkpoint would pass for the whole state: a backup would be worthless, and a peer would lose its log for it. */
function refuseCheckpoint(): never {
  throw new StorageError(
    "readSnapshot",
    "storage has returned a checkpoint, although it has saved a copy of the database since; saveSnapshot must replace a snapshot that has the same last entry",
  );
}
