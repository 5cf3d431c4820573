import type { LogIndex } from "./entry.js";

/** A restarted server is `replaying` at once if it must apply more than this many entries of its own log again. */
const LONG_REPLAY_ENTRIES = 1_000;
/** A state machine is `lagging` once a lap has taken this long. */
const LAGGING_MS = 5_000;
/** A state machine has caught up once it finishes a lap in less than this time. */
const QUICK_LAP_MS = 2_000;
/**
 * One batch adds at most this much time to a lap. So a single long pause, such as a blocked application or a suspended
 * machine, does not pass for a slow state machine.
 */
const MAX_BATCH_MS = 1_000;

/**
 * Measures how far the state machine is behind the commit index. A number of entries would say little, because a burst
 * of cheap commands is gone in a moment. So the measure is time, taken in laps: a lap ends when the state machine has
 * applied everything that was committed when the lap began.
 */
export class ApplyLag {
  /** Null unless the state machine is far behind. */
  reason: "replaying" | "lagging" | null = null;
  /** The time that an entry took in the latest slow lap; 0 once the state machine has caught up. */
  msPerEntry = 0;
  /** The last entry that the log had when the server started. */
  replayThrough: LogIndex = 0;

  /** The lap applies the entries after `#from` through `#through`. `#through` is 0 while nothing waits. */
  #from: LogIndex = 0;
  #through: LogIndex = 0;
  #lapMs = 0;
  #applied: LogIndex = 0;
  #appliedAt = 0;

  /** True if the state machine is far behind, or may soon turn out to be. */
  get isSlow(): boolean {
    return this.reason !== null || this.msPerEntry > 0;
  }

  /** Called once in every turn. */
  follow(applied: LogIndex, committed: LogIndex, now: number): void {
    if (applied >= committed) {
      this.#through = 0;
      return this.#catchUp();
    }
    if (this.#through !== 0 && applied > this.#applied) this.#measure(applied, now);
    if (applied >= this.#through) this.#beginLap(applied, committed, now);
    if (Math.min(committed, this.replayThrough) - applied > LONG_REPLAY_ENTRIES) this.reason = "replaying";
  }

  #measure(applied: LogIndex, now: number): void {
    this.#lapMs += Math.min(now - this.#appliedAt, MAX_BATCH_MS);
    this.#applied = applied;
    this.#appliedAt = now;
    if (this.#lapMs >= LAGGING_MS) this.reason ??= "lagging";
    if (this.#lapMs >= QUICK_LAP_MS) this.msPerEntry = this.#lapMs / (applied - this.#from);
    else if (applied >= this.#through) this.#catchUp();
  }

  #beginLap(applied: LogIndex, committed: LogIndex, now: number): void {
    this.#from = applied;
    this.#through = committed;
    this.#lapMs = 0;
    this.#applied = applied;
    this.#appliedAt = now;
  }

  #catchUp(): void {
    this.reason = null;
    this.msPerEntry = 0;
  }
}
