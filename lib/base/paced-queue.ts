import { Queue } from "../core/queue.js";
import type { Clock } from "./ports.js";

/** The thread pauses each time it has handled this many bytes. */
const PACE_BYTES = 128 << 10;

/** Hands on items in their order, at once if possible. During a burst, it pauses so that timers and I/O can run. */
export class PacedQueue<T> {
  /** The size of the items that wait. */
  waitingBytes = 0;
  readonly #waiting = new Queue<{ readonly item: T; readonly bytes: number }>();
  #handledBytes = 0;

  constructor(
    private readonly clock: Pick<Clock, "yield">,
    private readonly handle: (item: T) => void,
  ) {}

  push(item: T, bytes: number): void {
    this.#waiting.push({ item, bytes });
    this.waitingBytes += bytes;
    this.#deliver();
  }

  /** Ends the pause, and counts the bytes anew. */
  readonly resume = (): void => {
    this.#handledBytes = 0;
    this.#deliver();
  };

  /** Removes the items that wait, and returns them. */
  takeAll(): T[] {
    const items = Array.from(this.#waiting, ({ item }) => item);
    while (this.#waiting.length > 0) this.#waiting.shift();
    this.waitingBytes = 0;
    return items;
  }

  #deliver(): void {
    while (this.#handledBytes < PACE_BYTES) {
      const next = this.#waiting.shift();
      if (next === undefined) return;
      this.waitingBytes -= next.bytes;
      this.#handledBytes += next.bytes;
      if (this.#handledBytes >= PACE_BYTES) this.clock.yield(this.resume);
      this.handle(next.item);
    }
  }
}
