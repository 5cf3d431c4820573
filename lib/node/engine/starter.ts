import type { Clock } from "../../base/ports.js";
import type { PendingSlice } from "./applier.js";

/** An `apply` that is pending for this long during the replay may be waiting for `start()` to resolve. */
const STUCK_MS = 2_000;

/** The application that waits for `start()`, as the replay sees it. */
export interface Starter {
  /** Runs in real time, because a test may advance its virtual clock only once the node has started. */
  readonly clock: Pick<Clock, "schedule">;
  /** Resolves when the application's thread has handled all that the node has done so far. */
  whenInformed(): Promise<void>;
}

/** A starter in the node's own thread. */
export function localStarter(clock: Clock): Starter {
  return { clock, whenInformed: () => new Promise((resolve) => clock.yield(resolve)) };
}

/**
 * Calls `onStuck` if the state machine doesn't finish the slice in time. Returns a function that ends the watch. A thread
 * that is merely busy doesn't count: it first gets the chance to begin the slice, and later to report its end.
 */
export function watchSlice({ results }: PendingSlice, starter: Starter, onStuck: () => void): () => void {
  let isOver = false;
  let cancel = (): void => undefined;
  const stop = (): void => {
    isOver = true;
    cancel();
  };
  const onceInformed = (next: () => void): void => void starter.whenInformed().then(() => isOver || next());
  onceInformed(() => (cancel = starter.clock.schedule(STUCK_MS, () => onceInformed(onStuck))));
  results.then(stop, stop);
  return stop;
}
