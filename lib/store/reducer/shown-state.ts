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

/** After an `up`, states are held back for so many times its duration. */
const REST_FACTOR = 16;
/** A calm time pays for this much of a rest, so a cheap `up` causes none. */
const CREDIT_MS = 300;
/** A longer rest would be due to a paused process. */
const MAX_REST_MS = 60_000;

interface PacedState<S> {
  /** Never goes back, but may lag behind `latest`. */
  readonly shown: BehaviorSubject<Shown<S>>;
  readonly latest: () => Shown<S>;
  /** Shows the latest state at once. */
  readonly catchUp: () => void;
}

/** While a migration is pending, each state that is looked at costs an `up`. So watchers skip states after a slow one. */
export function pacedState<S>(
  current: BehaviorSubject<Shown<S>>,
  clock: Clock,
  ended: Observable<never>,
): PacedState<S> {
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
      // The rests of callers who could not wait don't add up.
      const since = Math.min(Math.max(restsUntil, startedAt - CREDIT_MS), startedAt);
      restsUntil = Math.max(restsUntil, since + Math.min(MAX_REST_MS, REST_FACTOR * costMs));
      return state;
    },
  });
  const shown = new CurrentBroadcast(latest.isOnDemand ? timed(latest) : latest);
  const publish = (): void => {
    cancelTimer?.();
    cancelTimer = null;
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
