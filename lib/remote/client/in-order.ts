import type { Clock } from "../../base/ports.js";
import { LOOKUP_MS } from "./policies.js";

interface Place {
  /** Undefined until the value has come. */
  pass?: () => void;
}

/** Lets promises settle in the order in which they were added, although some take longer, such as the tokens of actions. */
export class InOrder {
  readonly #line = new Set<Place>();

  constructor(private readonly clock: Clock) {}

  /** True while a value that needs no wait would overtake another. */
  get isBusy(): boolean {
    return this.#line.size > 0;
  }

  /**
   * A value that never comes must fail no other. So once this one has come, it waits for half the time until `deadline`,
   * and at most `maxMs()`. Then the earlier ones that are still missing lose their place.
   */
  add<T>(value: T | Promise<T>, deadline: number, maxMs = (): number => LOOKUP_MS): Promise<T> {
    const { clock } = this;
    const place: Place = {};
    this.#line.add(place);
    return new Promise((resolve) => {
      void Promise.allSettled([value]).then(() => {
        const waitMs = Math.max(0, Math.min(maxMs(), (deadline - clock.now()) / 2));
        const cancelTimer = clock.schedule(waitMs, () => this.#advance(place));
        place.pass = () => {
          cancelTimer();
          resolve(Promise.resolve(value)); // takes equally many microtasks for a promise and a plain value
        };
        if (this.#line.has(place)) this.#advance();
        else place.pass();
      });
    });
  }

  #advance(overdue?: Place): void {
    for (const place of this.#line) {
      if (place.pass === undefined && !(overdue && this.#line.has(overdue))) return;
      this.#line.delete(place);
      place.pass?.();
    }
  }
}
