import { CHECKPOINT_HEADER } from "../../../base/checkpoint.js";
import { closeChunks, pacedSnapshot } from "../../../base/chunks.js";
import type { Database, SnapshotKind } from "../../../base/database.js";
import { StoppedError, StorageError, StorageFullError } from "../../../base/errors.js";
import type { LogId, LogIndex } from "../../../core/entry.js";
import type { SnapshotMeta } from "../../../core/messages.js";
import type { NodeContext } from "../context.js";
import type { Base } from "./start.js";

export type Chunks = AsyncGenerator<Uint8Array, void>;

/** A copy leaves this much of the disk free. A database that meets a full disk stops the node. */
const HEADROOM_BYTES = 32 << 20;
/** The free space is measured anew only once a snapshot has grown by some MiB. */
const UNCHECKED_BYTES = 8 << 20;

/**
 * The two kinds of snapshot of a state machine on disk: a checkpoint (`base/checkpoint.ts`), and a copy of the whole
 * state, which is the same as the snapshot of a machine in memory. Storage holds one or the other, and this class
 * knows which. `SnapshotKeeper` saves them.
 */
export class Checkpoints {
  /** Unlike the core's snapshot, this changes when one kind replaces the other at the same index. */
  stored: SnapshotMeta | null;
  isCopyStored = false;
  /** The sizes of the latest checkpoint and of the latest copy; 0 if this run has seen none. */
  checkpointBytes = 0;
  copyBytes = 0;
  /** Changes with each stored copy. Two copies of the same state may differ in their bytes. */
  generation = 0;
  /** The last entries of the copies that peers are receiving. Each peer will need the log after its entry. */
  readonly lent = new Set<{ readonly index: LogIndex }>();
  /** The number of `storage.readSnapshot` calls that count on the stored copy. No snapshot replaces it meanwhile. */
  openings = 0;
  /** True once the node is about to stop. A copy then ends at its next chunk. */
  isStopping = false;
  private isCopying = false;

  constructor(
    private readonly node: Pick<NodeContext, "clock" | "core" | "fail" | "stateMachine" | "storage">,
    private readonly database: Database,
    base: Base,
  ) {
    this.stored = node.core.snapshot;
    if (this.stored !== null) this.noteStored(this.stored, base === "copy");
  }

  noteStored(snapshot: SnapshotMeta, isCopy: boolean): void {
    if (snapshot.last.index < (this.stored?.last.index ?? 0)) return;
    this.stored = snapshot;
    this.isCopyStored = isCopy;
    if (isCopy) this.generation += 1;
    if (isCopy) this.copyBytes = snapshot.bytes;
    else this.checkpointBytes = snapshot.bytes;
  }

  /** The bytes to be stored for the present state, whose last entry is `last`. They end once the database is durable. */
  begin(last: LogId, isCopy: boolean): Chunks {
    const { core, fail } = this.node;
    const keepAfter = neededResultsAfter(this.stored, core.compactedIndex);
    const sync = (): Promise<void> =>
      this.database.sync(last, keepAfter).catch((error: unknown) => {
        const mayRetry = this.database.files !== undefined && error instanceof StorageFullError;
        if (!mayRetry) fail("sync", error); // after a failed sync, a second one proves nothing
        throw error;
      });
    return isCopy ? this.whileRoom(this.copy(), sync) : checkpointOf(this.node, this.database, sync);
  }

  /** A copy of the present state. The database allows one at a time, so it must be closed in any case. */
  copy(): Chunks {
    if (this.isStopping) throw new StoppedError("stopping");
    if (this.isCopying)
      throw new StorageError("snapshot", "the database is being copied for a backup or a peer; try again afterwards");
    const chunks = snapshotOf(this.node, this.database, "copy");
    this.isCopying = true;
    return this.endingCopy(chunks);
  }

  private async *endingCopy(chunks: Chunks): Chunks {
    try {
      for await (const chunk of chunks) {
        if (this.isStopping) throw new StoppedError("stopping");
        yield chunk;
      }
    } finally {
      await this.database.endCopy().finally(() => (this.isCopying = false));
    }
  }

  private async *whileRoom(chunks: Chunks, sync: () => Promise<void>): Chunks {
    let bytes = 0;
    for await (const chunk of chunks) {
      bytes += chunk.length;
      if (bytes > UNCHECKED_BYTES && (this.node.storage.space?.freeBytes ?? Infinity) < HEADROOM_BYTES)
        throw new StorageFullError(`a copy of the database does not fit; it was given up after ${bytes} bytes`);
      yield chunk;
    }
    await sync(); // otherwise a crash would make the next start restore the copy
  }
}

/**
 * A start replays the log from the stored snapshot, and needs the results of these commands. If that snapshot is
 * damaged and the log is still whole, it replays all of it.
 */
export function neededResultsAfter(stored: SnapshotMeta | null, compactedIndex: LogIndex): LogIndex {
  return compactedIndex === 0 ? 0 : (stored?.last.index ?? 0);
}

/** A checkpoint of the present state. Storage completes it when the bytes end, and they end after `sync`. */
export function checkpointOf(
  node: Pick<NodeContext, "clock" | "stateMachine">,
  database: Database,
  sync: () => Promise<void>,
): Chunks {
  const inMemory = snapshotOf(node, database, "checkpoint");
  return (async function* () {
    try {
      yield CHECKPOINT_HEADER;
      yield* inMemory;
    } finally {
      await closeChunks(inMemory);
    }
    await sync();
  })();
}

function snapshotOf(
  { clock, stateMachine }: Pick<NodeContext, "clock" | "stateMachine">,
  database: Database,
  kind: SnapshotKind,
): Chunks {
  void database.expectSnapshot(kind); // takes effect before the next call, in either thread
  return pacedSnapshot(stateMachine.snapshot(), clock);
}
