import { StorageFullError } from "../../../base/errors.js";

/**
 * The due timers that wait for room on the disks. Later timers pass them, because those may be the ones that delete rows.
 * They are a part of the table of timers, so its bound is theirs.
 */
export class WaitingTimers {
  private waiting = new Set<string>();

  /**
   * Fires up to `limit` timers that don't wait, and the first one that does. Once that has found room, none waits.
   * @param due returns the names of the first so many due timers.
   * @throws what `fire` throws.
   */
  async fire<T>(due: (count: number) => string[], limit: number, fire: (name: string) => Promise<T>): Promise<T[]> {
    const names = due(limit + this.waiting.size);
    const waiting = (this.waiting = new Set(names.filter((name) => this.waiting.has(name))));
    const [first] = waiting;
    const chosen = names
      .filter((name) => name === first || !waiting.has(name))
      .slice(0, limit + Math.min(1, waiting.size));
    const outcomes = await Promise.allSettled(chosen.map(fire));
    const isRefused = (at: number): boolean => {
      const outcome = outcomes[at];
      return outcome?.status === "rejected" && outcome.reason instanceof StorageFullError;
    };
    if (first !== undefined && !isRefused(chosen.indexOf(first))) waiting.clear();
    for (const [at, name] of chosen.entries()) if (isRefused(at)) waiting.add(name);
    return outcomes.map((outcome) => {
      if (outcome.status === "rejected") throw outcome.reason;
      return outcome.value;
    });
  }
}
