/** Lets `for await` read the log. The loop sets the pace, because the reader of the log waits for it after each value. */
import { materialize, type Observable, type ObservableNotification, Subject, takeUntil, tap } from "rxjs";
import type { CommittedOptions } from "../base/call.js";
import { refuseUnknownOptions } from "../base/check.js";
import { ConfigError, OverloadedError } from "../base/errors.js";
import { Queue } from "../core/queue.js";
import { isGuarded } from "./guard.js";

/** A symbol, because a node of an older copy of rxraft refuses an option whose name it doesn't know. */
export const WHEN_WANTED = /* @__PURE__ */ Symbol("whenWanted");

/** Returns a promise while the loop works on the latest value. */
type WhenWanted = () => Promise<void> | undefined;

export interface PacedOptions extends CommittedOptions {
  readonly [WHEN_WANTED]?: WhenWanted;
}

/** For a source that doesn't wait for the loop. */
const MAX_QUEUED = 10_000;

/**
 * Reads `node.committed()` or `store.actions()` with `for await`. The next entry is read when the loop asks for it, so
 * at most one read of the log is in memory. Raft doesn't wait for the loop, but compaction does, as for a subscriber.
 *
 * The loop ends or throws where the Observable completes or errors. `break` unsubscribes. A plain Observable, such as that
 * of a test double, can't be paused: it gets an `OverloadedError` once it is 10,000 values ahead of the loop.
 *
 * @throws {ConfigError} for another stream of rxraft, and for the result of `pipe`.
 * @example
 * for await (const { index, command } of toAsyncIterable(node.committed({ from }))) await copy(index, command);
 */
export function toAsyncIterable<T>(source: Observable<T>): AsyncIterable<T> {
  if (Symbol.asyncIterator in Object(source)) return source as unknown as AsyncIterable<T>;
  if (typeof (source as Partial<Observable<T>> | null)?.pipe === "function" && !isGuarded(source))
    return { [Symbol.asyncIterator]: () => iterate(() => source) };
  const allowed = "the result of committed() or actions() itself, without pipe(); for events, use bufferEvents";
  throw new ConfigError([{ option: "source", value: source, allowed }]);
}

/** Returns `read(options)`, which `for await` can read too. Its type doesn't say so, or users' doubles would need that. */
export function iterable<T>(read: (options: PacedOptions) => Observable<T>, options: CommittedOptions): Observable<T> {
  const readPaced = (whenWanted: WhenWanted): Observable<T> => {
    refuseUnknownOptions(options, ["from", "signal"]);
    return read({ ...options, [WHEN_WANTED]: whenWanted });
  };
  return Object.defineProperty(read(options), Symbol.asyncIterator, { value: () => iterate(readPaced) });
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
  const refuseIfFull = (): void => {
    if (queue.length >= MAX_QUEUED)
      throw new OverloadedError("values ahead of the loop", MAX_QUEUED, "emit them slower");
  };
  read(() => (wakeLoop === null ? new Promise((resolve) => (wakeReader = resolve)) : undefined))
    .pipe(tap(refuseIfFull), materialize())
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
