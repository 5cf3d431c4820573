import { refuseWithout } from "../../base/check.js";
import { concatBytes } from "../../base/chunks.js";
import { CorruptLogError, StorageError } from "../../base/errors.js";
import type { ExportedSnapshot, IdentifiedState, Storage, StorageIdentity } from "../../base/ports.js";
import { storedCommit } from "../../base/stored-commit.js";
import { type Entry, entryBytes, type LogId, type LogIndex } from "../../core/entry.js";
import type { SnapshotMeta } from "../../core/messages.js";
import type { DurableWrite } from "../../core/turn.js";
import { MemoryDisk, type MemoryOperation, type MemorySnapshot } from "./memory-disk.js";
import type { FinalStateSlot } from "../../base/final-state.js";

export { MemoryDisk, type MemoryDiskOptions } from "./memory-disk.js";

const SNAPSHOT_CHUNK_BYTES = 256 * 1024;

/**
 * A deterministic storage in memory, for tests, simulations and benchmarks. The data is in `disk`, a `MemoryDisk` that
 * can simulate faults and crashes. After `disk.crash()`, this instance behaves like a dead process: pending writes
 * never settle, and later reads and writes don't settle either.
 *
 * ```ts
 * const storage = new MemoryStorage();
 * ```
 */
export class MemoryStorage implements Storage {
  /** @internal */
  readonly isInMemory: boolean = true;
  /** @internal */
  readonly finalStateSlot: FinalStateSlot = {
    serves: (storage) => storage.saveSnapshot === MemoryStorage.prototype.saveSnapshot,
    save: async (meta, chunks) => this.#setFinalState(snapshotOf(meta, await collect(chunks))),
    read: async () => {
      const { finalState } = this.disk.image;
      return finalState && { meta: finalState.meta, chunks: chunksOf(finalState, 0, false) };
    },
    clear: async () => this.#setFinalState(null),
  };
  /** @internal */
  readonly peersSlot: NonNullable<Storage["peersSlot"]> = {
    readPeers: async () => this.disk.image.peers,
    savePeers: async (addresses) => {
      if (this.disk.isHeldBy(this)) this.disk.image.peers = addresses;
    },
  };
  #state: "new" | "open" | "closed" = "new";

  constructor(readonly disk: MemoryDisk = new MemoryDisk()) {
    refuseWithout("attach", "disk", disk, "a MemoryDisk");
  }

  async open(identity: StorageIdentity): Promise<IdentifiedState> {
    if (this.#state !== "new")
      throw new StorageError("open", "this storage was opened or closed before; make a new one");
    this.disk.attach(this);
    try {
      this.#checkIdentity(identity);
      const recovered = this.disk.image.recover();
      this.#state = "open";
      return recovered;
    } catch (error) {
      this.disk.detach();
      throw error;
    }
  }

  append(write: DurableWrite): Promise<void> {
    return this.#submit({ type: "append", write });
  }

  saveCommit(last: LogId, isFinal: boolean, note?: string, applied?: LogIndex): void {
    if (this.#state === "open" && this.disk.isHeldBy(this))
      this.disk.saveCommit(storedCommit(last, isFinal, note, applied));
  }

  async read(from: LogIndex, to: LogIndex, maxBytes: number): Promise<Entry[]> {
    const refusal = this.#refusal<Entry[]>("read");
    if (refusal !== null) return refusal;
    const entries: Entry[] = [];
    let bytes = 0;
    for (let index = from; index <= to; index++) {
      const entry = this.#entryAt(index);
      if (entry === null) break;
      bytes += entryBytes(entry);
      if (entries.length > 0 && bytes > maxBytes) break;
      entries.push(entry);
    }
    if (entries.length === 0) throw new StorageError("read", `entry ${from} is not in the log`);
    return entries;
  }

  compact(through: LogIndex): Promise<void> {
    const refusal = this.#refusal<void>("compact");
    if (refusal !== null) return refusal;
    const covered = this.disk.image.snapshot?.meta.last.index ?? 0;
    if (through > covered)
      return Promise.reject(
        new StorageError("compact", `no durable snapshot covers entry ${through}; the latest ends at ${covered}`),
      );
    return this.#submit({ type: "compact", through });
  }

  async saveSnapshot(
    meta: Omit<SnapshotMeta, "bytes">,
    chunks: AsyncIterable<Uint8Array>,
    options: { readonly replaceLog: boolean },
  ): Promise<SnapshotMeta> {
    const snapshot = snapshotOf(meta, await collect(chunks));
    await this.#submit({ type: "saveSnapshot", snapshot, replaceLog: options.replaceLog });
    return this.disk.image.snapshot?.meta ?? snapshot.meta;
  }

  async readSnapshot(offset = 0): Promise<ExportedSnapshot | null> {
    const refusal = this.#refusal<null>("readSnapshot");
    if (refusal !== null) return refusal;
    const { snapshot, isSnapshotCorrupt } = this.disk.image;
    if (snapshot === null) return null;
    return { meta: snapshot.meta, chunks: chunksOf(snapshot, offset, isSnapshotCorrupt) };
  }

  async close(): Promise<void> {
    if (this.#state === "new") this.#state = "closed";
    if (this.#state !== "open" || !this.disk.isHeldBy(this)) return;
    this.#state = "closed";
    // Wait for all earlier writes by submitting an empty write: writes become durable in order. If an earlier write has
    // failed, the disk rejects the empty write at once.
    await this.disk
      .submit({ type: "append", write: { id: -1, hardState: null, truncateAfter: null, entries: [] } })
      .catch(() => undefined);
    if (this.disk.isHeldBy(this)) this.disk.detach();
  }

  #setFinalState(state: MemorySnapshot | null): void {
    if (this.disk.isHeldBy(this)) this.disk.image.finalState = state;
  }

  #submit(operation: MemoryOperation): Promise<void> {
    return this.#refusal<void>(operation.type) ?? this.disk.submit(operation);
  }

  /**
   * Returns null if the call may proceed. Otherwise returns the promise to give to the caller: a rejected promise or,
   * after a simulated crash, a promise that never settles.
   */
  #refusal<T>(operation: string): Promise<T> | null {
    if (this.#state !== "open") {
      const problem = this.#state === "closed" ? "the storage is closed" : "the storage is not open yet";
      return Promise.reject(new StorageError(operation, problem));
    }
    if (!this.disk.isHeldBy(this)) return new Promise<T>(() => undefined);
    return this.disk.failure === null ? null : Promise.reject(this.disk.failure);
  }

  #checkIdentity(identity: StorageIdentity): void {
    const image = this.disk.image;
    image.identity ??= identity;
    for (const key of ["clusterId", "nodeId"] as const) {
      if (image.identity[key] === identity[key]) continue;
      throw new StorageError("open", `the disk belongs to ${key} ${image.identity[key]}, not ${identity[key]}`);
    }
  }

  /** Returns the entry at `index`, or null if there is none. Takes unsynced operations into account. */
  #entryAt(index: LogIndex): Entry | null {
    const { image } = this.disk;
    let entry: Entry | null = index > image.compacted.index && index <= image.lastLog.index ? image.read(index) : null;
    for (const operation of this.disk.unsyncedOperations()) entry = entryAfter(operation, index, entry);
    return entry;
  }
}

/**
 * Returns the entry that `operation` leaves at `index`, or null if it leaves none.
 * @param before the entry at `index` before the operation.
 */
function entryAfter(operation: MemoryOperation, index: LogIndex, before: Entry | null): Entry | null {
  switch (operation.type) {
    case "append": {
      const { truncateAfter, entries } = operation.write;
      const first = entries[0]?.index ?? Infinity;
      const isTruncated = truncateAfter !== null && index > truncateAfter;
      return entries[index - first] ?? (isTruncated ? null : before);
    }
    case "compact":
      return index <= operation.through ? null : before;
    case "saveSnapshot":
      return operation.replaceLog ? null : before;
  }
}

function snapshotOf(meta: Omit<SnapshotMeta, "bytes">, chunks: readonly Uint8Array[]): MemorySnapshot {
  const { last, configuration, configurationIndex } = meta;
  const bytes = chunks.reduce((sum, { length }) => sum + length, 0);
  return { meta: { last, configuration, configurationIndex, bytes }, chunks };
}

/** Copies the bytes into chunks of `SNAPSHOT_CHUNK_BYTES`. The last chunk may be shorter. */
async function collect(chunks: AsyncIterable<Uint8Array>): Promise<Uint8Array[]> {
  const full: Uint8Array[] = [];
  let parts: Uint8Array[] = [];
  let room = SNAPSHOT_CHUNK_BYTES;
  for await (const chunk of chunks) {
    for (let at = 0; at < chunk.length;) {
      const part = new Uint8Array(chunk.subarray(at, at + room)); // `slice` would not copy a Buffer
      parts.push(part);
      at += part.length;
      room -= part.length;
      if (room > 0) continue;
      full.push(concatBytes(parts));
      parts = [];
      room = SNAPSHOT_CHUNK_BYTES;
    }
  }
  return parts.length === 0 ? full : [...full, concatBytes(parts)];
}

async function* chunksOf(snapshot: MemorySnapshot, from: number, isCorrupt: boolean): AsyncGenerator<Uint8Array> {
  if (isCorrupt) throw new CorruptLogError("snapshot", snapshot.meta.last.index, "the checksum does not match");
  for (const [place, chunk] of snapshot.chunks.entries()) {
    const skipped = Math.max(0, from - place * SNAPSHOT_CHUNK_BYTES);
    if (skipped < chunk.length) yield chunk.subarray(skipped);
  }
}
