/** The rule of async-context.ts, for streams. RxJS itself runs a subscriber in the context of whoever emits. */
import { type MonoTypeOperatorFunction, Observable, type Subscriber } from "rxjs";
import { type AsyncContext, bindContext, currentContext } from "./async-context.js";

/** Subscribes to the source in this context, whoever subscribes to the result. */
export function subscribeIn<T>(context: AsyncContext): MonoTypeOperatorFunction<T> {
  return (source) => new Observable((subscriber) => context.runInAsyncScope(() => source.subscribe(subscriber)));
}

/** Notifies each subscriber in the context in which it has subscribed. */
export function inSubscriberContext<T>(source: Observable<T>): Observable<T> {
  return new Observable((subscriber) => source.subscribe(bindSubscriber(subscriber)));
}

/**
 * Changes the subscriber in place, because a wrapper would hide from a synchronous source that it has unsubscribed.
 * @param isBound returns false while a value must keep the context of its emitter.
 */
export function bindSubscriber<T>(subscriber: Subscriber<T>, isBound = (): boolean => true): Subscriber<T> {
  const context = currentContext();
  const next = subscriber.next.bind(subscriber);
  subscriber.next = (value) => (isBound() ? context.runInAsyncScope(next, undefined, value) : next(value));
  subscriber.error = bindContext(subscriber.error.bind(subscriber), context);
  subscriber.complete = bindContext(subscriber.complete.bind(subscriber), context);
  return subscriber;
}
