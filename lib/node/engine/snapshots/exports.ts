import { ByteQueue, closeChunks, pacedSnapshot } from "../../../base/chunks.js";
import { CorruptLogError, StoppedError, StorageError, StorageFullError } from "../../../base/errors.js";
import type { ExportedSnapshot } from "../../../base/ports.js";
import type { SnapshotMeta } from "../../../core/messages.js";
import type { Applier } from "../applier.js";
import type { NodeContext } from "../context.js";
import type { Chunks } from "../databases/checkpoints.js";
import type { Copies } from "../databases/copies.js";
import { FileCopies } from "../databases/file-copies.js";
import { ownChunks } from "./own-chunks.js";
import type { SnapshotKeeper } from "./keeper.js";
import type { Repairs } from "./repairs.js";

const MAX_UNREAD_MS = 60_000;
const MAX_BUFFERED_BYTES = 64 << 20;
const UNREAD = `the export comes straight from the state machine, and was ended because nobody has read it for ${MAX_UNREAD_MS} ms; export again, and read without long pauses`;

/** An export is read in steps of plain data, so that it works alike within a thread and between two. */
export type ExportStep = { readonly action: "open" } | { readonly action: "read" | "close"; readonly id: number };

interface OpenedExport {
  readonly id: number;
  readonly meta: SnapshotMeta;
}

/** The caller's side of `SnapshotExports`. `ask` takes a step there. */
export async function openExport(ask: (step: ExportStep) => Promise<unknown>): Promise<ExportedSnapshot> {
  const { id, meta } = (await ask({ action: "open" })) as OpenedExport;
  const read = async (): Promise<Uint8Array | null> => (await ask({ action: "read", id })) as Uint8Array | null;
  async function* chunks(): AsyncGenerator<Uint8Array> {
    try {
      for (let chunk = await read(); chunk !== null; chunk = await read()) yield chunk;
    } catch (cause) {
      throw cause instanceof StoppedError
        ? new StorageError("readSnapshot", "the storage is closed", { cause })
        : cause;
    } finally {
      await ask({ action: "close", id }).catch((error: unknown) => {
        if (!(error instanceof StoppedError)) throw error; // a node that ends closes its exports
      });
    }
  }
  return { meta, chunks: chunks() };
}

/**
 * Serves `exportSnapshot`. An export is read from a new snapshot on the disk, so that a slow reader holds no memory. If
 * that snapshot doesn't fit, or the files are lost, the export comes straight from the state machine. So does a state
 * that is in doubt: after a snapshot, a restart with the right code would no longer repair it.
 */
export class SnapshotExports {
  private readonly opened = new Map<number, AsyncIterator<Uint8Array>>();
  private lastId = 0;

  constructor(
    private readonly node: Pick<NodeContext, "clock" | "core" | "fail" | "stateMachine" | "storage">,
    private readonly applier: Pick<Applier, "hold">,
    private readonly keeper: SnapshotKeeper,
    private readonly repairs: Repairs,
    private readonly copies: Copies | FileCopies | null,
    private readonly isInDoubt: () => boolean,
  ) {}

  take(step: ExportStep): Promise<unknown> {
    const work = step.action === "open" ? this.open() : this[step.action](step.id);
    return this.keeper.waits.unlessEnded<unknown>(work);
  }

  private async open(): Promise<OpenedExport> {
    const stored = await this.fromDisk().catch(async (error: unknown) => {
      if (!(error instanceof StorageError)) throw error;
      await this.node.storage.lossWatch?.checkAfterError();
      if (this.keeper.lostFiles === null) throw error;
      return this.fromDisk();
    });
    const { meta, chunks } = stored ?? (await this.fromMemory());
    this.lastId += 1;
    const checked = stored === null ? chunks : ownChunks(this.node.storage, chunks, meta.bytes);
    this.opened.set(this.lastId, checked[Symbol.asyncIterator]());
    return { id: this.lastId, meta };
  }

  private async read(id: number): Promise<Uint8Array | null> {
    try {
      const next = await this.opened.get(id)?.next();
      return next === undefined || next.done === true ? null : next.value;
    } catch (error) {
      if (error instanceof CorruptLogError)
        this.repairs.repairSnapshot(error).catch((cause: unknown) => this.node.fail("readSnapshot", cause));
      throw error;
    }
  }

  private async close(id: number): Promise<null> {
    const chunks = this.opened.get(id);
    this.opened.delete(id);
    await chunks?.return?.();
    return null;
  }

  /** Returns null if no snapshot can or may be stored. A database is never replayed, so its copy changes nothing. */
  private async fromDisk(): Promise<ExportedSnapshot | null> {
    const { core, storage } = this.node;
    if (this.copies instanceof FileCopies) return await this.copies.export(); // it needs no room
    if (this.keeper.lostFiles !== null) return null;
    if (core.isStorageFull || (this.copies === null && this.isInDoubt())) return null;
    const needed = this.keeper.applied.index;
    try {
      if (this.copies !== null) return await this.copies.export();
      // A snapshot that was already under way may be too old.
      while ((await this.repairs.takeIntact()).last.index < needed);
    } catch (error) {
      if (error instanceof StorageFullError) return null;
      throw error;
    }
    const snapshot = await storage.readSnapshot();
    if (snapshot === null) throw new StorageError("exportSnapshot", "storage saved a snapshot and now has none");
    return snapshot;
  }

  /**
   * The length must be known first. So the state is encoded twice, which takes no memory, unlike a copy. A live state is
   * buffered if it is small, because entries must wait while it is read.
   */
  private fromMemory(): Promise<ExportedSnapshot> {
    const { stateMachine, clock } = this.node;
    const { checkpoints } = this.keeper;
    const isLive = stateMachine.copiesState !== true;
    const begin = (): Chunks => checkpoints?.copy() ?? pacedSnapshot(stateMachine.snapshot(), clock);
    return this.keeper.whenStill(async (meta) => {
      // A database makes one copy at a time, so its state must stay as it is until the second one has begun.
      const release = checkpoints === null ? null : this.applier.hold();
      const early = isLive || checkpoints !== null ? null : begin();
      const buffer = new ByteQueue(() => undefined);
      let bytes = 0;
      try {
        for await (const chunk of begin()) {
          bytes += chunk.length;
          if (isLive && bytes <= MAX_BUFFERED_BYTES) buffer.push(new Uint8Array(chunk));
        }
        buffer.end();
        const chunks = isLive && bytes <= MAX_BUFFERED_BYTES ? buffer : (early ?? this.whileRead(begin(), isLive));
        return { meta: { ...meta, bytes }, chunks: exactly(bytes, chunks) };
      } catch (error) {
        if (early !== null) closeChunks(early).catch(() => undefined); // the caller gets the first error
        throw error;
      } finally {
        release?.();
      }
    });
  }

  /**
   * Closes a snapshot that nobody reads any more, because a live one holds up all entries. While a copy of a database is open,
   * no peer can get one, and the database keeps its old state besides the new one, on a disk that is short of space.
   */
  private whileRead(chunks: Chunks, isLive: boolean): AsyncIterable<Uint8Array> {
    const { clock } = this.node;
    let readAt = clock.now();
    let isOver = false as boolean;
    const release = isLive ? this.applier.hold() : () => undefined;
    const end = (): void => {
      if (!isOver) closeChunks(chunks).then(release, release); // the reader gets an error either way
      isOver = true;
    };
    const leftMs = (): number => readAt + MAX_UNREAD_MS - clock.now();
    const watch = async (): Promise<void> => {
      while (!isOver && leftMs() > 0) await this.keeper.waits.pause(leftMs());
      end();
    };
    watch().catch(() => undefined); // the node has ended, and its reader gets an error
    return (async function* () {
      try {
        for await (const chunk of chunks) {
          if (isOver) break;
          readAt = clock.now();
          yield chunk;
        }
        if (isOver) throw new StorageError("exportSnapshot", UNREAD);
      } finally {
        end();
      }
    })();
  }
}

async function* exactly(bytes: number, chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  let left = bytes;
  for await (const chunk of chunks) {
    left -= chunk.length;
    if (left < 0) break;
    yield chunk;
  }
  if (left === 0) return;
  throw new StorageError(
    "exportSnapshot",
    "the data disk is full, its files are lost, or the member may have diverged, and two snapshots of the same state differ in length, so the state can't be streamed; free space on the data disk, or use another node",
  );
}
