import { noop, type Observer } from "rxjs";
import type { ConfigProblem } from "../base/errors.js";
import { nullReporter, type RaftReporter } from "../base/ports.js";
import type { RaftEvent } from "../core/events.js";

/**
 * Receives every event of a node, from the first: a `Subject` or any other Observer, a function, or a `RaftReporter`.
 * An Observer completes when the node stops, and errors if the node fails. If the node fails to open, the Observer stays
 * open for the next attempt. A Subject that has ended is refused.
 */
export type Reporter = Partial<Observer<RaftEvent>> | ((event: RaftEvent) => void) | RaftReporter;

/** Checks the option `reporter` of a node or a client. */
export function reporterProblems(value: unknown, option = "reporter"): ConfigProblem[] {
  if (value === undefined) return [];
  const { report, next, error, complete, subscribe, isStopped } = Object(value) as Readonly<Record<string, unknown>>;
  if (![value, report, next, error, complete].some((each) => typeof each === "function"))
    return [{ option, value, allowed: "a Subject or another Observer, a function, or an object that has report()" }];
  if (subscribe === undefined || isStopped !== true) return [];
  const allowed =
    "a Subject that has not ended, because this one would get no events. A Subject ends with its node or client; to keep it open, pass `reporter: (event) => subject.next(event)` from the first open on";
  return [{ option, value, allowed }];
}

/** Returns null if nobody would receive the events. */
export function observerOf(reporter: Reporter | undefined): Observer<RaftEvent> | null {
  if (reporter === undefined || reporter === nullReporter) return null;
  // A reporter needs no error handler: `FatalErrorRaised` has told it of the failure.
  const noEnd = { error: noop, complete: noop };
  if ("report" in reporter) return { next: (event) => reporter.report(event), ...noEnd };
  if (typeof reporter === "function") return { next: reporter, ...noEnd };
  return {
    next: (event) => reporter.next?.(event),
    error: (fault: unknown) => reporter.error?.(fault),
    complete: () => reporter.complete?.(),
  };
}
