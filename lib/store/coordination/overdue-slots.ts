import {
  distinctUntilChanged,
  filter,
  map,
  pairwise,
  repeat,
  skip,
  startWith,
  type Subscription,
  switchMap,
  take,
} from "rxjs";
import { after } from "../../base/waits.js";
import type { ScheduleSlot } from "../../core/application-events.js";
import type { ApplicationStream } from "../../events/internals.js";
import { MAX_CHANGES } from "../../events/outbox.js";
import type { CatchUpWatch } from "./catch-up-watch.js";
import type { CoordinationService } from "./coordination-service.js";

/** A slot that starts within this time is merely late, as after an election. */
const GRACE_MS = 60_000;
const CHECK_MS = 10_000;

/** Reports the slots that nobody starts. A process that has died can't say so, so every member watches for them. */
export function watchOverdueSlots(
  coordinationService: CoordinationService,
  { published, fold, outbox }: ApplicationStream,
  catchUp: CatchUpWatch,
): Subscription {
  // A member that is cut off, far behind or catching up doesn't know what has started.
  const isInformed = ([missedBefore, missed]: [number, number]): boolean => {
    const { leaderId, unfitReason, applied } = fold.current;
    return leaderId !== null && unfitReason === null && missed === missedBefore && applied.index >= missed;
  };
  return published
    .pipe(
      filter(() => fold.current.application.schedules > 0),
      take(1),
      switchMap(() => after(CHECK_MS, coordinationService.clock).pipe(repeat(), startWith(null))),
      map(() => catchUp.missedThrough),
      pairwise(),
      filter(isInformed),
    )
    .pipe(
      map(() => overdueSlots(coordinationService)),
      startWith([]),
      distinctUntilChanged((a, b) => JSON.stringify(a) === JSON.stringify(b)),
      skip(1),
    )
    .subscribe((slots) =>
      outbox.report({ type: "SlotsOverdue", count: slots.length, slots: slots.slice(0, MAX_CHANGES) }),
    );
}

function overdueSlots({ tables, plans, clock }: CoordinationService): ScheduleSlot[] {
  const latest = clock.wallTime() - GRACE_MS;
  return tables.schedules
    .rows()
    .map(([name, { slot, next }]) => ({ name, slot: plans.get(name)?.(slot) ?? next ?? Infinity }))
    .filter(({ slot }) => slot <= latest)
    .sort((a, b) => (a.name < b.name ? -1 : 1));
}
