import { MAX_TIMER_MS } from "../../base/call.js";
import { type Checked, rule, whole } from "../../base/check.js";
import type { ConfigProblem } from "../../base/errors.js";
import { type Clock, systemClock } from "../../base/ports.js";

export interface JobOptions {
  /**
   * Receives the errors that an async job throws, even after its signal has aborted. An error that only reports the
   * abort, such as `signal.reason`, is left out. If the job has no subscriber, `onError` also receives the node's fatal
   * error. Default: `console.error`.
   */
  readonly onError?: (error: unknown) => unknown;
  /** The pause after an error, ms. It doubles with each further error. Default 1 000. */
  readonly retryDelayMs?: number;
  /** The longest pause after an error, ms. Default 60 000, or `retryDelayMs` if that is longer. */
  readonly maxRetryDelayMs?: number;
  /** The source of time, for tests. Default: `systemClock`, or for a job under a lock the clock of its store. */
  readonly clock?: Clock;
}

/** The options of a job, with their defaults. */
export interface JobSettings {
  readonly clock: Clock;
  readonly maxRetryDelayMs: number;
  /** Returns the pause after this number of failures in a row. */
  readonly retryDelayMs: (failures: number) => number;
  /** Passes an error to `onError`. Never throws. */
  readonly report: (error: unknown) => void;
}

/** @param title names the job in errors that are printed to the console. */
export function jobSettings(title: string, options: Checked<typeof JOB_OPTIONS>): JobSettings {
  // eslint-disable-next-line no-console -- an error must not vanish, and throwing it would end the process
  const print = (...errors: unknown[]): void => console.error(`rxraft: error in ${title}:`, ...errors);
  const { onError = print, clock, retryDelayMs } = options;
  const { maxRetryDelayMs = Math.max(60_000, retryDelayMs) } = options;
  return {
    clock,
    maxRetryDelayMs,
    retryDelayMs: (failures) => Math.min(retryDelayMs * 2 ** (failures - 1), maxRetryDelayMs),
    report(error) {
      new Promise((resolve) => resolve(onError(error))).catch((own: unknown) =>
        print(error, "onError failed too:", own),
      );
    },
  };
}

export const JOB_OPTIONS = {
  onError: rule<JobOptions["onError"]>("a function", (value) => typeof value === "function", undefined),
  retryDelayMs: whole({ min: 1, max: MAX_TIMER_MS }, 1_000),
  maxRetryDelayMs: whole({ min: 1, max: MAX_TIMER_MS }, undefined),
  clock: rule("a Clock, such as the clock of a test cluster", (value) => "schedule" in Object(value), systemClock),
};

export function functionProblems(job: unknown): ConfigProblem[] {
  return typeof job === "function" ? [] : [{ option: "job", value: job, allowed: "a function" }];
}
