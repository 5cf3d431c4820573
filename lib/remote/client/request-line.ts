import { listen } from "../../base/call.js";
import type { CallSignal, Clock } from "../../base/ports.js";
import { PLACE_MS, PLACES_IN_LINE, SLOW_MS } from "./tuning.js";

interface Waiter {
  readonly admit: () => void;
  readonly onLife: () => void;
}

/**
 * Bounds the requests that different users begin at once. Thousands of new connections would overflow the member's
 * backlog, and all would time out. A slow request gives up its place, so that it can't hold up other users for long.
 */
export class RequestLine {
  #free = PLACES_IN_LINE;
  readonly #waiting = new Set<Waiter>();
  #toldAt = -Infinity;

  constructor(private readonly clock: Pick<Clock, "now" | "schedule">) {}

  /** @param onLife called while the request waits, and others are answered. */
  async run<T>(request: () => Promise<T>, signal: CallSignal, onLife: () => void): Promise<T> {
    if (this.#free > 0) this.#free -= 1;
    else await this.#wait(signal, onLife);
    let hasPlace = true;
    const leave = (): void => {
      if (hasPlace) this.#passOn();
      hasPlace = false;
    };
    const cancelTimer = this.clock.schedule(PLACE_MS, leave);
    try {
      const response = await request();
      this.#tellOfLife();
      return response;
    } finally {
      cancelTimer();
      leave();
    }
  }

  #wait(signal: CallSignal, onLife: () => void): Promise<void> {
    return new Promise((resolve, reject) => {
      const waiter = { admit: resolve, onLife };
      this.#waiting.add(waiter);
      listen(signal, () => this.#waiting.delete(waiter) && reject(signal.reason as Error));
    });
  }

  #passOn(): void {
    const [next] = this.#waiting;
    if (next === undefined) return void (this.#free += 1);
    this.#waiting.delete(next);
    next.admit();
  }

  #tellOfLife(): void {
    if (this.#waiting.size === 0 || this.clock.now() < this.#toldAt + SLOW_MS) return;
    this.#toldAt = this.clock.now();
    for (const { onLife } of this.#waiting) onLife();
  }
}
