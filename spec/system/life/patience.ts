import { setTimeout } from "node:timers/promises";

/** Only ends a wait that hangs, so that the failure names the missing condition. */
const HANG_MS = 600_000;
const POLL_MS = 100;

/** Waits for conditions, until something happens that no wait can mend. */
export class Patience {
  #failure: Error | null = null;

  /** Ends the current and all later waits. */
  readonly fail = (error: unknown): void => {
    this.#failure ??= error instanceof Error ? error : new Error(String(error));
  };

  /** Repeats `attempt` until it doesn't throw. */
  async until<T>(attempt: () => T | Promise<T>): Promise<T> {
    const deadline = performance.now() + HANG_MS;
    for (;;) {
      if (this.#failure !== null) throw this.#failure;
      try {
        return await attempt();
      } catch (error) {
        if (performance.now() > deadline) throw error;
      }
      await setTimeout(POLL_MS);
    }
  }
}
