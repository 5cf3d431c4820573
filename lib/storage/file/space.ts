import { statfs } from "node:fs/promises";
import { BehaviorSubject, type Observable } from "rxjs";
import type { StorageSpace, StorageUsage } from "../../base/ports.js";
import type { LogIndex } from "../../core/entry.js";
import type { Segments } from "./segments.js";

/** Adds up the sizes of the log's files and of the snapshot files, and follows the free space of their disk. */
export class Space implements StorageSpace {
  freeBytes = Infinity;
  #log: Pick<Segments, "bytesAfter"> | null = null;
  readonly #usage = new BehaviorSubject<StorageUsage>({ logBytes: 0, snapshotBytes: 0, stateBytes: 0 });
  readonly usage: Observable<StorageUsage> = this.#usage.asObservable();
  #isMeasuring = false;

  constructor(private readonly directory: string) {}

  logBytesAfter(index: LogIndex): number {
    return this.#log?.bytesAfter(index) ?? 0;
  }

  follow(log: Pick<Segments, "bytesAfter" | "fileBytes">): void {
    this.#log = log;
    log.fileBytes.subscribe((logBytes) => this.#update({ logBytes }));
  }

  /** Notes that the latest snapshot now has this size. */
  setState(stateBytes: number): void {
    const before = this.#usage.value;
    this.#update({ stateBytes, snapshotBytes: before.snapshotBytes - before.stateBytes + stateBytes });
  }

  /** Counts the bytes of `chunks` as those of an unfinished snapshot, until `save` has settled. */
  async whileSaving<T>(
    chunks: AsyncIterable<Uint8Array>,
    save: (counted: AsyncIterable<Uint8Array>) => Promise<T>,
  ): Promise<T> {
    let counted = 0;
    const add = (bytes: number): void => {
      counted += bytes;
      this.#update({ snapshotBytes: this.#usage.value.snapshotBytes + bytes });
    };
    async function* counting(): AsyncGenerator<Uint8Array> {
      let bytes = 0;
      for await (const chunk of chunks) {
        yield chunk;
        bytes += chunk.length;
        if (bytes - counted >= STEP_BYTES) add(bytes - counted);
      }
    }
    return await save(counting()).finally(() => add(-counted));
  }

  #update(change: Partial<StorageUsage>): void {
    const before = this.#usage.value;
    const after = { ...before, ...change };
    if ((Object.keys(change) as (keyof StorageUsage)[]).every((name) => after[name] === before[name])) return;
    this.#usage.next(after);
    if (!this.#isMeasuring) void this.#measureFreeSpace();
  }

  /** Nothing waits for this hint, so it may use Node's thread pool. Without it, the node acts once the disk is full. */
  async #measureFreeSpace(): Promise<void> {
    this.#isMeasuring = true;
    for (let measured: StorageUsage | null = null; measured !== this.#usage.value;) {
      measured = this.#usage.value;
      try {
        const { blocks, bavail, bsize } = await statfs(this.directory);
        this.freeBytes = blocks > 0 ? bavail * bsize : Infinity;
      } catch {
        this.freeBytes = Infinity; // the runtime, its permissions or the file system don't tell
      }
    }
    this.#isMeasuring = false;
  }
}

/** An unfinished snapshot is counted in steps of this size, because each step is an event. */
const STEP_BYTES = 4 << 20;
