import { Observable, type Observer, type OperatorFunction, type Subscription } from "rxjs";
import { RaftError } from "../base/errors.js";
import { isPromise } from "../base/ports.js";
import type { ListenerFailures } from "./failures.js";
import type { LiveValue } from "./metrics.js";

interface Failures extends Pick<ListenerFailures, "ofListener"> {
  /** True if every error that finds no error handler follows the rule of RxJS, not only an error of rxraft. */
  readonly isEveryErrorFatal?: boolean;
}

/**
 * Returns a stream whose listeners' exceptions go to `failures`. RxJS would rethrow them from a timer, and so end the
 * process. Every replica runs the same handler on the same value, so one bug would end the whole cluster.
 *
 * This covers the handlers of the stream and of every pipe that starts at it, also async ones. An error of rxraft that
 * finds no error handler, such as that of a failed node, still follows the rule of RxJS.
 */
export function guarded<T>(source: Observable<T>, failures: Failures | undefined): Observable<T> {
  return failures === undefined ? source : new Guarded(shielded(source, failures), failures);
}

/**
 * Like `guarded`, for the values of a job. An error without a handler is not caught: it has ended the job, and a leader
 * that went on without its job would keep every other node from running it.
 */
export function guardedJob<T>(source: Observable<T>, failures: Failures | undefined): Observable<T> {
  if (failures === undefined) return source;
  return new Guarded(source, { ofListener: () => failures.ofListener(), isEveryErrorFatal: true });
}

class Guarded<T> extends Observable<T> {
  /** Not a `#` field, which can't be read through a Proxy, such as one of Vue's `reactive`. */
  private readonly failures: Failures | undefined;

  /** Without `failures`, the stream is an ordinary Observable. */
  constructor(values: Observable<T>, failures: Failures | undefined) {
    super((subscriber) => values.subscribe(subscriber));
    this.failures = failures;
  }

  override subscribe(
    first?: Partial<Observer<T>> | ((value: T) => void) | null,
    error?: ((error: unknown) => void) | null,
    complete?: (() => void) | null,
  ): Subscription {
    const observer = typeof first === "object" && first !== null ? first : { next: first, error, complete };
    if (this.failures === undefined || isSubscriber(observer)) return super.subscribe(observer as Observer<T>);
    return super.subscribe(catching(observer as Partial<Observer<T>>, this.failures));
  }

  override pipe(...operators: OperatorFunction<never, unknown>[]): Observable<never> {
    const piped = super.pipe(...(operators as [])) as Observable<never>;
    const isPlain = Object.getPrototypeOf(piped) === Observable.prototype; // not a Subject, and not connectable
    return isPlain ? new Guarded(piped, this.failures) : piped;
  }
}

/** A guarded stream whose current value can be read, even after it has ended. */
export class CurrentValue<T> extends Guarded<T> implements LiveValue<T> {
  constructor(
    values: Observable<T>,
    readonly getValue: () => T,
    failures: Failures | undefined,
  ) {
    super(failures === undefined ? values : shielded(values, failures), failures);
  }

  get value(): T {
    return this.getValue();
  }
}

/** Protects the source from a `Subscriber` that throws: one of a custom class, or one whose teardown throws. */
function shielded<T>(source: Observable<T>, failures: Failures): Observable<T> {
  return new Observable((subscriber) => source.subscribe(catching(subscriber, failures)));
}

/** An operator subscribes with a `Subscriber`, which RxJS must get unwrapped. It may be from another copy of RxJS. */
function isSubscriber(observer: object): boolean {
  return "closed" in observer && "add" in observer && "remove" in observer;
}

function catching<T>(observer: Partial<Observer<T>>, failures: Failures): Observer<T> {
  const fail = failures.ofListener();
  const call = <V>(handler: ((value: V) => unknown) | undefined, value: V): void => {
    try {
      const result = handler?.call(observer, value);
      if (result !== undefined && isPromise(result)) result.catch(fail);
    } catch (error) {
      fail(error);
    }
  };
  return {
    next: (value) => call(observer.next, value),
    complete: () => call(observer.complete, undefined),
    error(error: unknown) {
      if (typeof observer.error === "function") call(observer.error, error);
      else if (error instanceof RaftError || failures.isEveryErrorFatal === true) throw error;
      else fail(error);
    },
  };
}
