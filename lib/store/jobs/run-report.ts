import { type MonoTypeOperatorFunction, tap } from "rxjs";
import { KeyReusedError, messageOf, ProposalIndeterminateError, textOf } from "../../base/errors.js";
import type { Clock } from "../../base/ports.js";
import type { JobRun } from "../../core/application-events.js";
import type { Outbox } from "../../events/outbox.js";

const MAX_ERROR_LENGTH = 500;
/** Causes may form a cycle. */
const MAX_CAUSES = 8;
/** Such as `CanceledError` of axios, `AbortError` of node-fetch and the AWS SDK, and `APIUserAbortError` of OpenAI's. */
const ABORT_NAME = /(Abort|Cancel(l?ed)?)Error$/;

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
    this.conclude("failed", errorTextOf(error));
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

/** What an event says of a job's error. */
export function errorTextOf(error: unknown): string {
  // The message of this error has the key.
  return (error instanceof KeyReusedError ? error.name : messageOf(error)).slice(0, MAX_ERROR_LENGTH);
}

/**
 * True if `error` only reports that `signal` has aborted. `fetch` throws `signal.reason` itself. Node.js modules, and
 * code that wraps errors, have it as a `cause`. Many libraries drop it, and throw an error of their own. An aborted
 * `dispatch` or `propose` throws a `ProposalIndeterminateError` if its command may be in the log.
 */
export function isAbort(error: unknown, signal: AbortSignal): boolean {
  if (!signal.aborted) return false;
  if (error instanceof ProposalIndeterminateError) return error.reason === "aborted" && error.cause === signal.reason;
  for (let depth = 0; depth < MAX_CAUSES; depth += 1) {
    if (error === signal.reason) return true;
    const { cause, name, constructor } = Object(error) as Partial<Error>;
    if (cause === undefined)
      return [name, (constructor as typeof Error | undefined)?.name].some((each) => ABORT_NAME.test(textOf(each)));
    error = cause;
  }
  return false;
}
