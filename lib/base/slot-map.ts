const PAGE_SIZE = 256;

interface Page<T> {
  /** The id of the first slot, divided by `PAGE_SIZE`. */
  readonly number: number;
  readonly slots: (T | undefined)[];
  used: number;
}

/**
 * Stores short-lived values under increasing ids. A `Map` is slow when thousands of values are added and deleted every
 * second. Each resize leaves behind an old hash table that only a major garbage collection frees. With pending reads in
 * a `Map`, those collections took longer than the reads themselves. `SlotMap` stores the values in pages, and drops a
 * page when it is empty.
 */
export class SlotMap<T> {
  /** The page with the highest ids. Kept even if it is empty. */
  #newest: Page<T> = newPage(0);
  /** Caches the page of the last lookup, because consecutive lookups usually hit the same page. */
  #lastUsed = this.#newest;
  readonly #pages = new Map([[0, this.#newest]]);
  #nextId = 1;
  #size = 0;

  get size(): number {
    return this.#size;
  }

  /** Stores a value and returns its id. */
  add(value: T): number {
    const id = this.#nextId++;
    if (id % PAGE_SIZE === 0) this.#beginPage(id / PAGE_SIZE);
    this.#newest.slots[id % PAGE_SIZE] = value;
    this.#newest.used += 1;
    this.#size += 1;
    return id;
  }

  get(id: number): T | undefined {
    return this.#pageOf(id)?.slots[id % PAGE_SIZE];
  }

  delete(id: number): void {
    const page = this.#pageOf(id);
    if (page?.slots[id % PAGE_SIZE] === undefined) return;
    page.slots[id % PAGE_SIZE] = undefined;
    page.used -= 1;
    this.#size -= 1;
    if (page.used === 0 && page !== this.#newest) this.#pages.delete(page.number);
  }

  /** All values, oldest first. */
  values(): T[] {
    const values: T[] = [];
    for (const { slots } of this.#pages.values())
      for (const value of slots) if (value !== undefined) values.push(value);
    return values;
  }

  #beginPage(number: number): void {
    if (this.#newest.used === 0) this.#pages.delete(this.#newest.number);
    this.#newest = newPage(number);
    this.#pages.set(number, this.#newest);
  }

  #pageOf(id: number): Page<T> | undefined {
    const number = Math.floor(id / PAGE_SIZE);
    if (this.#lastUsed.number === number) return this.#lastUsed;
    const page = this.#pages.get(number);
    if (page !== undefined) this.#lastUsed = page;
    return page;
  }
}

function newPage<T>(number: number): Page<T> {
  return { number, slots: new Array<T | undefined>(PAGE_SIZE).fill(undefined), used: 0 };
}
