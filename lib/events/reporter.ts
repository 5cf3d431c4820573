import type { Observer } from "rxjs";
import { nullReporter, type RaftReporter } from "../base/ports.js";
import type { Warn } from "../base/warning.js";
import type { RaftEvent } from "../core/events.js";

/**
 * Receives every event of a node, from the first: a `Subject` or any other Observer, a function, or a `RaftReporter`.
 * An Observer completes when the node stops, and errors if the node fails.
 */
export type Reporter = Partial<Observer<RaftEvent>> | ((event: RaftEvent) => void) | RaftReporter;

export function isReporter(value: unknown): value is Reporter {
  const members = Object(value) as Readonly<Record<string, unknown>>;
  return [value, members["report"], members["next"], members["error"], members["complete"]].some(
    (each) => typeof each === "function",
  );
}

/** A Subject ends with the first node that it reports for, even if that one only fails to open. */
export function warnIfEnded(reporter: Reporter | undefined, warn: Warn): void {
  if ((reporter as { readonly isStopped?: unknown } | undefined)?.isStopped !== true) return;
  warn(
    "RXRAFT_REPORTER_ENDED",
    "the reporter is a Subject that has ended, as after a stop or a failed open, so it gets no events; to keep it open, pass `reporter: (event) => subject.next(event)` from the first open on",
  );
}

/** Returns null if nobody would receive the events. */
export function observerOf(reporter: Reporter | undefined): Partial<Observer<RaftEvent>> | null {
  if (reporter === undefined || reporter === nullReporter) return null;
  // A reporter needs no error handler: `FatalErrorRaised` has told it of the failure.
  const error = (): void => undefined;
  if ("report" in reporter) return { next: (event) => reporter.report(event), error };
  if (typeof reporter === "function") return { next: reporter, error };
  return {
    next: (event) => reporter.next?.(event),
    error: (fault: unknown) => reporter.error?.(fault),
    complete: () => reporter.complete?.(),
  };
}
