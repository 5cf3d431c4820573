import { digestOf } from "../../base/codec/digest.js";
import { isEqual } from "../../base/codec/patch.js";
import type { Pattern } from "../../base/codec/path.js";
import { lostWriteOf } from "../../store/reducer/lost-writes.js";
import type { ReducerRun } from "../../store/reducer/reducer-state.js";
import { formOf } from "../../store/reducer/state-form.js";

/** The bytes of states that may be copied: at the start of a test, and for each action. */
const COPIED_BYTES = { first: 8 << 20, perAction: 8 << 10 };

/** Runs each action of a strict test again, to find the mistakes on which all members would agree for now. */
export class Reruns {
  readonly #form = formOf<unknown>(null);
  #credit = COPIED_BYTES.first;

  constructor(private readonly ignored: readonly Pattern[]) {}

  /** Says what the reducer has done wrong; null if nothing. */
  mistakeIn(run: ReducerRun): string | null {
    if (typeof run.previous !== "object") return null;
    const lost = run.next === undefined ? null : lostWriteOf(run.previous, run.rerun);
    if (lost !== null) return `fails, because ${lost.message}`;
    if (!this.#dependsOnIdentity(run)) return null;
    return "has another outcome after a snapshot. A snapshot doesn't keep an object identical to a constant of the program, or to a part of another row of a Table. So compare objects by an id, and not with === or includes()";
  }

  /** The rerun on the real state tells that from an impure reducer, which the comparison of the members reports. */
  #dependsOnIdentity({ previous, next, rerun }: ReducerRun): boolean {
    const bytes = this.#encoded(previous);
    if (bytes === null) return false;
    const restored = this.#form.decode(bytes);
    const outcome = this.#outcomeOf(() => next);
    if (this.#outcomeOf(() => rerun(restored)) === outcome) return false;
    // A reducer that changes bytes in place must not get the real state again.
    const isUnchanged = isEqual(this.#form.encode(restored, Infinity, true), bytes, 0);
    return isUnchanged && this.#outcomeOf(() => rerun(previous)) === outcome;
  }

  /** Null if the test has copied too much lately. */
  #encoded(state: unknown): Uint8Array | null {
    this.#credit = Math.min(COPIED_BYTES.first, this.#credit + COPIED_BYTES.perAction);
    if (this.#credit <= 0) return null;
    const bytes = this.#form.encode(state, COPIED_BYTES.first, true);
    this.#credit -= bytes?.length ?? 2 * COPIED_BYTES.first;
    return bytes;
  }

  /** The digest of the next state; null if the action is refused. */
  #outcomeOf(run: () => unknown): string | null {
    try {
      const next = run();
      return next === undefined ? null : digestOf(next, this.ignored).text;
    } catch {
      return null;
    }
  }
}
