/** One slice should block the state machine's thread for at most this long. */
const SLICE_MS = 4;
/** The number of commands in the first slice of a burst. It is small because the cost per command is not known yet. */
const FIRST_SLICE_LENGTH = 16;

/** Chooses the number of commands in the next slice based on how long the previous slice took. */
export class SliceLength {
  length = FIRST_SLICE_LENGTH;
  /**
   * The estimated time that every `apply` call takes regardless of its length, for example for a synchronous database
   * commit. Shorter slices can't avoid this time. So the time budget of a slice is `SLICE_MS` or `2 * fixedMs`,
   * whichever is longer. This leaves at least half of the budget for the commands.
   *
   * The estimate is the duration of the latest slice with a single command. That duration may be an outlier, so each
   * slice with several commands lowers the estimate by at least 1 %.
   */
  private fixedMs = 0;
  /** Slow writes alternate with cheap renewals and repeats, so slices stay short for this many commands after a slow one. */
  private waryFor = 0;

  measure(commands: number, blockedMs: number): void {
    this.fixedMs = commands === 1 ? blockedMs : Math.min(0.99 * this.fixedMs, blockedMs);
    const affordable = (commands * Math.max(SLICE_MS, 2 * this.fixedMs)) / blockedMs;
    this.waryFor = blockedMs - this.fixedMs >= commands * SLICE_MS ? 256 : this.waryFor - commands;
    // Slices grow step by step, because the next commands may be slower. A renewal amid slow writes says little of them.
    const cautious =
      this.length < FIRST_SLICE_LENGTH ? 2 * this.length : Math.max(FIRST_SLICE_LENGTH, 4 * commands, this.length / 2);
    const isWary = this.waryFor > 0 && this.fixedMs < SLICE_MS; // a fixed cost that varies would pass for slow commands
    this.length = Math.max(1, Math.floor(Math.min(affordable, cautious, isWary ? FIRST_SLICE_LENGTH : Infinity)));
  }
}

/** After a slow slice, the promises of the next ones should take this long. All callers and reads wait for them. */
const ASYNC_SLICE_MS = 1_000;
/** A slice is slow if it takes three times as long as usual, within these bounds. At the upper one, calls time out. */
const SLOW_MS = { min: 1_500, max: 5_000 };

/**
 * Shortens the slices of an async `apply` once one has been slow. That helps only if the time goes into the commands,
 * and not into one round trip for each call. A slice with a single command tells which it is. That test delays every
 * caller by a call, so slices that are merely long, or vary, don't cause it.
 */
export class AsyncSliceLength {
  length = Infinity;
  private budgetMs = ASYNC_SLICE_MS;
  private maxSlowMs = SLOW_MS.max;
  private usualMs = 0;
  private msPerCommand = 0;
  /** Null unless the single command comes next. */
  private slow: { readonly commands: number; readonly ms: number } | null = null;

  measure(commands: number, ms: number): void {
    const { slow } = this;
    // If the length of a slice doesn't explain its time, the state machine has got slower.
    if (ms > 2 * commands * this.msPerCommand) this.usualMs = Math.max(this.usualMs, ms);
    this.msPerCommand = ms / commands;
    if (commands === 1) this.maxSlowMs = Math.max(SLOW_MS.max, 2 * ms); // no slice can be shorter
    if (slow !== null) {
      // Round trips vary, so the time counts as that of the commands only if one alone was much quicker.
      const isPerCall = ms * Math.min(4, Math.sqrt(slow.commands)) > slow.ms;
      this.budgetMs = Math.max(ASYNC_SLICE_MS, 2 * ms);
      this.length = isPerCall ? Infinity : Math.max(2, Math.floor((slow.commands * this.budgetMs) / slow.ms));
      this.slow = null;
    } else if (commands > 1 && ms >= Math.min(Math.max(3 * this.usualMs, SLOW_MS.min), this.maxSlowMs)) {
      this.slow = { commands, ms };
      this.length = 1;
    } else {
      this.length = Math.max(this.length, Math.floor((commands * this.budgetMs) / ms));
    }
    this.usualMs += (ms - this.usualMs) / 8;
  }
}
