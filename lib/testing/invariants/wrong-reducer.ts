import type { LogIndex, NodeId } from "../../core/entry.js";
import type { Comparison, RaftEvent } from "../../core/events.js";
import { must } from "../invariants.js";
import type { SimulatedCluster } from "../simulated-cluster.js";
import { type Lists, WRONG_PATH } from "../simulation/stores/lists.js";
import { isQuorum } from "./agreed-log.js";

/**
 * Knows what the members should find while one server has a wrong reducer. A snapshot may give that server the right
 * state again, or spread the wrong one before it is found. So the truth comes from the states, not from the plan.
 */
export class WrongReducer {
  /** For each server, how far its latest state is off. */
  readonly #errors = new Map<NodeId, number>();
  /** The servers that have had a wrong state at any time. */
  readonly #tainted = new Set<NodeId>();

  constructor(
    private readonly cluster: SimulatedCluster,
    readonly id: NodeId,
  ) {}

  observeState(id: NodeId, state: Lists, right: Lists): void {
    const error = state.removals.bob - right.removals.bob;
    this.#errors.set(id, error);
    if (error !== 0) this.#tainted.add(id);
  }

  /** True for an alarm that the wrong reducer has caused. @throws if it has the wrong path, or blames the wrong member. */
  explains(id: NodeId, event: RaftEvent): boolean {
    if (this.#tainted.size === 0 || (event.type !== "StatesDiffer" && event.type !== "ComparisonChanged")) return false;
    const { difference, outvoted, changedReplays } =
      event.type === "ComparisonChanged"
        ? event.comparison
        : { difference: event, outvoted: [], changedReplays: event.isReplay ? [id] : [] };
    const hasSpread = this.#tainted.size > 1;
    // The search for the path ends early if a member stops answering.
    const isOnPath = difference === null || `${WRONG_PATH}.`.startsWith(`${difference.path}.`);
    const groups = difference?.groups.filter((group) => group.some((each) => !this.#tainted.has(each))) ?? [];
    must(
      isOnPath &&
        groups.length <= 1 &&
        changedReplays.length === 0 &&
        (hasSpread || outvoted.every((each) => each === this.id)),
      "a difference names the right members and the right path",
      () => `the reducer of ${this.id} is wrong at ${WRONG_PATH}, and ${id} publishes ${JSON.stringify(event)}`,
    );
    return true;
  }

  /** Whether a verdict says all about the members' present states. Null if these are equal. */
  isFoundBy({ verdict, difference, outvoted }: Comparison, index: LogIndex): boolean | null {
    const { members, configuration } = this.cluster;
    const ids = members.map(({ id }) => id).sort();
    const groups = [...new Set(ids.map((id) => this.#errors.get(id)))].map((error) =>
      ids.filter((id) => this.#errors.get(id) === error),
    );
    if (groups.length === 1) return null;
    if (verdict !== "differ" || difference?.path !== WRONG_PATH || difference.index < index) return false;
    const majority = groups.find((group) => isQuorum(configuration, (id) => group.includes(id)));
    const isOutvotedRight =
      majority === undefined || outvoted.join() === ids.filter((id) => !majority.includes(id)).join();
    return isOutvotedRight && textOf(difference.groups) === textOf(groups);
  }
}

function textOf(groups: readonly (readonly NodeId[])[]): string {
  return groups
    .map((group) => group.join())
    .sort()
    .join(" ");
}
