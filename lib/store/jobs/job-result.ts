import {
  from,
  type InteropObservable,
  isObservable,
  lastValueFrom,
  Observable,
  type ObservableInput,
  type Subscribable,
  type Subscription,
  takeUntil,
  tap,
} from "rxjs";
import { aborted } from "../../events/operators.js";

/** What the subscribers of a job get if its promise resolves with `T`. */
export type AsyncJobValue<T> = T extends
  Observable<infer V> | InteropObservable<infer V> | Generator<infer V> | AsyncGenerator<infer V>
  ? V
  : T;

/** What a job has returned. The job may be plain JavaScript, so it can be anything. */
export type JobResult<T> =
  | { readonly kind: "nothing" }
  | { readonly kind: "promise"; readonly promise: PromiseLike<T> }
  /** An Observable of RxJS or of another library. It works only while it has a subscriber. */
  | { readonly kind: "observable"; readonly values: Observable<T> }
  /** A generator, a readable stream or the like. It works only while it is read. */
  | { readonly kind: "iterator"; readonly values: Observable<T>; readonly iterable: Iterable<T> | AsyncIterable<T> }
  /** Any other input of RxJS's `from`, such as an array. Reading it does no work. */
  | { readonly kind: "values"; readonly values: Observable<T> }
  /** The work has begun, and `end` ends it. A Subscription also tells when the work has ended by itself. */
  | { readonly kind: "teardown"; readonly end: () => unknown; readonly onEnded: ((then: () => void) => void) | null }
  | { readonly kind: "unknown" };

export function classify<T>(result: unknown): JobResult<T> {
  if (result === undefined || result === null) return { kind: "nothing" };
  const has = (method: PropertyKey): boolean => typeof (result as Record<PropertyKey, unknown>)[method] === "function";
  if (has("then")) return { kind: "promise", promise: result as PromiseLike<T> };
  // A Subject has `unsubscribe` too, so look for a stream first.
  const pushed = observableOf<T>(result);
  if (pushed !== null) return { kind: "observable", values: pushed };
  const values = streamOf<T>(result);
  if (values !== null) {
    // Node.js's `pipe` returns its destination, which may be readable too. It is not ours to read.
    const isLazy = has(Symbol.asyncIterator) ? !has("write") : has("next");
    return isLazy ? { kind: "iterator", values, iterable: result as AsyncIterable<T> } : { kind: "values", values };
  }
  if (typeof result === "function") return { kind: "teardown", end: result as () => unknown, onEnded: null };
  if (!has("unsubscribe")) return { kind: "unknown" };
  const subscription = result as { unsubscribe(): unknown; add(then: () => void): void };
  const onEnded = has("add") ? (then: () => void) => subscription.add(then) : null;
  return { kind: "teardown", end: () => subscription.unsubscribe(), onEnded };
}

/**
 * Returns an Observable of any library, or of any copy of RxJS, as one of this RxJS; null for every other value. RxJS
 * alone would miss some, because each library chooses its key when it is loaded: `Symbol.observable` if some package
 * has defined that by then, and otherwise "@@observable".
 */
function observableOf<T>(value: unknown): Observable<T> | null {
  if (value === undefined || value === null) return null;
  if (value instanceof Observable) return value as Observable<T>;
  const members = value as Readonly<Record<PropertyKey, unknown>>;
  const { observable: key = "@@observable" } = Symbol as { readonly observable?: PropertyKey };
  const interop = [members[key], members["@@observable"]].find((each) => typeof each === "function");
  if (interop === undefined && !isObservable(value)) return null;
  return new Observable((subscriber) => ((interop?.call(value) ?? value) as Subscribable<T>).subscribe(subscriber));
}

/** An Observable or a generator. Unlike other iterables, such as the body of a response, it works only when it is read. */
export function isLazyWork(value: unknown): boolean {
  if (observableOf(value) !== null) return true;
  return typeof value === "object" && /(Generator|Iterator Helper)]$/.test(Object.prototype.toString.call(value));
}

/**
 * Runs a value that passes `isLazyWork` to its end, and passes its values to `next`.
 * @throws its error, or the signal's reason.
 */
export function runLazyWork(work: unknown, signal: AbortSignal, next: (value: unknown) => void): Promise<void> {
  const values = observableOf(work);
  if (values === null) return iterate(work as Iterable<unknown> | AsyncIterable<unknown>, signal, next);
  return completion(values.pipe(tap(next)), signal);
}

/**
 * Returns the teardown that a job's promise has resolved with; null if the value is none. The rule is narrower than for
 * a direct result, because an async function often returns the value of its last call by accident.
 */
export function teardownOf(value: unknown): (() => unknown) | null {
  if (isSubscription(value)) return () => value.unsubscribe();
  return typeof value === "function" && value.length === 0 ? (value as () => unknown) : null;
}

/** True for a Subscription of any copy of RxJS. Not for a Subject. */
export function isSubscription(value: unknown): value is Subscription {
  const { unsubscribe, add, remove } = Object(value) as Partial<Subscription>;
  return [unsubscribe, add, remove].every((method) => typeof method === "function");
}

/** Returns null unless RxJS accepts `input` as a stream. RxJS has no test for this but the exception of `from`. */
function streamOf<T>(input: unknown): Observable<T> | null {
  try {
    return from(input as ObservableInput<T>);
  } catch {
    return null;
  }
}

/**
 * Reads a job's iterator to its end. Not with RxJS's `from`: after an abort, a generator works on until its next
 * `yield`, and the next run must wait for this.
 * @throws the signal's reason, at the first value after the abort.
 */
export async function iterate<T>(
  iterable: Iterable<T> | AsyncIterable<T>,
  signal: AbortSignal,
  next: (value: T) => void = () => undefined,
): Promise<void> {
  signal.throwIfAborted();
  for await (const value of iterable) {
    next(value);
    signal.throwIfAborted();
  }
}

/** Subscribes to `values` until they complete. @throws their error, or the signal's reason. */
export async function completion(values: Observable<unknown>, signal: AbortSignal): Promise<void> {
  await lastValueFrom(values.pipe(takeUntil(aborted(signal))), { defaultValue: null });
}
