import type { Clock } from "../../base/ports.js";

/** A member speculates for this long after a write has met another. So a lone caller pays nothing. */
const CONTENTION_MS = 1_000;
/** The share of the time that trials may take, on average over about `ms`. */
const TRIALS = { share: 0.1, ms: 1_000 };
/** The work items that a round may have, on average over about so many `rounds`. A few larger rounds would fill the tail. */
const ROUND_SIZE = { items: 6, rounds: 8 };

/**
 * Decides whether trials build on the `Tail`. That saves waiting, but costs CPU time: rounds get smaller, and each repeats
 * the entries before it. So a member whose trials keep it busy, or whose rounds are large, waits for commits
 * instead.
 */
export class Speculation {
  private othersWroteAt = -Infinity;
  private contendedAt = -Infinity;
  /** The time that trials have taken. It decays. */
  private spent = { ms: 0, at: -Infinity };
  private itemsPerRound = 0;

  constructor(private readonly clock: Pick<Clock, "now">) {}

  get isWorthwhile(): boolean {
    const now = this.clock.now();
    if (now >= this.contendedAt + CONTENTION_MS) return false;
    return this.itemsPerRound <= ROUND_SIZE.items && this.spentMsAt(now) < TRIALS.share * TRIALS.ms;
  }

  noteOtherWriter(): void {
    this.othersWroteAt = this.clock.now();
  }

  noteItem(isRoundUnderWay: boolean): void {
    const now = this.clock.now();
    if (isRoundUnderWay || now < this.othersWroteAt + CONTENTION_MS) this.contendedAt = now;
  }

  noteTrial(ms: number, items: number): void {
    const at = this.clock.now();
    this.spent = { ms: this.spentMsAt(at) + ms, at };
    this.itemsPerRound += (items - this.itemsPerRound) / ROUND_SIZE.rounds;
  }

  private spentMsAt(now: number): number {
    return this.spent.ms * Math.exp((this.spent.at - now) / TRIALS.ms);
  }
}
