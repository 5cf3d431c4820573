import { OverloadedError, StoppedError } from "../../base/errors.js";
import type { Limits } from "../../base/limits.js";
import type { Clock } from "../../base/ports.js";
import { within } from "../../base/waits.js";

interface Waiter {
  readonly isHeld: () => boolean;
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
}

/** The calls that wait for an entry which must come before their commands. They go on in the order of their arrival. */
export class Gate {
  private readonly waiters = new Set<Waiter>();

  constructor(
    private readonly clock: Clock,
    private readonly maxWaiting: number,
  ) {}

  /** @throws {TimeoutError | OverloadedError | StoppedError} or the signal's reason. */
  async pass(isHeld: () => boolean, limits: Limits, diagnose: () => string): Promise<void> {
    if (this.waiters.size >= this.maxWaiting) throw new OverloadedError("maxPendingProposals", this.maxWaiting);
    let waiter: Waiter | undefined;
    const opened = new Promise<void>((resolve, reject) => this.waiters.add((waiter = { isHeld, resolve, reject })));
    try {
      await within(opened, limits, this.clock, diagnose);
    } finally {
      this.waiters.delete(waiter as Waiter);
    }
  }

  /** Call it whenever a condition may have changed. */
  review(): void {
    if (this.waiters.size > 0) for (const { isHeld, resolve } of this.waiters) if (!isHeld()) resolve();
  }

  close(state: string): void {
    for (const { reject } of this.waiters) reject(new StoppedError(state));
  }
}
