import { Interruption } from "../../base/call.js";
import type { Limits } from "../../base/limits.js";
import type { Clock } from "../../base/ports.js";
import { pause } from "../../base/waits.js";
import { LOOKUP_MS } from "./tuning.js";

/** Keeps calls in their order while each waits for a value, such as its token. */
export class InOrder {
  /** Whether the value has come, for each place. A place aborts when it leaves the line. */
  readonly #line = new Map<Interruption, boolean>();

  constructor(private readonly clock: Clock) {}

  /** True while a value that needs no wait would overtake another. */
  get isBusy(): boolean {
    return this.#line.size > 0;
  }

  /**
   * Resolves when the call leaves the line, which calls do in their order.
   *
   * A value that never comes must fail no other call. So once this one has come, it waits for half the time until
   * `deadline`, and at most `maxMs()`. Then the earlier calls leave the line without their values.
   */
  add(value: unknown, { deadline, signal }: Limits, maxMs = (): number => LOOKUP_MS): Promise<void> {
    const { clock } = this;
    const place = new Interruption();
    this.#line.set(place, false);
    void Promise.allSettled([value]).then(async () => {
      if (place.aborted) return;
      this.#line.set(place, true);
      this.#advance();
      await pause(Math.min(maxMs(), (deadline - clock.now()) / 2), clock, place, signal);
      if (!place.aborted && !signal?.aborted && clock.now() < deadline) this.#advance(place);
    });
    return pause(Infinity, clock, place);
  }

  #advance(overdue?: Interruption): void {
    for (const [place, hasCome] of this.#line) {
      if (!hasCome && overdue?.aborted !== false) return;
      this.#line.delete(place);
      place.abort(null);
    }
  }
}
