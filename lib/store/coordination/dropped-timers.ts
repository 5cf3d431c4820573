import { calendarOf } from "../../base/calendar.js";
import type { NodeInternals } from "../../events/internals.js";
import type { Report } from "../../events/outbox.js";

/** The least time between two warnings. */
const PAUSE_MS = 60_000;

/** Warns of dropped timers and wills, which have no caller who would get their error. */
export class DroppedTimers {
  /** The drops since the last warning. */
  private untold: { readonly first: Report<"TimersFired">; count: number } | null = null;
  private cancelPause: (() => void) | null = null;

  constructor(private readonly node: Pick<NodeInternals, "clock" | "problems" | "warn">) {}

  note(event: Report<"TimersFired">): void {
    if (event.failed === 0) return;
    this.node.problems.raise("timerDropped");
    (this.untold ??= { first: event, count: 0 }).count += event.failed;
    if (this.cancelPause === null) this.tellAndPause();
  }

  /** Warns of the drops that wait for the end of the pause. */
  close(): void {
    this.cancelPause?.();
    this.tell();
  }

  private tellAndPause(): void {
    const clock = calendarOf(this.node.clock);
    this.cancelPause = this.untold === null ? null : clock.schedule(PAUSE_MS, () => this.tellAndPause());
    this.tell();
  }

  private tell(): void {
    if (this.untold === null) return;
    const { first, count } = this.untold;
    this.untold = null;
    const name = JSON.stringify(first.failedNames?.[0]);
    const what =
      count === 1 ? `the timer or will ${name} was dropped` : `${count} timers or wills were dropped, first ${name}`;
    this.node.warn(
      "RXRAFT_TIMER_DROPPED",
      `${what} at entry ${first.index}, because its action has failed (${first.error}). A dropped timer never fires again; remove the cause, and dispatch its action yourself`,
    );
  }
}
