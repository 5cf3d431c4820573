/**
 * Walks an array beside the previous one. Most reducers keep the order of the elements, so this spares them a set of all
 * previous elements. It skips only what `freezeChildren` would skip.
 */
export class KeptElements {
  /** The place in `previous` after the latest match. */
  private next = 0;
  /** Searches end after this many steps in all, so that an array in a new order is not searched again and again. */
  private steps: number;

  constructor(
    private readonly array: readonly unknown[],
    private readonly previous: readonly unknown[],
  ) {
    this.steps = 2 * previous.length;
  }

  /** Returns the first place from `at` on whose element needs a closer look. */
  skip(at: number): number {
    const { array, previous } = this;
    let { next } = this;
    for (; at < array.length; at += 1) {
      const child = array[at];
      if (typeof child === "number" || typeof child === "string") continue;
      if (typeof child !== "object") break;
      if (at < previous.length && child === previous[at]) next = at + 1;
      else if (next < previous.length && child === previous[next] && Object.isFrozen(child)) next += 1;
      else break;
    }
    this.next = next;
    return at;
  }

  /** True if `child` comes later in `previous`. False means nothing. */
  find(child: unknown): boolean {
    for (let at = this.next; at < this.previous.length && this.steps > 0; at += 1, this.steps -= 1) {
      if (this.previous[at] !== child) continue;
      this.next = at + 1;
      return true;
    }
    return false;
  }
}
