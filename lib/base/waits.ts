import type { Clock } from "./ports.js";

/** Waits that all reject as soon as their owner ends. */
export class Waits {
  private readonly pending = new Set<(error: Error) => void>();
  private error: Error | null = null;

  constructor(private readonly clock: Pick<Clock, "schedule">) {}

  /** @throws the error of `end`, if it was called. */
  throwIfEnded(): void {
    if (this.error !== null) throw this.error;
  }

  pause(ms: number): Promise<void> {
    let cancelTimer = (): void => undefined;
    const elapsed = new Promise<void>((resolve) => (cancelTimer = this.clock.schedule(ms, resolve)));
    return this.unlessEnded(elapsed).finally(cancelTimer);
  }

  /** Settles like `work`, which itself goes on if the owner ends. */
  unlessEnded<T>(work: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      if (this.error === null) this.pending.add(reject);
      else reject(this.error);
      void work.then(resolve, reject).finally(() => this.pending.delete(reject));
    });
  }

  end(error: Error): void {
    this.error = error;
    for (const reject of this.pending) reject(error);
    this.pending.clear();
  }
}
