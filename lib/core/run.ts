import { type Entry, ENTRY_OVERHEAD_BYTES, type EntryKind, type LogIndex, type Term } from "./entry.js";

const NO_BOUNDS: readonly number[] = [];

/**
 * Consecutive entries of one term and one kind, without an object for each. Every entry keeps its own index, and a run
 * can be cut anywhere. Only commands form runs of more than one entry. A run never changes.
 *
 * The payloads are either a list of buffers, or places in a single buffer, such as the message that brought them.
 */
export class Run {
  /** The total length of the payloads. */
  readonly payloadBytes: number;

  /**
   * @param bounds the start and the end of each payload in `buffers[0]`; empty if each payload is a buffer.
   * @param offset the position of the run's first entry in `buffers` or `bounds`, which its slices share.
   */
  private constructor(
    /** The index of the first entry. */
    readonly index: LogIndex,
    readonly term: Term,
    readonly kind: EntryKind,
    readonly count: number,
    private readonly buffers: readonly Uint8Array[],
    private readonly bounds: readonly number[],
    private readonly offset: number,
  ) {
    let bytes = 0;
    for (let at = 0; at < count; at += 1) bytes += this.lengthAt(at);
    this.payloadBytes = bytes;
  }

  /** The run keeps the array, so the caller must not change it afterwards. */
  static of(index: LogIndex, term: Term, kind: EntryKind, payloads: readonly Uint8Array[]): Run {
    return new Run(index, term, kind, payloads.length, payloads, NO_BOUNDS, 0);
  }

  /** @param bounds the start and the end of each payload in `buffer`, ascending. The run keeps both. */
  static within(index: LogIndex, term: Term, kind: EntryKind, buffer: Uint8Array, bounds: readonly number[]): Run {
    return new Run(index, term, kind, bounds.length >>> 1, [buffer], bounds, 0);
  }

  get lastIndex(): LogIndex {
    return this.index + this.count - 1;
  }

  /** The size of the entries, as `entryBytes` measures it. */
  get bytes(): number {
    return this.payloadBytes + this.count * ENTRY_OVERHEAD_BYTES;
  }

  /** True if all payloads lie in one buffer, in their order. */
  get isInOneBuffer(): boolean {
    return this.bounds !== NO_BOUNDS;
  }

  /** The payload of entry `at` of the run is `lengthAt(at)` bytes of `bufferAt(at)`, from `startAt(at)` on. */
  bufferAt(at: number): Uint8Array {
    return this.buffers[this.isInOneBuffer ? 0 : this.offset + at] as Uint8Array;
  }

  startAt(at: number): number {
    return this.isInOneBuffer ? (this.bounds[2 * (this.offset + at)] as number) : 0;
  }

  lengthAt(at: number): number {
    if (!this.isInOneBuffer) return (this.buffers[this.offset + at] as Uint8Array).length;
    const place = 2 * (this.offset + at);
    return (this.bounds[place + 1] as number) - (this.bounds[place] as number);
  }

  /** May create a view. */
  payloadAt(at: number): Uint8Array {
    if (!this.isInOneBuffer) return this.bufferAt(at);
    const start = this.startAt(at);
    return this.bufferAt(at).subarray(start, start + this.lengthAt(at));
  }

  entryAt(at: number): Entry {
    return { index: this.index + at, term: this.term, kind: this.kind, payload: this.payloadAt(at) };
  }

  /** The entries from `from` up to, but without, `to`. */
  slice(from: number, to = this.count): Run {
    if (from === 0 && to === this.count) return this;
    return new Run(this.index + from, this.term, this.kind, to - from, this.buffers, this.bounds, this.offset + from);
  }

  /** How many entries, from the first on, have at most `maxBytes` together. */
  countWithin(maxBytes: number): number {
    if (this.bytes <= maxBytes) return this.count;
    let count = 0;
    for (let left = maxBytes; (left -= this.lengthAt(count) + ENTRY_OVERHEAD_BYTES) >= 0;) count += 1;
    return count;
  }
}
