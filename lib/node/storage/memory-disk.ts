import { refuseUnknownOptions } from "../../base/check.js";
import { CorruptLogError, StorageError } from "../../base/errors.js";
import type { Clock, IdentifiedState, StorageIdentity, StoredCommit } from "../../base/ports.js";
import { entriesOf } from "../../core/entries.js";
import { type Entry, type Incarnation, type LogId, type LogIndex, ORIGIN } from "../../core/entry.js";
import type { SnapshotMeta } from "../../core/messages.js";
import type { DurableWrite, HardState } from "../../core/turn.js";
import { EntryList } from "../../core/entry-list.js";
import { LogSummary } from "./log-summary.js";

/** `RESOLVED.then(f)` calls `f` in the next microtask, like `queueMicrotask`, at a third of the cost. */
const RESOLVED = Promise.resolve();

export interface MemoryDiskOptions {
  /** The clock that times the syncs. Default: none; then `syncLatencyMs` is ignored, and a sync takes one microtask. */
  readonly clock?: Clock;
  /** The duration of each sync (the simulated `fsync`), or a function that returns the duration. Default 0. */
  readonly syncLatencyMs?: number | (() => number);
  /** A number that identifies the data on this disk. Must be at least 1. Default: random. */
  readonly incarnation?: Incarnation;
}

/** An operation that is not durable yet. */
interface Unsynced {
  readonly operation: MemoryOperation;
  readonly resolve: () => void;
  readonly reject: (error: StorageError) => void;
  /** A commit index that becomes durable right after the operation. */
  commit?: StoredCommit;
}

/**
 * A simulated disk. The disk outlives the `MemoryStorage` that uses it, so a test can crash a node and start it again.
 * An operation, such as an append, becomes durable in a "sync", the simulated `fsync`. Synced operations survive a
 * `crash`. By default, all unsynced operations are lost.
 *
 * ```ts
 * const disk = new MemoryDisk();
 * await new MemoryStorage(disk).open(identity);
 * disk.crash(); // promises of the old storage never settle
 * const state = await new MemoryStorage(disk).open(identity);
 * ```
 *
 * Operations become durable in order. If syncs take time (`syncLatencyMs`), the operations that arrive during a sync
 * become durable together in the next sync.
 */
export class MemoryDisk {
  readonly image: MemoryImage;
  /** The storage that has the disk open; null if the disk is closed. */
  #holder: object | null = null;
  /** The operations that are not durable yet, in order. */
  #unsynced: Unsynced[] = [];
  #isSyncing = false;
  #isHeld = false;
  /**
   * The error of a failed sync; null if no sync has failed. All later operations are rejected with this error, until
   * the disk is closed or crashes.
   */
  #poison: StorageError | null = null;
  #failNextSync: string | null = null;
  #limitBytes: number | null = null;
  /**
   * Incremented by each crash and each close. A sync has no effect if the epoch has changed since the sync began.
   */
  #epoch = 0;
  readonly #clock: Clock | null;
  readonly #syncLatencyMs: number | (() => number);

  constructor(options: MemoryDiskOptions = {}) {
    refuseUnknownOptions(options, ["clock", "syncLatencyMs", "incarnation"]);
    this.image = new MemoryImage(options.incarnation ?? 1 + Math.floor(Math.random() * 2 ** 47));
    this.#clock = options.clock ?? null;
    this.#syncLatencyMs = options.syncLatencyMs ?? 0;
  }

  /**
   * Simulates a power cut. By default, all unsynced writes are lost. With `survivingWrites: n`, the oldest n of them
   * still reach the disk.
   */
  crash(options: { readonly survivingWrites?: number } = {}): void {
    const survivors = this.#unsynced.slice(0, options.survivingWrites ?? 0);
    this.detach();
    for (const { operation } of survivors) this.image.apply(operation);
  }

  /** Makes the next sync fail. The operations of this sync and all later operations are rejected. */
  failNextSync(message = "EIO: i/o error, fdatasync"): void {
    this.#failNextSync = message;
  }

  /**
   * Simulates a small disk: an append fails if it would make the log larger than `limitBytes`. All later operations
   * then fail too, as after `failNextSync`. Entries are measured with `entryBytes`. Null removes the limit.
   */
  limitBytes(limitBytes: number | null): void {
    this.#limitBytes = limitBytes;
  }

  /** Makes all syncs wait until `releaseSync` or `crash` is called. */
  holdSync(): void {
    this.#isHeld = true;
  }

  releaseSync(): void {
    this.#isHeld = false;
    this.#startSync();
  }

  /** Damages a stored entry: reading it fails from now on. */
  corruptEntry(index: LogIndex): void {
    this.image.corruptEntries.add(index);
  }

  /** Damages the stored snapshot: reading it fails from now on. */
  corruptSnapshot(): void {
    this.image.isSnapshotCorrupt = true;
  }

  /** The number of operations that are not durable yet. */
  get unsyncedWrites(): number {
    return this.#unsynced.length;
  }

  // The following methods are for `MemoryStorage`.

  /** @throws {StorageError} when another storage has the disk open */
  attach(holder: object): void {
    if (this.#holder !== null)
      throw new StorageError("open", "the disk is in use by another storage; close that storage first");
    this.#holder = holder;
  }

  isHeldBy(holder: object): boolean {
    return this.#holder === holder;
  }

  /** Closes the disk. Unsynced operations are lost. */
  detach(): void {
    this.#epoch++;
    this.#holder = null;
    this.#unsynced = [];
    this.#isSyncing = false;
    this.#isHeld = false;
    this.#poison = null;
  }

  get failure(): StorageError | null {
    return this.#poison;
  }

  /** Resolves when the operation is durable. Operations complete in the order they were submitted. */
  submit(operation: MemoryOperation): Promise<void> {
    if (this.#poison !== null) return Promise.reject(this.#poison);
    return new Promise<void>((resolve, reject) => {
      this.#unsynced.push({ operation, resolve, reject });
      if (!this.#isSyncing) this.#startSync();
    });
  }

  /** The value becomes durable with the last operation so far. It takes no sync of its own, so nothing waits for it. */
  saveCommit(commit: StoredCommit): void {
    if (this.#poison !== null) return;
    const last = this.#unsynced.at(-1);
    if (last === undefined) this.image.noteCommit(commit);
    else last.commit = commit;
  }

  /** The operations that are not durable yet, oldest first. */
  *unsyncedOperations(): Generator<MemoryOperation> {
    for (const { operation } of this.#unsynced) yield operation;
  }

  #startSync(): void {
    if (this.#isSyncing || this.#isHeld || this.#poison !== null || this.#unsynced.length === 0) return;
    this.#isSyncing = true;
    const latencyMs = typeof this.#syncLatencyMs === "function" ? this.#syncLatencyMs() : this.#syncLatencyMs;
    const epoch = this.#epoch;
    if (this.#clock === null || latencyMs <= 0) return void RESOLVED.then(() => this.#finishSync(epoch));
    // Operations that arrive during this sync wait for the next sync.
    const carried = this.#unsynced.length;
    this.#clock.schedule(latencyMs, () => this.#finishSync(epoch, carried));
  }

  #finishSync(epoch: number, carried = this.#unsynced.length): void {
    if (epoch !== this.#epoch) return;
    this.#isSyncing = false;
    if (this.#isHeld) return;
    if (this.#failNextSync !== null) {
      const failure = new StorageError("append", this.#failNextSync);
      this.#failNextSync = null;
      return this.#fail(failure);
    }
    const group = this.#unsynced.splice(0, carried);
    for (let i = 0; i < group.length; i++) {
      const { operation, resolve, commit } = group[i] as Unsynced;
      try {
        this.#checkSpace(operation);
        this.image.apply(operation);
      } catch (error) {
        this.#unsynced.unshift(...group.slice(i));
        return this.#fail(
          error instanceof StorageError ? error : new StorageError(operation.type, String(error), { cause: error }),
        );
      }
      if (commit !== undefined) this.image.noteCommit(commit);
      resolve();
    }
    this.#startSync();
  }

  #checkSpace(operation: MemoryOperation): void {
    if (this.#limitBytes === null || operation.type !== "append" || entriesOf(operation.write).length === 0) return;
    const bytes = this.image.entries.bytes + entriesOf(operation.write).bytes;
    if (bytes > this.#limitBytes) {
      throw new StorageError("append", "ENOSPC: no space left on device; free space and start again");
    }
  }

  /**
   * Rejects all unsynced operations. They stay in `#unsynced`, because a write that has failed may still reach the
   * disk: `crash({ survivingWrites })` simulates this.
   */
  #fail(error: StorageError): void {
    this.#poison = error;
    for (const { reject } of this.#unsynced) reject(error);
  }
}

/** A snapshot and its bytes. */
export interface MemorySnapshot {
  readonly meta: SnapshotMeta;
  /** The data is kept in chunks, because copying a large snapshot into one buffer would block the thread. */
  readonly chunks: readonly Uint8Array[];
}

/** An operation becomes durable as a whole or not at all. */
export type MemoryOperation =
  | { readonly type: "append"; readonly write: DurableWrite }
  | { readonly type: "compact"; readonly through: LogIndex }
  | { readonly type: "saveSnapshot"; readonly snapshot: MemorySnapshot; readonly replaceLog: boolean };

/** The synced content of a memory disk. */
class MemoryImage {
  constructor(readonly incarnation: Incarnation) {}

  /** Null until the disk is opened for the first time. */
  identity: StorageIdentity | null = null;
  hardState: HardState = { term: 0, votedFor: null };
  snapshot: MemorySnapshot | null = null;
  /** @internal */
  finalState: MemorySnapshot | null = null;
  /** @internal */
  peers: ReadonlyMap<string, string> | null = null;
  compacted: LogId = ORIGIN;
  commit: StoredCommit | null = null;
  /** The entries after `compacted`. Their payloads are those that were appended, not copies. */
  readonly entries = new EntryList(1);
  /** The indexes of the entries that `corruptEntry` has damaged. */
  readonly corruptEntries = new Set<LogIndex>();
  isSnapshotCorrupt = false;

  get lastLog(): LogId {
    return this.entries.at(this.entries.next - 1) ?? this.compacted;
  }

  /** Skips a commit whose entry has not arrived, because a subclass of the storage delays `append`. */
  noteCommit(commit: StoredCommit): void {
    const { index, term } = commit.last;
    if (index <= (this.snapshot?.meta.last.index ?? 0) || this.entries.at(index)?.term === term) this.commit = commit;
  }

  apply(operation: MemoryOperation): void {
    switch (operation.type) {
      case "append":
        return this.#append(operation.write);
      case "compact":
        return this.#compact(operation.through);
      case "saveSnapshot":
        return this.#saveSnapshot(operation.snapshot, operation.replaceLog);
      default:
        operation satisfies never;
    }
  }

  /** @throws {CorruptLogError} when the entry is damaged */
  read(index: LogIndex): Entry {
    const entry = this.entries.at(index);
    if (entry === undefined)
      throw new StorageError(
        "read",
        `entry ${index} is not in the log (${this.compacted.index + 1} to ${this.lastLog.index})`,
      );
    if (this.corruptEntries.size > 0 && this.corruptEntries.has(index)) {
      throw new CorruptLogError("log", index, "the checksum does not match");
    }
    return entry;
  }

  recover(): IdentifiedState {
    const summary = new LogSummary();
    for (const { index } of this.entries) summary.add(this.read(index));
    const { commit } = this;
    if (commit !== null) this.commit = { ...commit, isFinal: false };
    return {
      incarnation: this.incarnation,
      hardState: this.hardState,
      snapshot: this.snapshot?.meta ?? null,
      compacted: { index: this.compacted.index, term: this.compacted.term },
      lastLog: { index: this.lastLog.index, term: this.lastLog.term },
      terms: summary.terms,
      configurations: summary.configurations,
      ...(commit === null ? {} : { commit }),
    };
  }

  #append(write: DurableWrite): void {
    if (write.truncateAfter !== null) this.#truncateAfter(write.truncateAfter);
    const entries = entriesOf(write);
    const [first] = entries.runs;
    if (first !== undefined && first.index !== this.lastLog.index + 1) {
      throw new StorageError("append", `entry ${first.index} does not follow the last entry, ${this.lastLog.index}`);
    }
    this.entries.add(entries);
    if (write.hardState !== null) this.hardState = write.hardState;
  }

  #truncateAfter(index: LogIndex): void {
    if (index < this.compacted.index)
      throw new StorageError(
        "append",
        `can't truncate after ${index}: the log is compacted through ${this.compacted.index}`,
      );
    if (index >= this.lastLog.index) return;
    this.entries.truncateAfter(index);
    for (const corrupt of this.corruptEntries) if (corrupt > index) this.corruptEntries.delete(corrupt);
  }

  #compact(through: LogIndex): void {
    if (through <= this.compacted.index) return;
    const last = this.entries.at(through);
    if (last === undefined)
      throw new StorageError("compact", `entry ${through} is past the end of the log, ${this.lastLog.index}`);
    this.entries.dropBefore(through + 1);
    this.compacted = { index: last.index, term: last.term };
    for (const corrupt of this.corruptEntries) if (corrupt <= through) this.corruptEntries.delete(corrupt);
  }

  #saveSnapshot(snapshot: MemorySnapshot, replaceLog: boolean): void {
    if (this.snapshot !== null && this.snapshot.meta.last.index > snapshot.meta.last.index) return;
    this.snapshot = snapshot;
    this.isSnapshotCorrupt = false;
    if (!replaceLog) return;
    this.compacted = snapshot.meta.last;
    this.entries.clear(this.compacted.index + 1);
    this.corruptEntries.clear();
  }
}
