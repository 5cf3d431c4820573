import { entriesBytes, type Entry, entryBytes, type LogId, type LogIndex, ORIGIN, type Term } from "./entry.js";
import { invariant, InvariantError } from "./invariant.js";

/**
 * The part of the log that is in memory: the term of every entry, and the newest entries in full.
 *
 *     compacted        first in memory          last
 *         |  only terms      |  terms and entries |
 *     ────┼──────────────────┼────────────────────┤
 *
 * Older entries are only in storage. The node reads them from storage when they are needed, for example by a peer that
 * is behind.
 */
export class RaftLog {
  /** The last entry that was compacted away, or `ORIGIN`. The log begins after this entry. */
  compacted: LogId = ORIGIN;
  /** The last entry, or `compacted` if the log is empty. */
  last: LogId = ORIGIN;
  readonly #terms = new TermRuns();
  /** The newest entries, through `last`. */
  readonly #cache = new EntryList(1);

  /** Initialises the log with the indexes and terms that storage recovered. Loads no entries into memory. */
  restore(compacted: LogId, last: LogId, terms: readonly { readonly term: Term; readonly first: LogIndex }[]): void {
    this.restart(compacted);
    for (const run of terms) this.#terms.push(run.first, run.term);
    this.last = last;
    this.#cache.clear(last.index + 1);
  }

  /** Empties the log. The next entry follows `after`. */
  restart(after: LogId): void {
    this.compacted = after;
    this.last = after;
    this.#terms.clear();
    this.#cache.clear(after.index + 1);
  }

  /** The term at an index from `compacted` through `last`; undefined for any other index. */
  termAt(index: LogIndex): Term | undefined {
    if (index === this.last.index) return this.last.term;
    if (index > this.last.index || index < this.compacted.index) return undefined;
    return index === this.compacted.index ? this.compacted.term : this.#terms.at(index);
  }

  /** Index and term of an entry. Throws if `termAt` returns undefined. */
  idAt(index: LogIndex): LogId {
    if (index === this.last.index) return this.last;
    const term = this.termAt(index);
    if (term === undefined)
      throw new InvariantError(
        `no term is known at index ${index}: the log covers ${this.compacted.index} to ${this.last.index}`,
      );
    return { index, term };
  }

  /** Adds entries that follow the last one. The log may keep the array, so the caller must not change it afterwards. */
  append(entries: readonly Entry[]): void {
    let { index, term } = this.last;
    for (const entry of entries) {
      if (entry.index !== index + 1 || entry.term < term)
        throw new InvariantError(`entry ${entry.index} of term ${entry.term} does not follow ${index} of term ${term}`);
      if (entry.term > term || index === this.compacted.index) this.#terms.push(entry.index, entry.term);
      ({ index, term } = entry);
    }
    this.last = { index, term };
    this.#cache.append(entries);
  }

  /** Removes every entry after `index`. */
  truncateAfter(index: LogIndex): void {
    invariant(
      index >= this.compacted.index,
      () => `can't truncate the log after index ${index}: it is compacted through ${this.compacted.index}`,
    );
    const term = this.termAt(index);
    invariant(term !== undefined, () => `can't truncate the log after index ${index}: it ends at ${this.last.index}`);
    if (index + 1 < this.#cache.first) this.#cache.clear(index + 1);
    else this.#cache.truncateAfter(index);
    this.#terms.truncateAfter(index);
    this.last = { index, term };
  }

  /** Removes every entry through `index`. */
  compact(index: LogIndex): void {
    if (index <= this.compacted.index) return;
    const { term } = this.idAt(index);
    if (index === this.last.index) {
      this.restart({ index, term });
      return;
    }
    this.#cache.dropBefore(index + 1);
    this.#terms.dropThrough(index);
    this.compacted = { index, term };
  }

  /**
   * Returns the entries from `from` through `min(to, last.index)`. Stops before `maxBytes` are exceeded, but returns at
   * least one entry. Returns null if entry `from` is not in memory. Calls for the same entries usually return the same
   * array, so that a transport can encode it once for several peers. Callers must not change the array.
   */
  slice(from: LogIndex, to: LogIndex, maxBytes: number): readonly Entry[] | null {
    return from < this.#cache.first ? null : this.#cache.slice(from, Math.min(to, this.last.index), maxBytes);
  }

  /**
   * The total size of the entries, like `entriesBytes`. Faster for an array that was just appended or returned by
   * `slice`, because its size is already known.
   */
  bytesOf(entries: readonly Entry[]): number {
    return this.#cache.bytesOf(entries);
  }

  /** The size of the entries in memory. */
  get cachedBytes(): number {
    return this.#cache.bytes;
  }

  /**
   * Entries are removed from memory in whole segments (see `EntryList`). True if at least `keptBytes` would remain
   * without the oldest segment.
   */
  canTrimCache(keptBytes: number): boolean {
    return this.#cache.bytes - this.#cache.firstSegmentBytes >= keptBytes;
  }

  /**
   * Removes entries up to and including `through` from memory, oldest first, but keeps at least `keptBytes` of entries.
   * Entries are stored and removed in whole segments, so some entries before `through` may stay.
   */
  trimCache(through: LogIndex, keptBytes: number): void {
    this.#cache.dropSegments(through, keptBytes);
  }

  /**
   * Returns the last entry at or before `index` whose term is at most `term`. The search goes back as far as
   * `compacted`, and returns `ORIGIN` if it finds no such entry.
   *
   * This method speeds up the search for the last entry that two logs share (§5.3). Suppose that the other log has
   * `term` at `index`. Terms never decrease along a log, so the other log has no higher term up to `index`. Entries of
   * this log with a higher term can therefore be skipped.
   */
  findConflictByTerm(index: LogIndex, term: Term): LogId {
    let at = Math.min(index, this.last.index);
    while (at > this.compacted.index) {
      const found = this.termAt(at);
      if (found !== undefined && found <= term) return { index: at, term: found };
      at = (this.#terms.firstOfRun(at) ?? this.compacted.index + 1) - 1;
    }
    return at === this.compacted.index && this.compacted.term <= term ? this.compacted : ORIGIN;
  }
}

/**
 * The term of every entry in a log, stored as runs. A run is a sequence of entries with the same term. Only its first
 * index and its term are stored.
 */
export class TermRuns {
  /** The first index of each run, and its term. Both lists are strictly ascending. */
  readonly #firsts: LogIndex[] = [];
  readonly #terms: Term[] = [];

  /** Records the term of the next entry. */
  push(index: LogIndex, term: Term): void {
    if (this.#terms.length > 0 && this.#terms[this.#terms.length - 1] === term) return;
    this.#firsts.push(index);
    this.#terms.push(term);
  }

  /** The term at an index; undefined before the first run. */
  at(index: LogIndex): Term | undefined {
    return this.#terms[this.#runAt(index)];
  }

  /** The first index of the run that contains `index`. */
  firstOfRun(index: LogIndex): LogIndex | undefined {
    return this.#firsts[this.#runAt(index)];
  }

  /** Removes everything after `index`. */
  truncateAfter(index: LogIndex): void {
    while (this.#firsts.length > 0 && (this.#firsts[this.#firsts.length - 1] ?? 0) > index) {
      this.#firsts.pop();
      this.#terms.pop();
    }
  }

  /** Removes everything through `index`. */
  dropThrough(index: LogIndex): void {
    const run = this.#runAt(index);
    if (run < 0) return;
    const gone = this.#firsts[run + 1] === index + 1 ? run + 1 : run;
    this.#firsts.splice(0, gone);
    this.#terms.splice(0, gone);
    this.#firsts[0] = index + 1;
  }

  clear(): void {
    this.#firsts.length = 0;
    this.#terms.length = 0;
  }

  /** The position of the last run that begins at or before `index`; -1 for none. */
  #runAt(index: LogIndex): number {
    let high = this.#firsts.length - 1;
    if (high < 0 || (this.#firsts[high] ?? 0) <= index) return high; // most lookups are for the newest run
    let low = -1;
    while (high - low > 1) {
      const middle = (low + high) >> 1;
      if ((this.#firsts[middle] ?? 0) <= index) low = middle;
      else high = middle;
    }
    return low;
  }
}

/** Consecutive entries. */
interface Segment {
  readonly first: LogIndex;
  readonly entries: readonly Entry[];
  readonly bytes: number;
}

/** A segment to which entries are still added. */
interface OpenSegment extends Segment {
  readonly entries: Entry[];
  bytes: number;
}

const EMPTY_SEGMENT: Segment = { first: 0, entries: [], bytes: 0 };

/**
 * An appended array of at least this length becomes a segment without being copied. The entries of a shorter array are
 * copied into an `OpenSegment`.
 */
const MIN_KEPT_BATCH = 8;
/** An open segment is full once it has this many entries or bytes. */
const MAX_OPEN_ENTRIES = 64;
const MAX_OPEN_BYTES = 64 << 10;

/**
 * A list of consecutive entries. If many entries arrive in one array, the list keeps this array and does not copy it.
 * So if all nodes run in one process, the leader's log, the messages, the followers' logs and the writes all share one
 * array. This reduced the time per entry from 200 ns to 20 ns.
 *
 * Callers must not change an array that they passed in or got from this list.
 */
export class EntryList {
  #segments: Segment[] = [];
  /** The last segment, if entries are still added to it. */
  #open: OpenSegment | null = null;
  /** The latest result of `slice` that had to be copied. It is reused if a caller asks for the same entries again. */
  #lastSlice: Segment = EMPTY_SEGMENT;
  #next: LogIndex;
  #bytes = 0;

  /** @param next the index of the first entry that will be appended. */
  constructor(next: LogIndex) {
    this.#next = next;
  }

  /** The index of the first entry, or `next` if the list is empty. */
  get first(): LogIndex {
    return this.#segments[0]?.first ?? this.#next;
  }

  /** The index that the next entry will have. */
  get next(): LogIndex {
    return this.#next;
  }

  get length(): number {
    return this.#next - this.first;
  }

  /** The total size of all entries, measured by `entryBytes`. */
  get bytes(): number {
    return this.#bytes;
  }

  bytesOf(entries: readonly Entry[]): number {
    const known = entries === this.#lastSlice.entries ? this.#lastSlice : this.#segments[this.#segments.length - 1];
    return known?.entries === entries ? known.bytes : entriesBytes(entries);
  }

  get firstSegmentBytes(): number {
    return this.#segments[0]?.bytes ?? 0;
  }

  /** The entry at an index; undefined if it is not in the list. */
  at(index: LogIndex): Entry | undefined {
    const segment = this.#segments[this.#segmentAt(index)];
    return segment?.entries[index - segment.first];
  }

  /**
   * Adds entries that follow the last one. The list may keep the array, so the caller must not change it afterwards.
   */
  append(entries: readonly Entry[]): void {
    if (entries.length < MIN_KEPT_BATCH) {
      for (const entry of entries) this.#push(entry);
      return;
    }
    const bytes = entriesBytes(entries);
    this.#segments.push({ first: this.#next, entries, bytes });
    this.#open = null;
    this.#bytes += bytes;
    this.#next += entries.length;
  }

  #push(entry: Entry): void {
    let open = this.#open;
    if (open === null || open.entries.length >= MAX_OPEN_ENTRIES || open.bytes >= MAX_OPEN_BYTES) {
      open = { first: this.#next, entries: [], bytes: 0 };
      this.#open = open;
      this.#segments.push(open);
    }
    const bytes = entryBytes(entry);
    open.entries.push(entry);
    open.bytes += bytes;
    this.#bytes += bytes;
    this.#next += 1;
  }

  /**
   * Returns the entries from `from` through `to`, which must be in the list. Stops before `maxBytes` are exceeded, but
   * returns at least one entry.
   */
  slice(from: LogIndex, to: LogIndex, maxBytes: number): readonly Entry[] {
    const at = this.#segmentAt(from);
    const segment = this.#segments[at];
    if (segment !== undefined && segment !== this.#open && isWhole(segment, from, to, maxBytes)) return segment.entries;
    if (!isWhole(this.#lastSlice, from, to, maxBytes)) this.#lastSlice = this.#copy(at, from, to, maxBytes);
    return this.#lastSlice.entries;
  }

  /** Copies the entries of a slice that begins in segment `at`. */
  #copy(at: number, from: LogIndex, to: LogIndex, maxBytes: number): Segment {
    const entries: Entry[] = [];
    let bytes = 0;
    for (; at < this.#segments.length; at += 1) {
      const { first, entries: source } = this.#segments[at] as Segment;
      const end = Math.min(source.length, to + 1 - first);
      for (let i = Math.max(0, from - first); i < end; i += 1) {
        const entry = source[i] as Entry;
        const sum = bytes + entryBytes(entry);
        if (sum > maxBytes && entries.length > 0) return { first: from, entries, bytes };
        entries.push(entry);
        bytes = sum;
      }
      if (first + source.length > to) break;
    }
    return { first: from, entries, bytes };
  }

  /** Removes every entry after `index`. */
  truncateAfter(index: LogIndex): void {
    this.#lastSlice = EMPTY_SEGMENT;
    this.#open = null;
    for (let last = this.#segments.at(-1); last !== undefined && this.#next > index + 1; last = this.#segments.at(-1)) {
      this.#segments.pop();
      this.#bytes -= last.bytes;
      this.#next = last.first;
      if (last.first <= index) this.append(last.entries.slice(0, index + 1 - last.first));
    }
  }

  /** Removes every entry before `first`. `first` must be at most `next`. */
  dropBefore(first: LogIndex): void {
    if (first <= this.first) return;
    if (first >= this.#next) return this.clear(this.#next);
    this.#lastSlice = EMPTY_SEGMENT;
    for (const gone of this.#segments.splice(0, this.#segmentAt(first))) this.#bytes -= gone.bytes;
    const cut = this.#segments[0] as Segment;
    if (cut.first === first) return;
    if (cut === this.#open) this.#open = null;
    const entries = cut.entries.slice(first - cut.first);
    const bytes = entriesBytes(entries);
    this.#segments[0] = { first, entries, bytes };
    this.#bytes += bytes - cut.bytes;
  }

  /** Removes the oldest segments that end at or before `through`, but keeps at least `keptBytes`. */
  dropSegments(through: LogIndex, keptBytes: number): void {
    let count = 0;
    for (const { first, entries, bytes } of this.#segments) {
      if (first + entries.length - 1 > through || this.#bytes - bytes < keptBytes) break;
      this.#bytes -= bytes;
      count += 1;
    }
    if (count === 0) return;
    this.#segments.splice(0, count);
    this.#lastSlice = EMPTY_SEGMENT;
    if (this.#segments.length === 0) this.#open = null;
  }

  /** Empties the list. The next entry will have the index `next`. */
  clear(next: LogIndex): void {
    this.#segments = [];
    this.#open = null;
    this.#lastSlice = EMPTY_SEGMENT;
    this.#next = next;
    this.#bytes = 0;
  }

  *[Symbol.iterator](): Generator<Entry, void> {
    for (const { entries } of this.#segments) yield* entries;
  }

  /** The position of the last segment that begins at or before `index`; 0 if there is none. */
  #segmentAt(index: LogIndex): number {
    const segments = this.#segments;
    let high = segments.length - 1;
    let low = (segments[high]?.first ?? Infinity) <= index ? high : 0; // most lookups are for the newest segment
    while (low < high) {
      const middle = (low + high + 1) >> 1;
      if ((segments[middle] as Segment).first <= index) low = middle;
      else high = middle - 1;
    }
    return low;
  }
}

function isWhole({ first, entries, bytes }: Segment, from: LogIndex, to: LogIndex, maxBytes: number): boolean {
  return first === from && first + entries.length - 1 === to && bytes <= maxBytes;
}
