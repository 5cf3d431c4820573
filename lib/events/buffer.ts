import {
  asapScheduler,
  defer,
  EMPTY,
  Observable,
  type ObservableInput,
  type OperatorFunction,
  type SchedulerLike,
  subscribeOn,
} from "rxjs";
import { currentContext } from "../base/async-context.js";
import { subscribeIn } from "../base/context-operators.js";
import { refuseUnknownOptions } from "../base/check.js";
import { ConfigError, OverloadedError } from "../base/errors.js";
import { fieldsOf } from "../base/fields.js";
import { Ring } from "../base/ring.js";
import type { RaftEvent } from "../core/events.js";
import type { RaftMetrics } from "./metrics.js";

/** Takes the place of dropped events in a stream. Their `seq` numbers run from `from` through `to`. */
export interface EventsMissed {
  readonly type: "EventsMissed";
  readonly from: number;
  readonly to: number;
}

/** The node's metrics after the event with the number `seq`. The stream continues with the event `seq + 1`. */
export interface CurrentState {
  readonly type: "CurrentState";
  readonly seq: number;
  readonly metrics: RaftMetrics;
}

/** An item in the stream of `recent`, or in a batch of `bufferEvents`. Every item is plain JSON data with a `type`. */
export type StreamItem = RaftEvent | EventsMissed | CurrentState;

export interface BufferEventsOptions {
  /** The greatest number of items in the queue, at least 1. Items that `consume` has already received don't count. */
  readonly capacity: number;
  /**
   * Decides how to handle a new item if the queue is full. `dropOldest` and `dropNewest` drop an item and put an
   * `EventsMissed` in its place. `error` ends the stream with an `OverloadedError`.
   */
  readonly onOverflow: "dropOldest" | "dropNewest" | "error";
  /**
   * Schedules each call of `consume`. Default: `asapScheduler`, which calls `consume` in a microtask, after the node
   * has published the events of the current turn.
   */
  readonly scheduler?: SchedulerLike;
}

/**
 * Puts a bounded queue between the node and a slow consumer. `consume` receives all queued events as one batch and
 * returns an Observable or a promise. When this Observable or promise completes, `consume` receives the next batch, as
 * with `concatMap`. The operator emits the values of all returned Observables and promises.
 * `consume` may also return nothing, and the batch is then done.
 *
 *     events      ─1─2─3─4─5─6────────
 *     consume     ─[1]────[2 3 4]──[5 6]
 *
 * If the source completes or errors, the queued events are consumed before the stream ends. An error from `consume`
 * ends the stream at once.
 *
 * It also takes `transitions`, `actions()` and `committed()`. Then `from` and `to` of an `EventsMissed` are log indexes.
 *
 * @example
 * node.events
 *   .pipe(bufferEvents((batch) => database.insertMany(batch), { capacity: 10_000, onOverflow: 'dropOldest' }))
 *   .subscribe({ error: console.error });
 */
export function bufferEvents<E extends object = StreamItem, R = unknown>(
  consume: (batch: readonly (E | EventsMissed)[]) => ObservableInput<R> | void,
  options: BufferEventsOptions,
): OperatorFunction<E, R> {
  refuseUnknownOptions(options, ["capacity", "onOverflow", "scheduler"]);
  const capacity = checkedCapacity(options.capacity);
  const { onOverflow, scheduler = asapScheduler } = options;
  const policies = ["dropOldest", "dropNewest", "error"];
  if (!policies.includes(onOverflow))
    throw new ConfigError([{ option: "onOverflow", value: onOverflow, allowed: policies.join(", ") }]);

  return (source) =>
    new Observable((subscriber) => {
      const queue = new EventQueue<E>(capacity, onOverflow === "dropNewest" ? "oldest" : "newest");
      // A scheduler runs all its due work in the context of whoever came first.
      const nextBatch = defer(() => consume(queue.takeAll()) ?? EMPTY).pipe(
        subscribeIn(currentContext()),
        subscribeOn(scheduler),
      );
      let isConsuming = false;
      let end: (() => void) | null = null;

      const advance = (): void => {
        if (isConsuming) return;
        if (queue.isEmpty) return end?.();
        isConsuming = true;
        const batch = nextBatch.subscribe({
          next: (result) => subscriber.next(result),
          error: (error: unknown) => subscriber.error(error),
          complete: () => {
            isConsuming = false;
            advance();
          },
        });
        subscriber.add(batch);
      };
      const endWith = (last: () => void): void => {
        end = last;
        advance();
      };

      subscriber.add(
        source.subscribe({
          next: (item) => {
            if (onOverflow === "error" && queue.isFull)
              return subscriber.error(new OverloadedError("the buffer of bufferEvents", capacity));
            queue.push(item);
            advance();
          },
          error: (error: unknown) => endWith(() => subscriber.error(error)),
          complete: () => endWith(() => subscriber.complete()),
        }),
      );
    });
}

/** A bounded queue. A single `EventsMissed` takes the place of all items that were dropped since the last `takeAll`. */
class EventQueue<E extends object> {
  private readonly items: Ring<E>;
  private missed: EventsMissed | null = null;
  private pushed = 0;

  constructor(
    capacity: number,
    private readonly keep: "newest" | "oldest",
  ) {
    this.items = new Ring(capacity);
  }

  get isEmpty(): boolean {
    return this.items.length === 0;
  }

  get isFull(): boolean {
    return this.items.isFull;
  }

  push(item: E): void {
    const dropped = this.keep === "oldest" && this.isFull ? item : this.items.push(item);
    this.pushed += 1;
    if (dropped === undefined) return;
    const { from, to } = rangeOf(dropped, this.keep === "oldest" ? this.pushed : this.pushed - this.items.length);
    this.missed = { type: "EventsMissed", from: this.missed?.from ?? from, to };
  }

  /** Removes and returns all items of the queue. */
  takeAll(): (E | EventsMissed)[] {
    const items: (E | EventsMissed)[] = this.items.takeAll();
    if (this.missed !== null) {
      if (this.keep === "newest") items.unshift(this.missed);
      else items.push(this.missed);
      this.missed = null;
    }
    return items;
  }
}

/** @param position in the stream, from 1. It stands in if a `map` has left the item no number of its own. */
function rangeOf(item: unknown, position: number): Pick<EventsMissed, "from" | "to"> {
  const { type, seq, index } = fieldsOf(item);
  if (type === "EventsMissed") return item as EventsMissed;
  const number = typeof seq === "number" ? seq : typeof index === "number" ? index : position;
  return { from: number, to: number };
}

/** @throws {ConfigError} if `capacity` is not an integer of at least 1. */
export function checkedCapacity(capacity: number, option = "capacity"): number {
  if (Number.isSafeInteger(capacity) && capacity >= 1) return capacity;
  throw new ConfigError([{ option, value: capacity, allowed: "an integer of at least 1" }]);
}
