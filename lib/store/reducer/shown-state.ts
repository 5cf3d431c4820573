import { BehaviorSubject, type Observable } from "rxjs";
import { withoutContext } from "../../base/async-context.js";
import { isEqual } from "../../base/codec/patch.js";
import { type Clock, systemClock } from "../../base/ports.js";
import { CurrentBroadcast } from "../../base/subjects.js";
import type { LogIndex } from "../../core/entry.js";
import type { Evolution } from "./evolution.js";

export interface Shown<S> {
  readonly state: S;
  readonly index: LogIndex;
  /** True if only the index is new. Remote stores need every index, but subscribers of `state` only new states. */
  readonly isRepeat?: true;
  /** True if the first look at `state` runs the `up` of a pending migration. */
  readonly isOnDemand?: true;
  /** True if a snapshot has brought the state. */
  readonly isRestored?: true;
  /** True if a snapshot has replaced the rows of a database. `state` doesn't show whether they differ. */
  readonly hasNewRows?: true;
}

/**
 * True if subscribers that have seen `shown` need `next`. They must never see an older state, such as the initial one,
 * which the reset before a restore emits. But a member whose replay has gone wrong gets the leader's state, and that may
 * have the same index.
 */
function supersedes<S>(next: Shown<S>, shown: Shown<S>): boolean {
  if (next.index !== shown.index) return next.index > shown.index;
  if (next.index === 0) return false;
  return next.hasNewRows === true || (next.isRestored === true && !isEqual(shown.state, next.state, 0));
}

/** The state as the application sees it: in the shape of its own program, even while a migration is pending. */
export class ShownState<S> {
  readonly current: BehaviorSubject<Shown<S>>;
  /** The latest state that had the program's shape. */
  private latest: S;

  constructor(
    private readonly evolution: Pick<
      Evolution<S, never>,
      "pending" | "upToDate" | "version" | "failures" | "hasWrongBeginning"
    > & {
      readonly program: { readonly initial: S };
    },
  ) {
    this.latest = evolution.program.initial;
    this.current = new BehaviorSubject<Shown<S>>({ state: this.latest, index: 0 });
  }

  /** @param mayRepeat true if no action has been applied since the last call. */
  show(state: S, index: LogIndex, mayRepeat: boolean): void {
    this.current.next(this.shownOf(state, index, mayRepeat));
  }

  showRestored(state: S, index: LogIndex): void {
    // A spread would run the getter of a state that is migrated on demand.
    this.current.next(Object.assign(this.shownOf(state, index, false), { isRestored: true as const }));
  }

  private shownOf(state: S, index: LogIndex, mayRepeat: boolean): Shown<S> {
    if (this.evolution.pending !== null) return this.migratedOnDemand(state, index);
    const isRepeat = mayRepeat && state === this.latest;
    if (index > 0) this.latest = state;
    return isRepeat ? { state, index, isRepeat } : { state, index };
  }

  private migratedOnDemand(stored: S, index: LogIndex): Shown<S> {
    const { version, hasWrongBeginning } = this.evolution;
    if (hasWrongBeginning) return { state: this.latest, index: 0 }; // a later entry may bring the right state
    let known: { readonly state: S } | null = null;
    const migrated = (): S => {
      try {
        return (this.latest = this.evolution.upToDate(stored, version));
      } catch (error) {
        this.evolution.failures.next(error);
        return this.latest;
      }
    };
    return {
      index,
      isOnDemand: true,
      get state() {
        return (known ??= { state: migrated() }).state;
      },
    };
  }
}

/** `up` gets a twelfth of the thread. The credit spares a cheap one any rest. A longer rest would be due to a paused process. */
const REST = { factor: 12, creditMs: 300, maxMs: 60_000 };

/** While a migration is pending, each state that is looked at costs an `up`. So watchers skip states after a slow one. */
export function pacedState<S>(current: BehaviorSubject<Shown<S>>, clock: Clock, ended: Observable<never>) {
  let latest = current.value;
  let restsUntil = -Infinity;
  let cancelTimer: (() => void) | null = null; // null unless `latest` is held back
  const timed = (next: Shown<S>): Shown<S> => ({
    index: next.index,
    get state() {
      const [startedAt, reallyAt] = [clock.now(), systemClock.now()];
      const { state } = next;
      const ms = clock.now() - startedAt;
      // A virtual clock stands still, and causes no rest. That of a test cluster sees only the beginning of a long call.
      const costMs = ms === 0 ? 0 : Math.max(ms, systemClock.now() - reallyAt);
      restsUntil = Math.max(restsUntil, startedAt - REST.creditMs) + Math.min(REST.maxMs, REST.factor * costMs);
      return state;
    },
  });
  const shown = new CurrentBroadcast(latest.isOnDemand ? timed(latest) : latest);
  const publish = (): void => {
    cancelTimer?.();
    [cancelTimer, restsUntil] = [null, Math.min(restsUntil, clock.now())];
    shown.next(latest.isOnDemand ? timed(latest) : latest);
  };
  const catchUp = (): void => (cancelTimer === null ? undefined : withoutContext(publish));
  current.subscribe((next) => {
    if (!supersedes(next, latest)) return;
    if (next.isRepeat) catchUp(); // subscribers skip a repeat, so they need the state that it repeats
    latest = next;
    const restMs = next.isOnDemand ? restsUntil - clock.now() : 0;
    if (restMs > 0) cancelTimer ??= clock.schedule(restMs, catchUp);
    else publish();
  });
  ended.subscribe({ error: catchUp, complete: catchUp });
  return { shown, catchUp, latest: () => latest };
}
