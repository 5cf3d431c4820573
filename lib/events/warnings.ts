import { filter, type Observable, startWith, take } from "rxjs";
import { type Warn, warn } from "../base/warning.js";
import { internalsOf } from "./internals.js";

/** Returns a `warn` that also puts each warning into the stream of the node that owns `metrics`. */
export function warnerOf(metrics: Observable<unknown>): Warn {
  return (code, message, forEvents = message) => {
    warn(code, message);
    reportWarning(metrics, code, forEvents);
  };
}

/** Publishes `WarningRaised`. A warning of the start, such as one of the replay, waits until the node runs. */
export function reportWarning(metrics: Observable<unknown>, code: string, message: string): void {
  const stream = internalsOf(metrics)?.stream;
  stream?.published
    .pipe(
      startWith(null),
      filter(() => stream.fold.current.runningState === "running"),
      take(1),
    )
    .subscribe(() => stream.outbox.report({ type: "WarningRaised", code, message }));
}
