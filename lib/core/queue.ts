/** The unused front of the array is trimmed once it has at least this many places and makes up half of the array. */
const MIN_COMPACTED = 1024;

/**
 * A first-in-first-out queue. `push` and `shift` take constant time on average. `Array.shift()` may move all remaining
 * elements, which is slow for a long array. This queue instead advances an index, and only occasionally trims the
 * unused front of the array.
 */
export class Queue<T> {
  /** The first element is at `#head`, and the next `push` goes to `#tail`. Unused places hold undefined. */
  #places: (T | undefined)[] = [];
  #head = 0;
  #tail = 0;

  get length(): number {
    return this.#tail - this.#head;
  }

  get first(): T | undefined {
    return this.length === 0 ? undefined : this.#places[this.#head];
  }

  push(element: T): void {
    this.#places[this.#tail] = element;
    this.#tail += 1;
  }

  /** Adds an element to a sorted queue. Searches from the end, so it is fast if the element belongs near the end. */
  insert(element: T, compare: (a: T, b: T) => number): void {
    let place = this.#tail;
    for (; place > this.#head && compare(this.#places[place - 1] as T, element) > 0; place -= 1)
      this.#places[place] = this.#places[place - 1];
    this.#places[place] = element;
    this.#tail += 1;
  }

  /** Removes and returns the first element. Returns undefined if the queue is empty. */
  shift(): T | undefined {
    if (this.length === 0) return undefined;
    const element = this.#places[this.#head];
    this.#places[this.#head] = undefined; // lets the garbage collector free the element
    this.#head += 1;
    if (this.#head >= MIN_COMPACTED && this.#head >= this.length) {
      this.#places = this.#places.slice(this.#head, this.#tail);
      this.#tail -= this.#head;
      this.#head = 0;
    } else if (this.length === 0) {
      this.#head = this.#tail = 0; // reuses the array from its start
    }
    return element;
  }

  *[Symbol.iterator](): Generator<T, void, undefined> {
    for (let place = this.#head; place < this.#tail; place += 1) yield this.#places[place] as T;
  }
}
