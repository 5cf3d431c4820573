import { OverloadedError, type RaftError } from "../base/errors.js";
import { CALLS_FAILING_MS } from "../events/problems/cluster-rules.js";

/** Calls must fail for this long. */
const LASTING_MS = 60_000;
/** Most calls must fail in two periods that add up to this time. So a short outage is not enough, however many calls it fails. */
const PERIODS = 2;
/** The time limits of the failures must add up to this, so that a few impatient calls raise nothing. */
const MIN_PATIENCE_MS = 5_000;
/** Bad periods are forgotten only after clear successes, so that the problem neither flickers nor misses a fault that pauses. */
const ENDS = { calls: 10, successesPerFailure: 2, withoutFailureMs: 15_000 };

/** The recent failures of one kind of call, and the successes between them. */
export class Failures {
  /** The failures since the last success. */
  streak: { readonly firstAt: number; patienceMs: number } | null = null;
  private patienceMs = 0;
  private successesInRow = 0;
  private period: { readonly at: number; failures: number; successes: number };
  private badPeriods = 0;

  constructor(
    public lastAt: number,
    public error: RaftError,
  ) {
    this.period = { at: lastAt, failures: 0, successes: 0 };
  }

  noteFailure(now: number, error: RaftError, limitMs: number): void {
    [this.lastAt, this.error, this.successesInRow] = [now, error, 0];
    this.streak ??= { firstAt: now, patienceMs: 0 };
    this.streak.patienceMs += limitMs;
    this.patienceMs += limitMs;
    if (error instanceof OverloadedError) return; // the refusals of an overload let the other calls succeed
    this.judgePeriod(now);
    this.period.failures += 1;
  }

  /** Returns true if the failures are over. */
  noteSuccesses(now: number, count: number): boolean {
    this.streak = null;
    this.judgePeriod(now);
    this.period.successes += count;
    this.successesInRow += count;
    const isCalm = this.successesInRow >= ENDS.calls && now - this.lastAt >= ENDS.withoutFailureMs;
    return isCalm || this.period.failures + this.badPeriods === 0;
  }

  /** How many calls have failed for a minute. */
  extentAt(now: number): "few" | "most" | "all" {
    const { streak, lastAt } = this;
    if (now - lastAt >= CALLS_FAILING_MS) return "few";
    if (streak !== null && lastAt - streak.firstAt >= LASTING_MS && streak.patienceMs >= MIN_PATIENCE_MS) return "all";
    return this.badPeriods >= PERIODS && this.patienceMs >= MIN_PATIENCE_MS ? "most" : "few";
  }

  private judgePeriod(now: number): void {
    const { at, failures, successes } = this.period;
    if (now - at < LASTING_MS / PERIODS) return;
    if (failures > successes) this.badPeriods += 1;
    else if (this.badPeriods >= PERIODS && failures + successes < ENDS.calls) return;
    else if (successes > ENDS.successesPerFailure * failures) this.badPeriods = 0;
    this.period = { at: now, failures: 0, successes: 0 };
  }
}
