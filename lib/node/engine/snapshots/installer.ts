import { watchForCheckpoint } from "../../../base/checkpoint.js";
import { closeChunks, paced } from "../../../base/chunks.js";
import type { DatabaseFiles } from "../../../base/database-files.js";
import { databaseOf, paceBytesOf } from "../../../base/database.js";
import type { OutdatedError } from "../../../base/errors.js";
import type { StateMachine, Storage } from "../../../base/ports.js";
import type { SnapshotMeta } from "../../../core/messages.js";
import type { NodeContext } from "../context.js";
import { restoreMachine } from "../restore.js";

export interface InstallerContext extends Pick<NodeContext, "clock" | "watch"> {
  readonly storage: Pick<Storage, "saveSnapshot" | "readSnapshot">;
  readonly stateMachine: Pick<StateMachine<never, unknown>, "restore">;
}

/**
 * Stores and restores the leader's snapshot. A database with `files` takes its part out of the bytes on their way, so
 * that the disk holds it only once. A kill after each step leaves:
 *
 * 1. The received file is durable and checked: the old log and database. The next start deletes the file.
 * 2. A checkpoint has replaced the log: that checkpoint and the file. The next start takes step 3.
 * 3. The file has replaced the database.
 */
export class SnapshotInstaller {
  /** True if the latest snapshot was stored as a checkpoint. */
  isCheckpoint = false;
  private readonly files: DatabaseFiles | undefined;
  private storing: Promise<unknown> = Promise.resolve();

  constructor(private readonly node: InstallerContext) {
    this.files = databaseOf(node.stateMachine)?.files;
  }

  /** Replaces the log, once `chunks` has ended. */
  store(snapshot: SnapshotMeta, chunks: AsyncIterable<Uint8Array>): Promise<SnapshotMeta> {
    const { files } = this;
    if (files === undefined) return this.save(snapshot, chunks);
    const stored = this.storing.then(() => this.save(snapshot, this.through(files, snapshot, chunks)));
    // The caller gets the first error. After a second one, the next snapshot or start deletes the file.
    this.storing = stored
      .then(
        ({ last }) => files.keepReceived(last),
        () => this.dropReceived(files),
      )
      .catch(() => undefined);
    return stored;
  }

  /** @param chunks those of the stored snapshot. */
  restore({ last }: SnapshotMeta, chunks: AsyncIterable<Uint8Array>): Promise<OutdatedError | null> {
    const { clock, stateMachine, watch } = this.node;
    void databaseOf(stateMachine)?.expectRestore(last, this.isCheckpoint);
    const bytes = this.isCheckpoint ? watchForCheckpoint(chunks, () => "strip") : chunks;
    return watch.streaming("storage.readSnapshot", bytes, "restore", (watched) =>
      restoreMachine(stateMachine, paced(watched, clock, paceBytesOf(stateMachine))),
    );
  }

  private save(
    { last, configuration, configurationIndex }: SnapshotMeta,
    chunks: AsyncIterable<Uint8Array>,
  ): Promise<SnapshotMeta> {
    const { storage, watch } = this.node;
    return watch.streaming(null, chunks, "storage.saveSnapshot", (watched) =>
      storage.saveSnapshot({ last, configuration, configurationIndex }, watched, { replaceLog: true }),
    );
  }

  private through(
    files: DatabaseFiles,
    { last, bytes }: SnapshotMeta,
    chunks: AsyncIterable<Uint8Array>,
  ): AsyncIterable<Uint8Array> {
    this.isCheckpoint = false;
    return watchForCheckpoint(files.receive(chunks, last, bytes), () => {
      this.isCheckpoint = true;
      return "keep";
    });
  }

  /** Storage may have failed after it has replaced its snapshot, so only storage knows which file is still needed. */
  private async dropReceived(files: DatabaseFiles): Promise<void> {
    const stored = await this.node.storage.readSnapshot();
    if (stored !== null) await closeChunks(stored.chunks);
    await files.keepReceived(stored?.meta.last ?? null);
  }
}
