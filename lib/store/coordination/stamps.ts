import { filter, firstValueFrom, type Observable } from "rxjs";
import { calendarOf, jumpedMs } from "../../base/calendar.js";
import { StoppedError } from "../../base/errors.js";
import { fieldsOf, isCount } from "../../base/fields.js";
import type { Limits } from "../../base/limits.js";
import type { Clock } from "../../base/ports.js";
import { within } from "../../base/waits.js";
import type { NodeInternals } from "../../events/internals.js";
import { SPEED_AHEAD } from "../../node/engine/clock-poll.js";
import { diagnoseMetrics } from "../../events/diagnosis.js";
import type { LiveValue, RaftMetrics } from "../../events/metrics.js";

/** What the proposing member adds to a command. A state machine's `now` is the greatest `clusterTime` so far. */
export interface Stamp {
  /** In whole ms since 1970. */
  readonly clusterTime: number;
  /** The same for all commands of one run of a member. */
  readonly randomSeed: number;
}

export function isStamped<C>(command: C): command is C & Stamp {
  const { clusterTime, randomSeed } = fieldsOf(command);
  return isCount(clusterTime) && isCount(randomSeed);
}

/** Network delays alone put `now` a little ahead of a member's time. From this lead on, the members share it. */
const SHARED_LEAD_MS = 100;

/** Makes the stamps of one member, from the time that a majority of the clocks has reached (`engine/clock-poll.ts`). */
export class Stamps {
  /** Emits when the time becomes known, and when it is corrected. */
  readonly changes: Observable<unknown>;
  /** The clock on which `msUntil` counts. */
  readonly calendar: Clock;
  /** `now` and the monotonic time, when `now` was last seen ahead of the stamps. */
  private ahead = { now: 0, at: Infinity };

  /** @param now the `now` of the state machine. */
  constructor(
    private readonly metrics: LiveValue<RaftMetrics>,
    private readonly internals: Pick<NodeInternals, "clock" | "time" | "seed">,
    private readonly now: () => number,
  ) {
    this.calendar = calendarOf(this.internals.clock);
    this.changes = this.internals.time.offsetMs.pipe(filter((offsetMs) => offsetMs !== null));
    // The others must learn of this member's slowed time before it stamps anything. The stream ends with the node.
    this.changes.subscribe(() => this.slowedAt(this.calendar.now()));
  }

  get isKnown(): boolean {
    return this.internals.time.offsetMs.value !== null;
  }

  /** Lets the node find out the time, and keep it from then on. */
  follow(): void {
    this.internals.time.follow();
  }

  /** Waits for the time. @throws {TimeoutError | StoppedError} or the signal's reason. */
  async whenReady(limits: Limits): Promise<void> {
    const { clock } = this.internals;
    this.follow();
    const known = firstValueFrom(this.changes, { defaultValue: null });
    const diagnose = (): string => `the cluster's time is not known yet; ${diagnoseMetrics(this.metrics.value)}`;
    if ((await within(known, limits, clock, diagnose)) === null)
      throw new StoppedError(this.metrics.value.runningState);
  }

  /** The stamp of a command that is proposed now. The time must be known. */
  next(): Stamp {
    const { seed } = this.internals;
    const at = this.calendar.now();
    return { clusterTime: Math.floor(Math.max(this.agreedAt(at), this.slowedAt(at))), randomSeed: seed };
  }

  /** How long it takes until the stamps reach `time`. The time must be known. */
  msUntil(time: number): number {
    const at = this.calendar.now();
    return Math.min(time - this.agreedAt(at), (time - this.slowedAt(at)) / SPEED_AHEAD);
  }

  private agreedAt(at: number): number {
    return at + (this.internals.time.offsetMs.value as number);
  }

  /** The time that has run at `SPEED_AHEAD` since `now`, as the member that has counted the longest sees it. */
  private slowedAt(at: number): number {
    const { clock, time } = this.internals;
    const now = this.now();
    if (now > this.ahead.now + SPEED_AHEAD * (at - this.ahead.at)) this.ahead = { now, at };
    const own = this.ahead.now + SPEED_AHEAD * (at - this.ahead.at);
    const slowedClock = SPEED_AHEAD * (at - jumpedMs(clock));
    if (own > this.agreedAt(at) + SHARED_LEAD_MS) time.shareSlowed(own - slowedClock);
    return Math.max(own, time.slowedOffsetMs() + slowedClock);
  }
}
