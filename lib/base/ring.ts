/**
 * A ring buffer that keeps the newest `capacity` items, oldest first. Every operation takes constant time, except
 * `takeAll`.
 */
export class Ring<T extends object> {
  length = 0;
  /** The total size of the items. */
  bytes = 0;
  private readonly items: (T | undefined)[] = [];
  private readonly sizes: number[] = [];
  /** The position of the oldest item in `items` and `sizes`. */
  private start = 0;

  constructor(
    readonly capacity: number,
    private readonly bytesOf: (item: T) => number = () => 0,
  ) {}

  get isFull(): boolean {
    return this.length === this.capacity;
  }

  /** Adds an item. If the ring is full, the new item replaces the oldest one, which is returned. */
  push(item: T): T | undefined {
    const oldest = this.isFull ? this.shift() : undefined;
    const position = (this.start + this.length) % this.capacity;
    const bytes = this.bytesOf(item);
    this.items[position] = item;
    this.sizes[position] = bytes;
    this.bytes += bytes;
    this.length += 1;
    return oldest;
  }

  /** Removes and returns the oldest item. */
  shift(): T | undefined {
    if (this.length === 0) return undefined;
    const oldest = this.items[this.start];
    this.items[this.start] = undefined;
    this.bytes -= this.sizes[this.start] ?? 0;
    this.start = (this.start + 1) % this.capacity;
    this.length -= 1;
    return oldest;
  }

  /** The item `offset` places after the oldest one. */
  at(offset: number): T | undefined {
    return offset < 0 || offset >= this.length ? undefined : this.items[(this.start + offset) % this.capacity];
  }

  /** Removes and returns all items, oldest first. */
  takeAll(): T[] {
    const all: T[] = [];
    for (let item = this.shift(); item !== undefined; item = this.shift()) all.push(item);
    this.start = 0;
    return all;
  }
}
