import { defer, type Observable, skip } from "rxjs";
import { Broadcast } from "../base/subjects.js";
import type { LogIndex } from "../core/entry.js";
import type { StartupGap } from "./startup-gap.js";
import type { Transition } from "./transitions.js";

/**
 * Collects the transitions of a batch, and emits them once the store shows the state after it. A machine builds them
 * only while `isObserved`.
 */
export class TransitionFeed<S, A> {
  /**
   * Hot, and never ends. As with a Subject, a subscriber that comes during a value goes on with the next one. One that
   * comes while the state of a batch is shown begins after that batch.
   */
  readonly values: Observable<Transition<S, A>> = defer(() => {
    this.reportGap();
    return this.isInBatch ? this.emitted.pipe(skip(this.noted.length)) : this.emitted;
  });
  /** The entry of the latest transition. A machine sets it even if nobody observes. */
  latest: LogIndex = 0;
  private readonly emitted = new Broadcast<Transition<S, A>>();
  private noted: Transition<S, A>[] = [];
  private isInBatch = false;
  private gap: StartupGap<S> | null = null;
  private latestAtOpen: LogIndex = 0;

  get isObserved(): boolean {
    return this.emitted.observed;
  }

  /** Keeps the gap for the first subscriber, unless that comes late and has missed a later transition too. */
  beginWith(gap: StartupGap<S>): void {
    this.gap = gap;
    this.latestAtOpen = this.latest;
  }

  note(transition: Transition<S, A>): void {
    this.isInBatch = true;
    this.noted.push(transition);
  }

  publish(): void {
    this.dropExpiredGap(); // frees the old state
    const batch = this.noted;
    if (batch.length === 0) return;
    this.noted = [];
    this.isInBatch = false;
    for (const transition of batch) this.emitted.next(transition);
  }

  private dropExpiredGap(): void {
    if (this.gap?.mayExpire === true && this.latest !== this.latestAtOpen) this.gap = null;
  }

  /** Emits in a microtask, so that all who subscribe together get the value, and `retry()` doesn't get it again. */
  private reportGap(): void {
    this.dropExpiredGap();
    const transition = this.gap?.transition(this.latest) ?? null;
    this.gap = null;
    if (transition === null) return;
    this.noted = [transition];
    void Promise.resolve().then(() => this.publish());
  }
}
