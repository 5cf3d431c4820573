/** The ways to wait: for a time, and for work that a signal, a deadline or the end of its owner cuts short. */
import { Observable } from "rxjs";
import { scheduleLimit } from "./calendar.js";
import { listen } from "./call.js";
import { TimeoutError } from "./errors.js";
import type { Limits } from "./limits.js";
import type { CallSignal, Clock } from "./ports.js";

/** Capped exponential backoff: `firstMs`, doubled for each of the earlier `retries`. */
export function backoffMs(firstMs: number, maxMs: number, retries: number): number {
  return Math.min(maxMs, firstMs * 2 ** retries);
}

/** Resolves after `ms`, which may be Infinity, or as soon as one of the signals aborts. */
export function pause(
  ms: number,
  clock: Pick<Clock, "schedule">,
  ...signals: readonly (CallSignal | undefined)[]
): Promise<void> {
  if (signals.some((signal) => signal?.aborted)) return Promise.resolve();
  return new Promise((resolve) => {
    const resume = (): void => {
      for (const cancel of cancellations) cancel();
      resolve();
    };
    const cancellations = signals.map((signal) => listen(signal, resume));
    if (ms < Infinity) cancellations.push(clock.schedule(Math.max(0, ms), resume));
  });
}

/** Emits once after `ms`, like RxJS's `timer`, but on `clock`. */
export function after(ms: number, clock: Pick<Clock, "schedule">): Observable<void> {
  return new Observable((subscriber) =>
    clock.schedule(ms, () => {
      subscriber.next();
      subscriber.complete();
    }),
  );
}

/** Settles like `work`, but rejects with the signal's reason as soon as it aborts. The work itself is not cancelled. */
export function unlessAborted<T>(work: Promise<T>, signal: CallSignal | undefined): Promise<T> {
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(signal?.reason as Error);
    const stopListening = listen(signal, abort);
    if (signal?.aborted === true) abort();
    void work.then(resolve, reject).finally(stopListening);
  });
}

/**
 * Waits for `work`, but gives up when the deadline passes or the signal aborts. The work itself is not cancelled.
 * @throws {TimeoutError} at the deadline.
 * @throws the signal's reason if the signal aborts.
 */
export function within<T>(
  work: Promise<T>,
  { operation, deadline, timeoutMs, signal }: Limits,
  clock: Clock,
  diagnose: () => string,
): Promise<T> {
  let cancelTimer = (): void => undefined;
  const timely = new Promise<T>((resolve, reject) => {
    const giveUp = (): void => reject(new TimeoutError(operation, timeoutMs, { diagnosis: diagnose() }));
    cancelTimer = scheduleLimit(clock, deadline - clock.now(), giveUp);
    work.then(resolve, reject);
  });
  return unlessAborted(timely, signal).finally(cancelTimer);
}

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
