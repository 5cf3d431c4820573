import { type MonoTypeOperatorFunction, tap } from "rxjs";
import { KeyReusedError, messageOf, ProposalIndeterminateError } from "../../base/errors.js";
import type { Clock } from "../../base/ports.js";
import type { JobRun } from "../../core/application-events.js";
import type { Outbox } from "../../events/outbox.js";

const MAX_ERROR_LENGTH = 500;

/** Reports one run of a job: `JobStarted` once, then `JobEnded` once. Later calls do nothing. */
export class RunReport {
  private state: "called" | "started" | "ended" = "called";
  private readonly calledAt: number;

  /** Make it right before the job is called. @param signal tells the run to end. */
  constructor(
    private readonly outbox: Outbox | undefined,
    private readonly clock: Clock,
    private readonly run: JobRun,
    private readonly signal: AbortSignal,
  ) {
    this.calledAt = clock.now();
  }

  start(): void {
    if (this.state !== "called") return;
    this.state = "started";
    this.outbox?.report({ type: "JobStarted", ...this.run });
  }

  /** The run has ended without an error of its own. */
  end(outcome: "finished" | "aborted" = this.signal.aborted ? "aborted" : "finished"): void {
    this.conclude(outcome, null);
  }

  /** The run has thrown. That is no failure if the error only reports the abort. */
  fail(error: unknown): void {
    if (isAbort(error, this.signal)) return this.end();
    // The message of this error has the key.
    const text = error instanceof KeyReusedError ? error.name : messageOf(error);
    this.conclude("failed", text.slice(0, MAX_ERROR_LENGTH));
  }

  /** The run ends with its teardown. Returns `teardown` itself. */
  endsWith<T>(teardown: Promise<T>): Promise<T> {
    teardown.then(
      () => this.end(),
      (error: unknown) => this.fail(error),
    );
    return teardown;
  }

  /** The run lasts as long as the subscription. */
  following<T>(): MonoTypeOperatorFunction<T> {
    return tap({
      subscribe: () => this.start(),
      complete: () => this.end(),
      error: (error: unknown) => this.fail(error),
      unsubscribe: () => this.end("aborted"),
    });
  }

  private conclude(outcome: "finished" | "failed" | "aborted", error: string | null): void {
    this.start();
    if (this.state === "ended") return;
    this.state = "ended";
    this.outbox?.report({ type: "JobEnded", ...this.run, outcome, error, ms: this.clock.now() - this.calledAt });
  }
}

/**
 * True if `error` only reports that `signal` has aborted. `fetch` throws `signal.reason` itself, while Node.js modules
 * throw an `AbortError` with that reason as its `cause`. An aborted `dispatch` or `propose` throws a
 * `ProposalIndeterminateError` if its command may be in the log.
 */
export function isAbort(error: unknown, signal: AbortSignal): boolean {
  if (!signal.aborted) return false;
  if (error instanceof ProposalIndeterminateError) return error.reason === "aborted" && error.cause === signal.reason;
  const { name, cause } = (error ?? {}) as Partial<Error>;
  return error === signal.reason || (name === "AbortError" && cause === signal.reason);
}
