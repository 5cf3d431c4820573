import { BehaviorSubject, filter, Observable, share } from "rxjs";

/**
 * Shares the values of all batches one by one, like a Subject. If the last subscriber leaves during a batch, the source
 * stays subscribed until the end of that batch, because `retry()` leaves before it subscribes again.
 */
export function shareEach<T>(batches: Observable<readonly T[]>): Observable<T> {
  const isEmitting = new BehaviorSubject(false);
  const values = new Observable<T>((subscriber) =>
    batches.subscribe({
      next(batch) {
        isEmitting.next(true);
        for (const value of batch) subscriber.next(value);
        isEmitting.next(false);
      },
      error: (error: unknown) => subscriber.error(error),
      complete: () => subscriber.complete(),
    }),
  );
  return values.pipe(share({ resetOnRefCountZero: () => isEmitting.pipe(filter((is) => !is)) }));
}
