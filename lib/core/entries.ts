import { type Entry, ENTRY_OVERHEAD_BYTES, type LogId, type LogIndex } from "./entry.js";
import { Run } from "./run.js";

/**
 * Consecutive entries, as a few runs. In this form they travel inside a node: from the wire or a proposal into the log,
 * and on to the disk, the peers and the state machine. They never change.
 */
export class Entries {
  static readonly NONE = new Entries([]);

  readonly length: number;
  /** The size of the entries, as `entryBytes` measures it. */
  readonly bytes: number;

  /** @param runs none of them empty. @param array the same entries, if they exist one by one already. */
  constructor(
    readonly runs: readonly Run[],
    private array: readonly Entry[] | null = null,
  ) {
    let length = 0;
    let bytes = 0;
    for (const run of runs) {
      length += run.count;
      bytes += run.bytes;
    }
    this.length = length;
    this.bytes = bytes;
  }

  static of(entries: readonly Entry[]): Entries {
    const runs: Run[] = [];
    for (let at = 0; at < entries.length;) {
      const { index, term, kind, payload } = entries[at++] as Entry;
      const payloads = [payload];
      for (let next = entries[at]; kind === "command" && next?.kind === kind; next = entries[++at]) {
        if (next.term !== term || next.index !== index + payloads.length) break;
        payloads.push(next.payload);
      }
      runs.push(Run.of(index, term, kind, payloads));
    }
    return new Entries(runs, entries);
  }

  /** 0 if there are no entries. */
  get firstIndex(): LogIndex {
    return this.runs[0]?.index ?? 0;
  }

  /** Null if there are no entries. */
  get last(): LogId | null {
    const run = this.runs[this.runs.length - 1];
    return run === undefined ? null : { index: run.lastIndex, term: run.term };
  }

  get payloadBytes(): number {
    return this.bytes - this.length * ENTRY_OVERHEAD_BYTES;
  }

  /** The entries at the positions from `from` up to, but without, `to`. */
  slice(from: number, to = this.length): Entries {
    if (from <= 0 && to >= this.length) return this;
    const runs: Run[] = [];
    let position = 0;
    for (const run of this.runs) {
      const start = Math.max(0, from - position);
      const end = Math.min(run.count, to - position);
      if (start < end) runs.push(run.slice(start, end));
      position += run.count;
      if (position >= to) break;
    }
    return new Entries(runs);
  }

  /** Always the same array. Callers must not change it. */
  toArray(): readonly Entry[] {
    if (this.array !== null) return this.array;
    const array: Entry[] = [];
    for (const run of this.runs) for (let at = 0; at < run.count; at += 1) array.push(run.entryAt(at));
    return (this.array = array);
  }

  /** Equal for two objects that stand for the same entries, as long as nobody has called `toArray` in between. */
  get identity(): object {
    return this.array ?? this;
  }

  /**
   * The field `checksum` of the event `LatestLog`: the sum of the entries' hashes, modulo 2³⁰. For speed, a hash reads
   * at most 4 bytes of a payload.
   */
  checksum(): number {
    let sum = 0;
    for (const run of this.runs)
      for (let at = 0; at < run.count; at += 1) {
        const buffer = run.bufferAt(at);
        const start = run.startAt(at);
        const length = run.lengthAt(at);
        const stride = (length + 3) >>> 2;
        let hash = mix(mix(mix(0x811c9dc5, run.index + at), run.term), length);
        for (let byte = length - 1; byte >= 0; byte -= stride) hash = mix(hash, buffer[start + byte] ?? 0);
        sum = (sum + (hash ^ (hash >>> 15))) & 0x3fff_ffff;
      }
    return sum;
  }
}

function mix(hash: number, value: number): number {
  return Math.imul(hash ^ value, 0x01000193);
}

/** An append, a write or a batch to apply. */
interface Carrier {
  readonly entries: readonly Entry[];
}

/** Fewer entries cost less as single objects than with a getter. */
const MIN_LAZY_LENGTH = 8;

const RUNS = Symbol("runs");

const LAZY_ENTRIES = {
  enumerable: true,
  get(this: { readonly [RUNS]: Entries }): readonly Entry[] {
    return this[RUNS].toArray();
  },
};

/**
 * Gives a new object the field `entries`. For adapters and other readers it is an array of single entries, which comes
 * into being when they read it. The parts of rxraft call `entriesOf`, and get the runs. A copy of the object has only
 * the array.
 */
export function withEntries<const T extends object>(fields: T, entries: Entries): T & Carrier {
  if (entries.length < MIN_LAZY_LENGTH) {
    (fields as { entries?: readonly Entry[] }).entries = entries.toArray();
  } else {
    Object.defineProperty(fields, RUNS, { value: entries });
    Object.defineProperty(fields, "entries", LAZY_ENTRIES);
  }
  return fields as T & Carrier;
}

export function entriesOf(carrier: Carrier): Entries;
export function entriesOf(carrier: { readonly entries: readonly Entry[] | null }): Entries | null;
export function entriesOf(carrier: { readonly entries: readonly Entry[] | null; [RUNS]?: Entries }): Entries | null {
  return carrier[RUNS] ?? (carrier.entries && Entries.of(carrier.entries));
}
