import { Deadlines, PendingCall } from "../../base/call.js";
import { TimeoutError } from "../../base/errors.js";
import type { Limits } from "../../base/limits.js";
import type { Clock } from "../../base/ports.js";

/** Calls that wait in order for a `T`. Each leaves the line at its deadline or its abort. They share one timer. */
export class WaitingLine<T> {
  readonly #calls = new Map<PendingCall<T>, Limits>();
  /**
   * Yields the oldest call. The iterator is reused, because a new iterator must first scan past the map's deleted
   * entries. With 100,000 waiting commands, that scan doubles the cost of a command.
   */
  #oldest: Iterator<PendingCall<T>> | null = null;
  /** Null while the line is empty, so that no timer keeps the process alive. */
  #deadlines: Deadlines | null = null;

  /** @param diagnose says why a call has timed out. */
  constructor(
    private readonly clock: Clock,
    private readonly diagnose: () => string | undefined,
  ) {}

  get length(): number {
    return this.#calls.size;
  }

  /** @throws {TimeoutError} at the deadline, or the signal's reason. */
  wait(limits: Limits): Promise<T> {
    const { deadline, timeoutMs, signal } = limits;
    if (signal?.aborted === true) return Promise.reject(signal.reason as Error);
    const call = new PendingCall<T>(this.clock.now(), timeoutMs);
    this.#calls.set(call, limits);
    call.whenDone(() => this.#remove(call));
    if (signal !== undefined) call.watch(signal, () => this.#refuse(call, signal.reason));
    this.#deadlines ??= new Deadlines(this.clock, (now) => this.#expire(now));
    this.#deadlines.watch(deadline);
    return call.promise;
  }

  /** Ends the wait of the oldest call. The line must not be empty. */
  admit(value: T): void {
    this.#oldest ??= this.#calls.keys();
    (this.#oldest.next().value as PendingCall<T>).resolve(value);
  }

  admitAll(value: T): void {
    while (this.length > 0) this.admit(value);
  }

  refuseAll(error: unknown): void {
    for (const call of this.#calls.keys()) this.#refuse(call, error);
  }

  #refuse(call: PendingCall<T>, error: unknown): void {
    this.#oldest = null; // an iterator that stands still keeps deleted entries in memory
    call.reject(error);
  }

  /** Ends the calls whose deadline has passed, and returns the time of the next check. */
  #expire(now: number): number {
    const diagnosis = this.diagnose();
    let next = Infinity;
    for (const [call, { operation, deadline, timeoutMs }] of this.#calls) {
      if (deadline <= now) this.#refuse(call, new TimeoutError(operation, timeoutMs, { diagnosis }));
      else next = Math.min(next, deadline);
    }
    // A check visits every call, so a long line is checked less often: at most every 100 ms with 100,000 calls.
    return Math.max(next, now + this.length / 1_000);
  }

  #remove(call: PendingCall<T>): void {
    this.#calls.delete(call);
    if (this.length > 0) return;
    this.#deadlines?.close();
    this.#deadlines = null;
    this.#oldest = null;
  }
}
