import { concatBytes } from "../../base/chunks.js";
import type { LockProof } from "../../coordination/claim.js";
import type { LogIndex, NodeId } from "../../core/entry.js";
import { must } from "../invariants.js";
import type { SimulatedCluster } from "../simulated-cluster.js";
import type { TaggedCommand } from "../simulation/machines.js";
import {
  type Counted,
  type Counts,
  type ListAction,
  listsAfter,
  NO_LISTS,
  type User,
  USERS,
  viewOf,
} from "../simulation/stores/lists.js";
import { isSameBytes } from "./agreed-log.js";
import { textOf } from "./clients.js";
import type { LockInvariants } from "./locks.js";

/** An action and all calls of `dispatch` with it. Only an action with a key has several. */
export interface DispatchedAction {
  readonly tagged: TaggedCommand & { readonly command: ListAction };
  /** Whose key it is. */
  readonly user: User | "";
  readonly key: string | undefined;
  /** The `lock` of each call that may take effect; null for a call without one. */
  readonly calls: Set<{ readonly lock: LockProof | null }>;
  /** Null until the action has reached the reducer. `counts` is null if the reducer has refused it. */
  effect: { readonly index: LogIndex; readonly counts: Counts | null } | null;
}

/** Follows the state of the `store` workload in the log, and compares it with what stores show and answer. */
export class StoreInvariants {
  /** The state after the last entry that any server has applied. */
  state = NO_LISTS;
  readonly #actions = new Map<number, DispatchedAction>();
  /** The id of the action that has taken effect, by user and key. */
  readonly #keys = new Map<string, number>();
  /** Every view that a committed state has had, as JSON, by user and count. */
  readonly #views = new Map<string, string>();
  /** The snapshot that a replica would write after each entry. */
  readonly #snapshots = new Map<LogIndex, Uint8Array>();

  constructor(
    private readonly cluster: SimulatedCluster,
    private readonly locks: LockInvariants,
  ) {
    this.#noteViews();
  }

  newAction(client: string, command: ListAction, user: User | "", key: string | undefined): DispatchedAction {
    const { id } = this.cluster.history.beginCommand(client, command);
    const action: DispatchedAction = { tagged: { id, command }, user, key, calls: new Set(), effect: null };
    this.#actions.set(id, action);
    return action;
  }

  /** Call this when the first server has passed an action to the reducer. */
  applied(index: LogIndex, { id, command }: TaggedCommand): void {
    const { type, user } = command as ListAction;
    if (type !== "refuse") this.state = listsAfter(this.state, command as ListAction);
    this.#noteViews();
    const action = this.#actions.get(id);
    if (action === undefined) return;
    const counts = { all: this.state.count, ofUser: this.state.lists[user].count };
    action.effect = { index, counts: type === "refuse" ? null : counts };
    this.#isWanted(action);
    must(
      [...action.calls].some(({ lock }) => lock === null || this.locks.isHeldBy(lock)),
      "an action with a lock applies only under that lock",
      () => `action ${id} takes effect at ${index}, when its lock has ended`,
    );
    if (action.key === undefined) return;
    const earlier = this.#keys.get(`${action.user} ${action.key}`);
    must(earlier === undefined, "a key applies once", () => `action ${id} has the key of action ${String(earlier)}`);
    this.#keys.set(`${action.user} ${action.key}`, id);
  }

  /** Call this when a `dispatch` has ended with an error that promises that it has no effect. */
  refused(action: DispatchedAction, call: { readonly lock: LockProof | null }): void {
    action.calls.delete(call);
    if (action.effect !== null) this.#isWanted(action);
  }

  /** Call this when a `dispatch` resolves. */
  resolved(who: string, { tagged, effect }: DispatchedAction, index: LogIndex, counts: Counts): void {
    must(
      textOf({ index, counts }) === textOf(effect),
      "a client gets the result that the command had in the log",
      () => `${who} gets ${textOf({ index, counts })} for action ${tagged.id}; the log has ${textOf(effect)}`,
    );
  }

  keyIsTaken(who: string, { tagged, user, key = "" }: DispatchedAction): void {
    must(
      (this.#keys.get(`${user} ${key}`) ?? tagged.id) !== tagged.id,
      "a key is refused only for another action",
      () => `${who} gets a KeyReusedError for action ${tagged.id}`,
    );
  }

  isCommitted(who: string, user: User | "", view: Counted): void {
    const expected = this.#views.get(`${user} ${view.count}`);
    must(
      textOf(view) === expected,
      "each view is that of a committed state",
      () => `${who} sees ${textOf(view)}; the committed view with this count is ${String(expected)}`,
    );
  }

  /**
   * Compares all that a replica has after the entry at `index`: sessions, keys, locks, schedules and the state.
   * @param snapshot what the replica would save now.
   */
  async replicasAreEqual(id: NodeId, index: LogIndex, snapshot: AsyncIterable<Uint8Array>): Promise<void> {
    const chunks: Uint8Array[] = [];
    for await (const chunk of snapshot) chunks.push(chunk);
    const bytes = concatBytes(chunks);
    const agreed = this.#snapshots.get(index) ?? bytes;
    this.#snapshots.set(index, agreed);
    must(
      isSameBytes(agreed, bytes),
      "all replicas have equal tables",
      () => `after entry ${index}, ${id} would save another snapshot than an earlier server`,
    );
  }

  #isWanted({ tagged, calls, effect }: DispatchedAction): void {
    must(
      calls.size > 0,
      "refused proposals never take effect",
      () => `action ${tagged.id} took effect at ${String(effect?.index)}, but each dispatch of it was refused`,
    );
  }

  #noteViews(): void {
    for (const user of ["", ...USERS] as const) {
      const view = viewOf(this.state, user);
      this.#views.set(`${user} ${view.count}`, textOf(view));
    }
  }
}
