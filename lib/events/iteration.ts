/** Lets `for await` read the log. The loop sets the pace, because the reader of the log waits for it after each value. */
import { materialize, type Observable, type ObservableNotification, Subject, takeUntil } from "rxjs";
import type { CommittedOptions } from "../base/call.js";
import { refuseUnknownOptions } from "../base/check.js";
import { ConfigError } from "../base/errors.js";
import { Queue } from "../core/queue.js";

/** The key of an option that only `toAsyncIterable` passes. */
export const WHEN_WANTED = /* @__PURE__ */ Symbol("whenWanted");

/** Returns a promise while the loop works on the latest value. */
type WhenWanted = () => Promise<void> | undefined;

export interface PacedOptions extends CommittedOptions {
  readonly [WHEN_WANTED]?: WhenWanted;
}

/**
 * Reads `node.committed()` or `store.actions()` with `for await`. The next entry is read when the loop asks for it, so
 * at most one read of the log is in memory. Raft doesn't wait for the loop, but compaction does, as for a subscriber.
 *
 * The loop ends or throws where the Observable completes or errors. `break` unsubscribes.
 *
 * @throws {ConfigError} for any other Observable, such as the result of `pipe`.
 * @example
 * for await (const { index, command } of toAsyncIterable(node.committed({ from }))) await copy(index, command);
 */
export function toAsyncIterable<T>(source: Observable<T>): AsyncIterable<T> {
  if (Symbol.asyncIterator in Object(source)) return source as unknown as AsyncIterable<T>;
  const allowed = "the result of committed() or actions() itself, without pipe(); for events, use bufferEvents";
  throw new ConfigError([{ option: "source", value: source, allowed }]);
}

/** Returns `read(options)`, with the iterator that `toAsyncIterable` looks for. */
export function iterable<T>(read: (options: PacedOptions) => Observable<T>, options: CommittedOptions): Observable<T> {
  const readPaced = (whenWanted: WhenWanted): Observable<T> => {
    refuseUnknownOptions(options, ["from", "signal"]);
    return read({ ...options, [WHEN_WANTED]: whenWanted });
  };
  return Object.assign(read(options), { [Symbol.asyncIterator]: () => iterate(readPaced) });
}

/** A generator alone would put off `return()` until the value that it waits for has come. */
function iterate<T>(read: (whenWanted: WhenWanted) => Observable<T>): AsyncIterator<T> {
  const left = new Subject<void>();
  const values = generate((whenWanted) => read(whenWanted).pipe(takeUntil(left)));
  return {
    next: () => values.next(),
    return() {
      left.next();
      return values.return();
    },
  };
}

async function* generate<T>(read: (whenWanted: WhenWanted) => Observable<T>): AsyncGenerator<T, void> {
  const queue = new Queue<ObservableNotification<T>>();
  let wakeLoop: (() => void) | null = null;
  let wakeReader = (): void => undefined;
  read(() => (wakeLoop === null ? new Promise((resolve) => (wakeReader = resolve)) : undefined))
    .pipe(materialize())
    .subscribe((notification) => {
      queue.push(notification);
      wakeLoop?.();
      wakeLoop = null;
    });
  for (;;) {
    if (queue.length === 0) wakeReader();
    const next = queue.shift();
    if (next === undefined) await new Promise<void>((resolve) => (wakeLoop = resolve));
    else if (next.kind === "N") yield next.value;
    else if (next.kind === "E") throw next.error;
    else return;
  }
}
