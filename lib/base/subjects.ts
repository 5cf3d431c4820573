import { BehaviorSubject, noop, type Observer, Subject, Subscription, throwError } from "rxjs";

/**
 * A `Subject` with a faster `next`: 15 ns per subscriber instead of 75 ns. RxJS's own version is slower because it
 * creates a closure for each value.
 */
export class Broadcast<T> extends Subject<T> {
  protected readonly _innerSubscribe = sweepingSubscribe(this);

  override next(value: T): void {
    const observers = observersOf(this);
    const first = observers[0];
    if (first !== undefined && observers.length === 1) this.tell(first, value);
    else for (const observer of [...observers]) this.tell(observer, value);
  }

  private tell(observer: Observer<T>, value: T): void {
    try {
      observer.next(value);
    } catch (error) {
      // Only an RxJS `Subscriber` instance can throw here, because RxJS wraps plain callbacks in its own try/catch.
      reportToRxjs(error);
    }
  }
}

/** A `BehaviorSubject` that any number of subscribers may leave at once. */
export class CurrentBroadcast<T> extends BehaviorSubject<T> {
  protected readonly _innerSubscribe = sweepingSubscribe(this);
}

/** The private parts of a `Subject` in RxJS 7. */
interface SubjectParts<T> {
  readonly isStopped: boolean;
  observers: Observer<T>[];
  currentObservers: null;
}

const GAP: Observer<unknown> = { next: noop, error: noop, complete: noop };

/**
 * Replaces the method that adds a subscriber. RxJS splices each one that leaves out of an array, which takes seconds
 * for 20,000. Here it leaves a gap, until half of the array is gaps.
 */
function sweepingSubscribe<T>(subject: Subject<T>): (subscriber: Observer<T>) => Subscription {
  const parts = subject as unknown as SubjectParts<T>;
  const places = new Set<{ at: number }>();
  const leave = (place: { at: number }): void => {
    places.delete(place);
    if (parts.isStopped) return;
    parts.observers[place.at] = GAP;
    parts.currentObservers = null;
    if (2 * places.size > parts.observers.length) return;
    parts.observers = parts.observers.filter((observer) => observer !== GAP);
    [...places].forEach((each, at) => (each.at = at));
  };
  return (subscriber) => {
    if (parts.isStopped) return Subscription.EMPTY;
    const place = { at: parts.observers.push(subscriber) - 1 };
    places.add(place);
    parts.currentObservers = null;
    return new Subscription(() => leave(place));
  };
}

/** Returns the subject's internal list of subscribers, not a copy. */
export function observersOf<T>(subject: Subject<T>): Observer<T>[] {
  // eslint-disable-next-line @typescript-eslint/no-deprecated -- removed in RxJS 8, which package.json excludes
  return subject.observers;
}

/**
 * Completes or errors a subject for every subscriber, even if the teardown (`finalize`) of one subscriber throws. With
 * a plain `subject.complete()` or `subject.error()`, the remaining subscribers would not be notified after that
 * exception. This function catches the exception, and lets RxJS report it as if an ordinary handler had thrown it.
 * @param end calls `complete` or `error` on the given observer.
 */
export function endSubject<T>(
  subject: Subject<T>,
  end: (observer: Pick<Observer<T>, "complete" | "error">) => void,
): void {
  const observers = observersOf(subject).splice(0);
  end(subject); // for subscribers that subscribe later
  for (const observer of observers) {
    try {
      end(observer);
    } catch (error) {
      reportToRxjs(error);
    }
  }
}

/** Lets RxJS report an exception as if an ordinary handler had thrown it. */
function reportToRxjs(error: unknown): void {
  throwError(() => error).subscribe();
}
