import type { NodeId } from "../../../../lib/core/entry.js";
import type { Transition } from "../../../../lib/store/transitions.js";
import { must } from "../../../../lib/testing/invariants.js";
import type { SimulatedCluster } from "../../../../lib/testing/simulated-cluster.js";
import { textOf } from "../../../../lib/testing/invariants/clients.js";
import type { Lists } from "../stores/lists.js";

const ALIKE = "transitions are alike on all members";
const CHAIN = "each transition begins where the previous one has ended";

/** Compares what the members' stores emit in `transitions`. It only listens, so it changes no schedule. */
export class TransitionInvariants {
  /** What the first member has emitted at each place: an index, and the position among the timers of that entry. */
  readonly #agreed = new Map<string, string>();
  /** The place that follows each place. */
  readonly #next = new Map<string, string>();

  constructor(
    private readonly cluster: SimulatedCluster,
    private readonly hasWrongReducer: boolean,
  ) {}

  /** Returns the function that takes the transitions of one store. */
  checkerOf(id: NodeId): (transition: Transition<Lists>) => void {
    let previous: Transition<Lists> | null = null;
    /** That of `previous`; null at the start, and after a snapshot. */
    let place: string | null = null;
    let position = 0;
    return (transition) => {
      const { index, origin } = transition;
      if (previous !== null) this.#follows(id, transition, previous);
      position = index === previous?.index ? position + 1 : 0;
      const reached = origin === "snapshot" ? null : `${index}.${position}`;
      if (reached !== null) this.#agree(this.#agreed, reached, this.#textOf(transition), `at ${reached}, ${id} emits`);
      if (reached !== null && place !== null)
        this.#agree(this.#next, place, reached, `after ${place}, ${id} goes on at`);
      [previous, place] = [transition, reached];
      this.cluster.count("checked", `transition of a ${origin}`);
    };
  }

  #follows(id: NodeId, { index, origin, timer, before }: Transition<Lists>, previous: Transition<Lists>): void {
    const mayShareIndex = origin === "snapshot" || (timer !== undefined && previous.timer !== undefined);
    must(
      index > previous.index || (index === previous.index && mayShareIndex),
      "transitions come in order and once",
      () => `${id} emits a ${origin} at ${index} after a ${previous.origin} at ${previous.index}`,
    );
    must(
      before !== undefined && before === previous.after,
      CHAIN,
      () => `at ${index}, ${id} begins with ${textOf(before)}, but has ended with ${textOf(previous.after)}`,
    );
  }

  #agree(known: Map<string, string>, place: string, text: string, claim: string): void {
    const agreed = known.get(place) ?? text;
    known.set(place, agreed);
    must(text === agreed, ALIKE, () => `${claim} ${text}; another member has ${agreed}`);
  }

  /** Leaves out the padding, which is large, and what a wrong reducer gets wrong. */
  #textOf({ before, after, ...others }: Transition<Lists>): string {
    const ignored = { padding: 0, ...(this.hasWrongReducer && { removals: 0 }) };
    return textOf({ ...others, before: { ...before, ...ignored }, after: { ...after, ...ignored } });
  }
}
