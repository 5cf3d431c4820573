import { BehaviorSubject } from "rxjs";
import type { LogIndex } from "../../core/entry.js";
import type { Evolution } from "./evolution.js";

export interface Shown<S> {
  readonly state: S;
  readonly index: LogIndex;
  /** True if only the index is new. Remote stores need every index, but subscribers of `state` only new states. */
  readonly isRepeat?: true;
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
    if (this.evolution.pending !== null) return this.current.next(this.migratedOnDemand(state, index));
    const isRepeat = mayRepeat && state === this.latest;
    if (index > 0) this.latest = state;
    this.current.next(isRepeat ? { state, index, isRepeat } : { state, index });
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
      get state() {
        return (known ??= { state: migrated() }).state;
      },
    };
  }
}
