import { BehaviorSubject, combineLatest, map, type Observable } from "rxjs";
import type { StorageSpace, StorageUsage } from "../../../base/ports.js";
import type { LogIndex } from "../../../core/entry.js";
import type { Disk } from "./disk.js";
import type { OpenedStore } from "./recovery.js";
import { MAX_RESERVE_BYTES, Reserve } from "./reserve.js";
import { roomOf, volumeOf } from "./volume.js";

/** An unfinished snapshot is counted in steps of this size, because each step is an event. The reserve grows likewise. */
const STEP_BYTES = 4 << 20;

/**
 * Adds up the sizes of the log's files and of the snapshot files, and follows the free space of their disk. Holds a
 * reserve that is as large as the log, up to its limit: a larger snapshot would free nothing.
 */
export class Space implements StorageSpace {
  readonly #usage = new BehaviorSubject<StorageUsage>({ logBytes: 0, snapshotBytes: 0, stateBytes: 0 });
  readonly usage: Observable<StorageUsage> = this.#usage.asObservable();
  readonly usageAndMargin: Observable<StorageUsage>;
  readonly #reserve: Reserve;
  /** Null unless the storage is open. */
  #store: OpenedStore | null = null;
  #availableBytes = Infinity;
  /** The number of snapshots that are being written. */
  #saving = 0;
  #isMeasuring = false;
  #resizing: Promise<unknown> = Promise.resolve();

  constructor(
    private readonly directory: string,
    private readonly disk: Pick<Disk, "thread" | "shortages">,
  ) {
    this.#reserve = new Reserve(directory, disk.thread("background"));
    const rooms = roomOf(directory, () => this.#usage.value.stateBytes);
    this.usageAndMargin = combineLatest([this.usage, rooms]).pipe(map(([usage, room]) => ({ ...usage, ...room })));
  }

  get freeBytes(): number {
    return this.#availableBytes + this.#reserve.bytes;
  }

  logBytesAfter(index: LogIndex): number {
    return this.#store?.segments.bytesAfter(index) ?? 0;
  }

  async open(store: OpenedStore): Promise<void> {
    await this.#reserve.open(this.disk.thread("log"));
    this.#store = store;
    store.segments.fileBytes.subscribe((logBytes) => this.#update({ logBytes }));
    this.setState(store.snapshot?.bytes ?? 0);
  }

  async close(): Promise<void> {
    this.#store = null;
    await this.#resizing;
  }

  /** Notes that the latest snapshot now has this size. */
  setState(stateBytes: number): void {
    const before = this.#usage.value;
    this.#update({ stateBytes, snapshotBytes: before.snapshotBytes - before.stateBytes + stateBytes });
  }

  /**
   * Gives up the reserve if a snapshot may need it. Then counts the bytes of `chunks` as those of an unfinished snapshot,
   * until `save` has settled. Also gives it up if the disk fills meanwhile.
   */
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
    this.#saving += 1;
    const watching = this.disk.shortages.full.subscribe((error) => {
      if (error !== null) this.#resize((reserve) => reserve.release());
    });
    try {
      if (this.#reserve.bytes > 0 && this.#isTight(await this.#measure())) this.#resize((reserve) => reserve.release());
      await this.#resizing;
      return await save(counting());
    } finally {
      watching.unsubscribe();
      this.#saving -= 1;
      add(-counted);
    }
  }

  #update(change: Partial<StorageUsage>): void {
    const before = this.#usage.value;
    const after = { ...before, ...change };
    if ((Object.keys(change) as (keyof StorageUsage)[]).every((name) => after[name] === before[name])) return;
    this.#usage.next(after);
    if (!this.#isMeasuring) void this.#followDisk();
  }

  async #followDisk(): Promise<void> {
    this.#isMeasuring = true;
    for (let measured: StorageUsage | null = null; measured !== this.#usage.value;) {
      measured = this.#usage.value;
      this.#availableBytes = await this.#measure();
    }
    this.#isMeasuring = false;
    const { logBytes } = this.#usage.value;
    const wanted = Math.min(MAX_RESERVE_BYTES, logBytes - (logBytes % STEP_BYTES));
    const missing = wanted - this.#reserve.bytes;
    if (missing <= 0 || this.#saving > 0 || this.#isTight(this.#availableBytes - missing)) return;
    this.#resize((reserve) => reserve.growTo(wanted));
  }

  #resize(change: (reserve: Reserve) => Promise<void>): void {
    const store = this.#store;
    if (store !== null) this.#resizing = change(this.#reserve).catch((error: unknown) => store.writer.fail(error));
  }

  #isTight(availableBytes: number): boolean {
    return this.disk.shortages.isFull || availableBytes < this.#usage.value.stateBytes + MAX_RESERVE_BYTES;
  }

  async #measure(): Promise<number> {
    return (await volumeOf(this.directory))?.freeBytes ?? Infinity;
  }
}
