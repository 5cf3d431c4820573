import { type Lock, LockLostError } from "../../../lib/index.js";
import { must } from "../../../lib/testing/invariants.js";
import type { Overloads } from "./overloads.js";
import type { Bank, Booking, Rows } from "./releases.js";
import type { World } from "./world.js";

/**
 * Books under locks that often end first. An entry that follows the end of its lock looks as if it will apply, and
 * doesn't. So these writes cause most of the wrong forecasts.
 */
export class LockedWrites {
  /** By booking. `index` is that of its entry, if it was acknowledged. */
  private readonly writes = new Map<number, { readonly lock: Lock; readonly index?: number }>();
  /** The entry that has ended each lock, by its name and token. A member that catches up doesn't report it. */
  private readonly ends = new Map<string, number>();

  constructor(
    private readonly world: World,
    private readonly overloads: Overloads,
  ) {
    world.events.subscribe((event) => {
      if (event.type !== "LocksChanged") return;
      for (const { change, name, token, index } of event.changes) {
        // An entry may grant a lock twice with its index as the token, and only the last holder hears of it.
        if (token === null || token === index || this.ends.has(`${name} ${token}`)) continue;
        this.ends.set(`${name} ${token}`, index);
        if (change === "expired") world.count("lock expired");
      }
    });
  }

  /** Throws like `lock` and `dispatch`. */
  async book(bank: Bank, booking: Booking, timeoutMs: number): Promise<number> {
    const { world } = this;
    const lock = await bank.lock(`lock ${world.dice.whole(1, 8)}`, { ttlMs: 1_000, timeoutMs });
    this.writes.set(booking.id, { lock });
    const dispatched = bank.dispatch(["book", booking], { lock, timeoutMs });
    if (world.dice.chance(0.6)) void lock.release();
    else void world.pauseUpTo(40).then(() => lock.release());
    try {
      const { index, value } = await this.overloads.watch(bank, dispatched);
      this.writes.set(booking.id, { lock, index });
      world.count("write under a lock");
      return value;
    } catch (error) {
      if (error instanceof LockLostError) world.count("lock ended under a write");
      throw error;
    }
  }

  check({ ledger }: Rows): void {
    const lastTokens = new Map<string, number>();
    for (const { id } of ledger) {
      const write = this.writes.get(id);
      if (write === undefined) continue;
      const { name, fencingToken: token } = write.lock;
      const end = this.ends.get(`${name} ${token}`) ?? Infinity;
      must(
        (write.index ?? 0) < end && token > (lastTokens.get(name) ?? 0),
        "a write applies only while its lock is held",
        () => `booking ${id} follows the end of ${name} with the token ${token}`,
      );
      lastTokens.set(name, token);
    }
  }
}
