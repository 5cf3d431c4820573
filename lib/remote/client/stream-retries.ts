import { AccessError } from "../../base/errors.js";
import { judge } from "../../base/retry-rules.js";
import { backoffMs } from "../../base/waits.js";
import type { ClockAndRandom } from "../../store/coordination/clock-and-random.js";
import { FIRST_STREAM_PAUSE_MS, MAX_STREAM_PAUSE_MS } from "./tuning.js";

/** Decides when a client opens its next stream, and when the members have refused it for good. */
export class StreamRetries {
  #failures = 0;
  /** The refusals so far. A round of the members without one ends the series. */
  #refusals: { readonly count: number; readonly since: number; readonly failure: number } | null = null;

  constructor(
    private readonly linkCount: number,
    private readonly environment: ClockAndRandom,
  ) {}

  noteSuccess(): void {
    this.#failures = 0;
    this.#refusals = null;
  }

  /**
   * Returns the pause before the next stream, or null to give up. Every member is asked first, because one may have other
   * settings than the rest.
   * @param patienceMs for how long to bear refusals that may pass, such as those during the renewal of a login.
   */
  after(error: unknown, patienceMs: number): number | null {
    const { clock, random } = this.environment;
    const failure = this.#failures++;
    // Each member gets a quick try before the pauses grow.
    const longestMs = backoffMs(FIRST_STREAM_PAUSE_MS, MAX_STREAM_PAUSE_MS, Math.floor(failure / this.linkCount));
    const judgement = judge(error);
    let leftMs = Infinity;
    if (judgement !== "again") {
      const earlier = failure - (this.#refusals?.failure ?? 0) <= this.linkCount ? this.#refusals : null;
      const refusals = { count: (earlier?.count ?? 0) + 1, since: earlier?.since ?? clock.now(), failure };
      this.#refusals = refusals;
      // Every member would forbid the same credentials, but the client's next ones may be others.
      const mayPass = judgement === "elsewhere" || error instanceof AccessError;
      leftMs = refusals.since + (mayPass ? patienceMs : 0) - clock.now();
      if (leftMs <= 0 && refusals.count > this.linkCount) return null;
    }
    return Math.min(longestMs * (0.5 + random() / 2), Math.max(FIRST_STREAM_PAUSE_MS, leftMs));
  }
}
