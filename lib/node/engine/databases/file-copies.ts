import type { CopyPurpose, DatabaseFiles } from "../../../base/database-files.js";
import { messageOf } from "../../../base/errors.js";
import type { ExportedSnapshot } from "../../../base/ports.js";
import type { SnapshotMeta } from "../../../core/messages.js";
import type { NodeContext } from "../context.js";
import type { SnapshotKeeper } from "../snapshots/keeper.js";
import type { Checkpoints } from "./checkpoints.js";
import type { BorrowedCopy } from "./copies.js";

/** A snapshot that is stored nowhere. The database has its bytes under `id`. */
interface FileCopy {
  readonly id: number;
  readonly meta: SnapshotMeta;
  users: number;
  hasFailed: boolean;
}

/** Serves peers and backups straight from the file of a database. The bytes are those of a stored copy. */
export class FileCopies {
  private lastId = 0;
  /** The copy of the latest transfer, while it has users. A transfer that begins again resumes on it. */
  private latest: FileCopy | null = null;

  /** @param pauseMs how long a copy outlasts a transfer, and how long the next transfer waits after a failure. */
  constructor(
    private readonly node: Pick<NodeContext, "core" | "fail" | "loop">,
    private readonly keeper: SnapshotKeeper,
    private readonly checkpoints: Checkpoints,
    private readonly files: DatabaseFiles,
    private readonly pauseMs: number,
  ) {}

  lend(): BorrowedCopy {
    const { checkpoints, keeper } = this;
    // The peer must get at least what the core has decided to send.
    const needed = keeper.stored?.last.index ?? 0;
    const lent = { index: keeper.applied.index };
    let copy: FileCopy | null = null;
    const isUsable = (each: FileCopy | null): each is FileCopy =>
      each?.hasFailed === false && each.meta.last.index >= Math.max(needed, this.node.core.compactedIndex);
    const drop = (): void => {
      if (copy !== null) this.release(copy);
      copy = null;
    };
    const giveBack = (): void => {
      checkpoints.lent.delete(lent);
      drop();
    };
    checkpoints.lent.add(lent);
    return {
      get generation() {
        return copy?.id ?? 0;
      },
      readSnapshot: async (offset) => {
        if (!isUsable(copy)) {
          drop();
          if (!isUsable(this.latest))
            this.latest = await this.begin("transfer").catch((error: unknown) => this.backOff(error));
          copy = this.latest;
          copy.users += 1;
        }
        lent.index = copy.meta.last.index;
        checkpoints.copyBytes = copy.meta.bytes;
        return { meta: copy.meta, chunks: this.forTransfer(copy, offset) };
      },
      end: () => void keeper.waits.pause(this.pauseMs).then(giveBack, giveBack),
    };
  }

  /** Opens a copy that includes every applied entry, and takes a checkpoint. */
  async export(): Promise<ExportedSnapshot> {
    const copy = await this.begin("backup");
    // The caller may go on to compact the log. The backup is good without that, and `SnapshotFailed` reports an error.
    if (!this.node.core.isStorageFull && !this.keeper.isCrowded)
      await this.keeper.take("manual").catch(() => undefined);
    return { meta: copy.meta, chunks: this.forBackup(copy) };
  }

  private begin(purpose: CopyPurpose): Promise<FileCopy> {
    return this.keeper.whenStill(async (meta) => {
      const id = (this.lastId += 1);
      const bytes = await this.files.beginCopy(id, purpose);
      return { id, meta: { ...meta, bytes }, users: 0, hasFailed: false };
    });
  }

  private async *forTransfer(copy: FileCopy, offset: number): AsyncGenerator<Uint8Array> {
    try {
      yield* this.files.readCopy(copy.id, offset);
    } catch (error) {
      copy.hasFailed = true;
      await this.backOff(error);
    }
  }

  private async *forBackup(copy: FileCopy): AsyncGenerator<Uint8Array> {
    try {
      // The application may change or transfer its chunks, and these may be the state itself.
      for await (const chunk of this.files.readCopy(copy.id, 0)) yield new Uint8Array(chunk);
    } finally {
      this.end(copy.id);
    }
  }

  /** The core begins the next transfer as soon as this one has failed. */
  private async backOff(error: unknown): Promise<never> {
    const { core, loop } = this.node;
    this.keeper.waits.throwIfEnded();
    loop.report({ type: "SnapshotFailed", term: core.term, error: messageOf(error) });
    await this.keeper.waits.pause(this.pauseMs);
    throw error;
  }

  private release(copy: FileCopy): void {
    copy.users -= 1;
    if (copy.users > 0) return;
    if (this.latest === copy) this.latest = null;
    this.end(copy.id);
  }

  private end(id: number): void {
    this.files.endCopy(id).catch((error: unknown) => this.node.fail("snapshot", error));
  }
}
