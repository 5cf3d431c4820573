import {
  from,
  isObservable,
  lastValueFrom,
  type Observable,
  type ObservableInput,
  type Subscription,
  takeUntil,
} from "rxjs";
import { aborted } from "../../events/operators.js";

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
  const values = streamOf<T>(result);
  if (values !== null) {
    if (isObservable(result) || has("@@observable") || has(Symbol.observable)) return { kind: "observable", values };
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
