/** Most calls must fail in two periods in a row. So a short outage is not enough, however many calls it fails. */
const PERIOD_MS = 30_000;
const PERIODS = 2;
/** Only this many calls can show that the majority is over, with this many successes for each failure. So it doesn't flicker. */
const ENDS = { calls: 10, successesPerFailure: 2 };

/** Tells whether most calls have failed for a minute. */
export class FailingMajority {
  private failures = 0;
  private successes = 0;
  private periodAt = 0;
  private badPeriods = 0;

  get isLasting(): boolean {
    return this.badPeriods >= PERIODS;
  }

  get hasFailures(): boolean {
    return this.failures > 0 || this.badPeriods > 0;
  }

  note(now: number, failures: number, successes: number): void {
    if (!this.hasFailures) this.beginPeriod(now);
    else if (now - this.periodAt >= PERIOD_MS) this.endPeriod(now);
    this.failures += failures;
    this.successes += successes;
  }

  private endPeriod(now: number): void {
    const { failures, successes, isLasting } = this;
    if (failures > successes) this.badPeriods += 1;
    else if (isLasting && failures + successes < ENDS.calls) return;
    else if (!isLasting || successes > ENDS.successesPerFailure * failures) this.badPeriods = 0;
    this.beginPeriod(now);
  }

  private beginPeriod(now: number): void {
    [this.periodAt, this.failures, this.successes] = [now, 0, 0];
  }
}
