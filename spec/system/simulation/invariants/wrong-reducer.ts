import type { LogIndex, NodeId } from "../../../../lib/core/entry.js";
import type { Comparison, RaftEvent } from "../../../../lib/core/events.js";
import { must } from "../../../../lib/testing/invariants.js";
import type { SimulatedCluster } from "../../../../lib/testing/simulated-cluster.js";
import { Dice } from "../../../../lib/testing/simulation/plan.js";
import { isQuorum } from "../../../../lib/testing/invariants/agreed-log.js";
import { type Lists, WRONG_PATH } from "../stores/lists.js";

/**
 * Knows what the members should find while one server has a wrong reducer. A snapshot may give that server the right
 * state again, or spread the wrong one before it is found. So the truth comes from the states, not from the plan.
 *
 * In half of these runs, the server gets either reducer at each start, as if it were edited, or read the date. An
 * operator answers a refusal with the reducer that has served last.
 */
export class WrongReducer {
  /** For each server, how far its latest state is off. */
  readonly #errors = new Map<NodeId, number>();
  /** The servers that have had a wrong state at any time. */
  readonly #tainted = new Set<NodeId>();
  /** For each server that knows that its state must not be served, the event from which it has learnt that. */
  readonly #learnt = new Map<NodeId, RaftEvent>();
  /** Null if the reducer is always wrong. */
  readonly #edits: Dice | null;
  /** Whether the reducer is wrong in the server's latest run, and in the latest one that was not refused. */
  #isWrong = { latest: true, served: true };
  #wasRefused = false;
  #mustEdit = false;

  constructor(
    private readonly cluster: SimulatedCluster,
    readonly id: NodeId,
  ) {
    const dice = new Dice(cluster.seed, "edits");
    this.#edits = dice.chance(0.5) ? dice : null;
  }

  /** Call it at each start of a server. */
  startsWrong(id: NodeId): boolean {
    this.#learnt.delete(id);
    if (id !== this.id) return false;
    const mayEdit = !this.#wasRefused && !this.cluster.faults.isOver;
    const { served } = this.#isWrong;
    this.#isWrong.latest = this.#mustEdit ? !served : mayEdit ? (this.#edits?.chance(0.5) ?? true) : served;
    this.#wasRefused = this.#mustEdit = false;
    return this.#isWrong.latest;
  }

  /** Restarts the server with the other reducer, if this run has edits. Returns false if it does nothing. */
  deployEdit(): boolean {
    const server = this.cluster.members.find(({ id }) => id === this.id);
    this.#mustEdit = this.#edits !== null && server !== undefined;
    if (this.#mustEdit) server?.stop();
    return this.#mustEdit;
  }

  /** True if an edit explains that the server refuses its replay. */
  explainsRefusal(id: NodeId, error: string): boolean {
    const isEdited = id === this.id && this.#isWrong.latest !== this.#isWrong.served;
    if (!isEdited || !error.includes("has led to another state")) return false;
    this.cluster.count("checked", "refusal of a changed replay");
    return (this.#wasRefused = true);
  }

  /** Call it when a member's call begins, and call the result if it succeeds. */
  checkCall(id: NodeId): () => void {
    const learnt = this.#learnt.get(id);
    if (learnt !== undefined) this.cluster.count("checked", "call of a member that knows its state to be wrong");
    return () =>
      must(
        learnt === undefined || learnt !== this.#learnt.get(id) || this.#errors.get(id) === 0,
        "no member answers from a state that it knows to be wrong",
        () => `${id} does, after ${JSON.stringify(learnt)}`,
      );
  }

  observeState(id: NodeId, state: Lists, right: Lists): void {
    const error = state.removals.bob - right.removals.bob;
    this.#errors.set(id, error);
    if (error !== 0) this.#tainted.add(id);
  }

  /** True for an alarm that the wrong reducer has caused. @throws if it has the wrong path, or blames the wrong member. */
  explains(id: NodeId, event: RaftEvent): boolean {
    if (event.type === "ComparisonChanged") this.#follow(id, event);
    if (this.#tainted.size === 0 || (event.type !== "StatesDiffer" && event.type !== "ComparisonChanged")) return false;
    const { difference, outvoted, changedReplays } =
      event.type === "ComparisonChanged"
        ? event.comparison
        : { difference: event, outvoted: [], changedReplays: event.isReplay ? [id] : [] };
    const { committed } = this.cluster.invariants.log.configurations;
    const mayBeMajority =
      this.#tainted.size > 1 ||
      committed.some(({ configuration }) => isQuorum(configuration, (each) => each === this.id));
    // The search for the path ends early if a member stops answering.
    const isOnPath = difference === null || `${WRONG_PATH}.`.startsWith(`${difference.path}.`);
    const groups = difference?.groups.filter((group) => group.some((each) => !this.#tainted.has(each))) ?? [];
    must(
      isOnPath &&
        groups.length <= 1 &&
        changedReplays.every((each) => each === this.id && this.#edits !== null) &&
        (mayBeMajority || outvoted.every((each) => each === this.id)),
      "a difference names the right members and the right path",
      () => `the reducer of ${this.id} is wrong at ${WRONG_PATH}, and ${id} publishes ${JSON.stringify(event)}`,
    );
    return true;
  }

  #follow(id: NodeId, event: RaftEvent & { readonly comparison: Comparison }): void {
    const { isSuspended = false, outvoted } = event.comparison;
    if (!isSuspended && !outvoted.includes(id)) this.#learnt.delete(id);
    else if (!this.#learnt.has(id)) this.#learnt.set(id, event);
    if (id !== this.id || this.#wasRefused) return;
    if (!isSuspended) return void (this.#isWrong.served = this.#isWrong.latest);
    must(
      this.explainsRefusal(id, "has led to another state"),
      "only an edit suspends a member",
      () => `${id} is suspended with the reducer that it has served with`,
    );
    const server = this.cluster.servers.find((each) => each.id === id);
    const run = server?.run;
    this.cluster.clock.schedule(this.#edits?.between([0, 3000]) ?? 0, () => {
      if (server?.run === run) server?.crash("is restarted with the old code");
    });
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
