/** The content of a `SortedMap` at one moment. */
export interface SortedView<V> {
  readonly size: number;
  entries(): IterableIterator<readonly [string, V]>;
}

/**
 * A run of consecutive keys with their values. The map has a counter, its epoch, that each `view()` increments. `epoch`
 * is the value of this counter when the bucket was created. If the map's epoch is now higher, a view may share the
 * bucket, so the bucket must be copied before a write.
 */
interface Bucket<V> {
  readonly epoch: number;
  readonly keys: string[];
  readonly values: V[];
}

const MAX_BUCKET = 256;
const MIN_BUCKET = 64;

/**
 * A map sorted by key (in UTF-16 code units). `view()` returns a cheap, immutable snapshot.
 *
 * Keys are stored in copy-on-write buckets of up to 256 keys. `view()` copies only the list of buckets, which is a few
 * thousand references for a million keys. A bucket itself is copied on the first write to it after a `view()`.
 */
export class SortedMap<V> {
  /** The buckets in key order. A bucket that becomes empty is removed. */
  #buckets: Bucket<V>[] = [];
  #epoch = 0;
  #size = 0;

  get size(): number {
    return this.#size;
  }

  get(key: string): V | undefined {
    const bucket = this.#buckets[this.#indexOf(key)];
    if (bucket === undefined) return undefined;
    const at = lowerBound(bucket.keys, key);
    return bucket.keys[at] === key ? bucket.values[at] : undefined;
  }

  /** Stores a value and returns the previous value. */
  set(key: string, value: V): V | undefined {
    const index = this.#indexOf(key);
    const bucket = this.#writable(index);
    const at = lowerBound(bucket.keys, key);
    if (bucket.keys[at] === key) {
      const previous = bucket.values[at];
      bucket.values[at] = value;
      return previous;
    }
    bucket.keys.splice(at, 0, key);
    bucket.values.splice(at, 0, value);
    this.#size += 1;
    if (bucket.keys.length > MAX_BUCKET) this.#split(index, bucket);
    return undefined;
  }

  /** Removes a key and returns its value. */
  delete(key: string): V | undefined {
    const index = this.#indexOf(key);
    const shared = this.#buckets[index];
    if (shared === undefined) return undefined;
    const at = lowerBound(shared.keys, key);
    if (shared.keys[at] !== key) return undefined;
    const bucket = this.#writable(index);
    const previous = bucket.values[at];
    bucket.keys.splice(at, 1);
    bucket.values.splice(at, 1);
    this.#size -= 1;
    if (bucket.keys.length < MIN_BUCKET) this.#merge(index, bucket);
    return previous;
  }

  /**
   * Iterates over the entries with keys >= `from`. The map must not change during the iteration; use `view()` if it
   * might.
   */
  *entriesFrom(from: string): IterableIterator<readonly [string, V]> {
    const index = this.#indexOf(from);
    const bucket = this.#buckets[index];
    yield* entriesOf(this.#buckets, index, bucket === undefined ? 0 : lowerBound(bucket.keys, from));
  }

  /** Returns the current content. Later writes don't change the view. */
  view(): SortedView<V> {
    const buckets = this.#buckets.slice();
    this.#epoch += 1;
    return { size: this.#size, entries: () => entriesOf(buckets, 0, 0) };
  }

  /**
   * Returns the index of the bucket for `key`: the last bucket that starts at or before `key`, or 0 if there is none.
   */
  #indexOf(key: string): number {
    let low = 0;
    let high = this.#buckets.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      const first = this.#buckets[middle]?.keys[0];
      if (first !== undefined && first <= key) low = middle + 1;
      else high = middle;
    }
    return Math.max(0, low - 1);
  }

  /**
   * Returns the bucket at `index` for a write. Copies the bucket if a view may share it, and creates it if the map is
   * empty.
   */
  #writable(index: number): Bucket<V> {
    const bucket = this.#buckets[index];
    if (bucket?.epoch === this.#epoch) return bucket;
    const own: Bucket<V> = {
      epoch: this.#epoch,
      keys: bucket?.keys.slice() ?? [],
      values: bucket?.values.slice() ?? [],
    };
    this.#buckets[index] = own;
    return own;
  }

  #split(index: number, bucket: Bucket<V>): void {
    // The last bucket is split near its end, to suit keys that are inserted in ascending order. Such keys always go
    // into the last bucket, so splitting it in the middle would leave the left bucket half empty forever.
    const at = index === this.#buckets.length - 1 ? MAX_BUCKET - MIN_BUCKET : MAX_BUCKET / 2;
    const right: Bucket<V> = { epoch: this.#epoch, keys: bucket.keys.splice(at), values: bucket.values.splice(at) };
    this.#buckets.splice(index + 1, 0, right);
  }

  /**
   * Removes an empty bucket. Joins a small bucket with its right neighbour if together they have at most
   * `MAX_BUCKET / 2` keys.
   */
  #merge(index: number, bucket: Bucket<V>): void {
    const right = this.#buckets[index + 1];
    if (bucket.keys.length === 0) {
      this.#buckets.splice(index, 1);
    } else if (right !== undefined && bucket.keys.length + right.keys.length <= MAX_BUCKET / 2) {
      bucket.keys.push(...right.keys);
      bucket.values.push(...right.values);
      this.#buckets.splice(index + 1, 1);
    }
  }
}

function* entriesOf<V>(
  buckets: readonly Bucket<V>[],
  startBucket: number,
  startKey: number,
): IterableIterator<readonly [string, V]> {
  for (let b = startBucket; b < buckets.length; b += 1) {
    const { keys, values } = buckets[b] ?? { keys: [], values: [] };
    for (let k = b === startBucket ? startKey : 0; k < keys.length; k += 1) {
      yield [keys[k] ?? "", values[k] as V]; // `k` is a valid index of both arrays
    }
  }
}

/** Returns the first position whose key is at least `key`. */
function lowerBound(keys: readonly string[], key: string): number {
  let low = 0;
  let high = keys.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    const probe = keys[middle];
    if (probe !== undefined && probe < key) low = middle + 1;
    else high = middle;
  }
  return low;
}
