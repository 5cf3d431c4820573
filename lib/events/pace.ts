import { identity, type MonoTypeOperatorFunction, Observable } from "rxjs";
import type { Clock } from "../base/ports.js";
import { Queue } from "../core/queue.js";

/** Decides when listeners get the thread. */
export interface Pace {
  /** Passes on every value, in order, but perhaps later. */
  each<T>(): MonoTypeOperatorFunction<T>;
  /** Passes on the first value at once. A later value may wait, and is dropped if a newer one comes meanwhile. */
  latest<T>(): MonoTypeOperatorFunction<T>;
  /** True if values of `each` wait, unless the caller is one of their handlers. */
  readonly isLagging: boolean;
}

export const UNPACED: Pace = { each: () => identity, latest: () => identity, isLagging: false };

/**
 * Listeners may hold the thread this long before anything overtakes them. It is long, so that a pause for garbage
 * collection does not change the order in which an application sees events and answers.
 */
const PATIENCE_MS = 200;
/** Listeners that lag behind get the thread for this long at a time. */
const SLICE_MS = 5;

/**
 * Lets answers, commands and the end of a lease overtake slow listeners. Listeners are called at once until they have
 * used up `PATIENCE_MS` in one round of the event loop. From then on they work off a queue in slices, until it is empty.
 */
export class FairPace implements Pace {
  private readonly waiting = new Queue<() => void>();
  /** Of `latest`. These go first, so that metrics don't wait behind events. */
  private readonly urgent = new Queue<() => void>();
  private spentMs = 0;
  private isRoundPlanned = false;
  private isDelivering = false;

  /** @param onProgress called after each slice. */
  constructor(
    private readonly clock: Pick<Clock, "now" | "yield">,
    private readonly onProgress: () => void,
  ) {}

  /** The number of values that wait in `each`. */
  get backlog(): number {
    return this.waiting.length;
  }

  get isLagging(): boolean {
    return this.waiting.length > 0 && !this.isDelivering;
  }

  /** Resolves when no value waits. */
  async whenIdle(): Promise<void> {
    while (this.isBusy) await new Promise<void>((resolve) => this.clock.yield(resolve));
  }

  each<T>(): MonoTypeOperatorFunction<T> {
    return (source) =>
      new Observable((subscriber) =>
        source.subscribe({
          next: (value) => this.deliver(this.waiting, () => subscriber.next(value)),
          error: (error: unknown) => this.deliver(this.waiting, () => subscriber.error(error)),
          complete: () => this.deliver(this.waiting, () => subscriber.complete()),
        }),
      );
  }

  latest<T>(): MonoTypeOperatorFunction<T> {
    return (source) =>
      new Observable((subscriber) => {
        let newest: T;
        let state: "new" | "idle" | "due" = "new";
        const emit = (): void => {
          state = "idle";
          subscriber.next(newest);
        };
        return source.subscribe({
          next: (value) => {
            newest = value;
            if (state === "new") return emit();
            if (state === "due") return;
            state = "due";
            this.deliver(this.urgent, emit);
          },
          error: (error: unknown) => this.deliver(this.urgent, () => subscriber.error(error)),
          complete: () => this.deliver(this.urgent, () => subscriber.complete()),
        });
      });
  }

  private get isBusy(): boolean {
    return this.waiting.length + this.urgent.length > 0;
  }

  private deliver(queue: Queue<() => void>, delivery: () => void): void {
    if (this.spentMs < PATIENCE_MS) this.spentMs += this.timed(delivery);
    else queue.push(delivery);
    this.planRound();
  }

  private planRound(): void {
    if (this.isRoundPlanned) return;
    this.isRoundPlanned = true;
    this.clock.yield(() => {
      this.isRoundPlanned = false;
      if (this.isBusy) this.runSlice();
      if (this.isBusy) this.planRound();
      else this.spentMs = 0;
    });
  }

  private runSlice(): void {
    while (this.urgent.length > 0) this.urgent.shift()?.();
    this.isDelivering = true;
    for (let ms = 0; ms < SLICE_MS && this.waiting.length > 0;) ms += this.timed(this.waiting.shift());
    this.isDelivering = false;
    this.onProgress();
  }

  private timed(delivery: (() => void) | undefined): number {
    const startedAt = this.clock.now();
    delivery?.();
    return this.clock.now() - startedAt;
  }
}
