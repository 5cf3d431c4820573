import { Observable, type Observer, type OperatorFunction, type Subscription } from "rxjs";
import { RaftError } from "../base/errors.js";
import { isPromise } from "../base/ports.js";
import type { ListenerFailures } from "./failures.js";
import type { LiveValue } from "./metrics.js";
import { currentContext } from "../base/async-context.js";
import { bindSubscriber } from "../base/context-operators.js";

interface Failures extends Pick<ListenerFailures, "ofListener"> {
  /** True if every error that finds no error handler follows the rule of RxJS. */
  readonly isEveryErrorFatal?: boolean;
  hasNodeFailed?(): boolean;
}

/** What a stream shares with all pipes that start at it. */
interface Guard {
  /** Without it, exceptions follow the rule of RxJS. */
  readonly failures: Failures | undefined;
  /** Counts the subscriptions that were bound to their async context. */
  bound: number;
  /** The latest error of the stream itself, as opposed to that of an operator. */
  ownError?: unknown;
}

/**
 * Returns a stream whose listeners' exceptions go to `failures`. RxJS would rethrow them from a timer, and so end the
 * process. Every replica runs the same handler on the same value, so one bug would end the whole cluster.
 *
 * This covers the handlers of the stream and of every pipe that starts at it, also async ones. If rxraft itself ends
 * the stream, as when the node fails, an error that finds no error handler still follows the rule of RxJS.
 *
 * Each subscriber runs in the async context in which it has subscribed.
 */
export function guarded<T>(source: Observable<T>, failures: Failures | undefined): Observable<T> {
  const guard = { failures, bound: 0 };
  return new Guarded(shielded(source, guard), guard);
}

/**
 * Like `guarded`, for the values of a job. An error without a handler is not caught: it has ended the job, and a leader
 * that went on without its job would keep every other node from running it.
 */
export function guardedJob<T>(source: Observable<T>, failures: Failures | undefined): Observable<T> {
  const strict = failures && { ofListener: () => failures.ofListener(), isEveryErrorFatal: true };
  return new Guarded(source, { failures: strict, bound: 0 });
}

class Guarded<T> extends Observable<T> {
  /** Not a `#` field, which can't be read through a Proxy, such as one of Vue's `reactive`. */
  private readonly guard: Guard;

  constructor(values: Observable<T>, guard: Guard) {
    super((subscriber) => {
      const { bound } = guard;
      subscriber.add(values.subscribe(subscriber));
      // A subscription is bound once, as near to the source as it gets: a `share` may keep it from reaching `shielded`.
      // Binding it again would take away the emitter's context from the values that a pipe merges in.
      if (guard.bound !== bound) return;
      guard.bound += 1;
      bindSubscriber(subscriber);
    });
    this.guard = guard;
  }

  override subscribe(
    first?: Partial<Observer<T>> | ((value: T) => void) | null,
    error?: ((error: unknown) => void) | null,
    complete?: (() => void) | null,
  ): Subscription {
    const observer = typeof first === "object" && first !== null ? first : { next: first, error, complete };
    const { guard } = this;
    if (guard.failures === undefined || isSubscriber(observer)) return super.subscribe(observer as Observer<T>);
    return super.subscribe(catching(observer as Partial<Observer<T>>, guard.failures, guard));
  }

  override pipe(...operators: OperatorFunction<never, unknown>[]): Observable<never> {
    const piped = super.pipe(...(operators as [])) as Observable<never>;
    const isPlain = Object.getPrototypeOf(piped) === Observable.prototype; // not a Subject, and not connectable
    return isPlain ? new Guarded(piped, this.guard) : piped;
  }
}

/** A guarded stream whose current value can be read, even after it has ended. */
export class CurrentValue<T> extends Guarded<T> implements LiveValue<T> {
  constructor(
    values: Observable<T>,
    readonly getValue: () => T,
    failures: Failures | undefined,
  ) {
    const guard = { failures, bound: 0 };
    super(shielded(values, guard), guard);
  }

  get value(): T {
    return this.getValue();
  }
}

/** Protects the source from a `Subscriber` that throws: one of a custom class, or one whose teardown throws. */
function shielded<T>(source: Observable<T>, guard: Guard): Observable<T> {
  const { failures } = guard;
  if (failures === undefined) return source;
  return new Observable((subscriber) => {
    const [context, { next, error, complete }] = [currentContext(), catching(subscriber, failures, guard)];
    guard.bound += 1;
    return source.subscribe({
      next: (value) => context.runInAsyncScope(next, undefined, value),
      error: (cause: unknown) => context.runInAsyncScope(error, undefined, (guard.ownError = cause)),
      complete: () => context.runInAsyncScope(complete),
    });
  });
}

/** An operator subscribes with a `Subscriber`, which RxJS must get unwrapped. It may be from another copy of RxJS. */
function isSubscriber(observer: object): boolean {
  return "closed" in observer && "add" in observer && "remove" in observer;
}

function catching<T>(observer: Partial<Observer<T>>, failures: Failures, guard: Guard): Observer<T> {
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
      else if (isFatal(error, guard)) throw error;
      else fail(error);
    },
  };
}

/** A call that fails inside a pipe, such as a refused `dispatch`, is the exception of an operator. */
function isFatal(error: unknown, { failures, ownError }: Guard): boolean {
  if (failures?.isEveryErrorFatal === true) return true;
  if (!(error instanceof RaftError)) return false;
  return error === ownError || error.code === "RAFT_FATAL" || failures?.hasNodeFailed?.() === true;
}
