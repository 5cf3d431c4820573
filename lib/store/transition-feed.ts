import { Observable } from "rxjs";
import { Broadcast } from "../base/subjects.js";
import type { Transition } from "./transitions.js";

/**
 * Collects the transitions of a batch, and emits them once the store shows the state after it. A machine builds them
 * only while `isObserved`.
 */
export class TransitionFeed<S, A> {
  /** Hot, and never ends. A subscriber that comes while a batch is shown or emitted begins after that batch. */
  readonly values = new Observable<Transition<S, A>>((subscriber) => {
    const shown = this.noted.length === 0 ? null : this.noted;
    return this.batches.subscribe((batch) => {
      if (batch !== shown) for (const transition of batch) subscriber.next(transition);
    });
  });
  private readonly batches = new Broadcast<readonly Transition<S, A>[]>();
  private noted: Transition<S, A>[] = [];

  get isObserved(): boolean {
    return this.batches.observed;
  }

  note(transition: Transition<S, A>): void {
    this.noted.push(transition);
  }

  publish(): void {
    const batch = this.noted;
    if (batch.length === 0) return;
    this.noted = [];
    this.batches.next(batch);
  }
}
