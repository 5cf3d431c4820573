import { concatBytes } from "../../../../lib/base/chunks.js";
import type { LockProof } from "../../../../lib/store/coordination/claim.js";
import type { LogIndex, NodeId } from "../../../../lib/core/entry.js";
import type { StateChange } from "../../../../lib/store/reducer/changes.js";
import { must } from "../../../../lib/testing/invariants.js";
import type { SimulatedCluster } from "../../../../lib/testing/simulated-cluster.js";
import type { TaggedCommand } from "../../../../lib/testing/simulation/machines.js";
import { isSameBytes } from "../../../../lib/testing/invariants/agreed-log.js";
import { textOf } from "../../../../lib/testing/invariants/clients.js";
import {
  type Counted,
  type Counts,
  type ListAction,
  type Lists,
  listsAfter,
  migrated,
  type User,
  USERS,
  viewOf,
} from "../stores/lists.js";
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

const STATE_FOLLOWS_LOG = "each action gets the reducer of the state's version, and each migration runs once";

/** Follows the state of the `store` workload in the log, and compares it with what stores show and answer. */
export class StoreInvariants {
  /** The state after the last entry that any server has applied. */
  state: Lists;
  /** The last action or change that has reached the state. */
  changedAt: LogIndex = 0;
  /** The `initial` entry that has taken effect. */
  origin: LogIndex | null = null;
  readonly #actions = new Map<number, DispatchedAction>();
  /** The id of the action that has taken effect, by user and key. */
  readonly #keys = new Map<string, number>();
  /** Every view that a committed state has had, by user and count. */
  readonly #views = new Map<string, Counted>();
  /** The state after each entry that has changed it. */
  readonly #states = new Map<LogIndex, Lists>();
  /** Which server has tried which migration, on the state of which entry. */
  readonly #trials = new Set<string>();
  /** The snapshot that a replica would write after each entry. */
  readonly #snapshots = new Map<LogIndex, Uint8Array>();

  constructor(
    private readonly cluster: SimulatedCluster,
    private readonly locks: LockInvariants,
    initial: Lists,
    private readonly hasWrongReducer: boolean,
  ) {
    this.state = initial;
    this.#noteState(0);
  }

  newAction(client: string, command: ListAction, user: User | "", key: string | undefined): DispatchedAction {
    const { id } = this.cluster.history.beginCommand(client, command);
    const action: DispatchedAction = { tagged: { id, command }, user, key, calls: new Set(), effect: null };
    this.#actions.set(id, action);
    return action;
  }

  /** Call this when the first server has passed an action to the reducer. */
  applied(index: LogIndex, { id, command }: TaggedCommand, version: number): void {
    const { type, user } = command as ListAction;
    const { shape } = this.state;
    must(
      version <= shape,
      "an action waits for its migration",
      () => `action ${id} of version ${version} reaches a state of version ${shape} at ${index}`,
    );
    if (type !== "refuse") this.state = listsAfter(this.state, command as ListAction, shape);
    this.#noteState(index);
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

  /** Call this when the first server has applied an entry that fires timers. Their actions leave the lists alone. */
  fired(index: LogIndex): void {
    this.#noteState(index);
  }

  /** Call this when a server tries a migration on the state of the entry at `index`. */
  tried(id: NodeId, migration: number, index: LogIndex): void {
    this.#trials.add(`${id} ${migration} ${index}`);
  }

  /** Call this when the first server has applied an `initial` entry. Several members may propose one. */
  began(index: LogIndex, { after, state, stateVersion }: StateChange & { readonly type: "initial" }): void {
    const { cluster, changedAt } = this;
    if (this.origin !== null || (after ?? changedAt) !== changedAt) return;
    this.origin = index;
    if (changedAt === 0) this.state = { ...this.state, shape: stateVersion };
    const name = `initial ${changedAt === 0 ? "before" : "after"} actions${state === null ? ", without a state" : ""}`;
    cluster.count("checked", name);
    cluster.note(`entry ${index} logs ${name}`);
    this.#noteState(index);
  }

  /** Call this when the first server has applied a `migrate` entry. */
  migrated(index: LogIndex, { version, after }: StateChange): void {
    const { cluster, state, changedAt } = this;
    const untried = cluster.members.filter(({ id }) => !this.#trials.has(`${id} ${version} ${changedAt}`));
    must(
      version === state.shape + 1 && after === changedAt && untried.length === 0,
      "a migration is logged only for the state that all members have tried",
      () =>
        `entry ${index} is migration ${version} of the state of ${String(after)}; the state is that of ${changedAt}, ` +
        `has version ${state.shape}, and is untried on ${untried.map(({ id }) => id).join(", ") || "no member"}`,
    );
    this.state = migrated(state, version);
    cluster.count("checked", "migration");
    cluster.note(`entry ${index} is migration ${version}`);
    this.#noteState(index);
  }

  /** The right state after an entry that has changed it. */
  stateAt(index: LogIndex): Lists {
    const state = this.#states.get(index);
    must(state !== undefined, STATE_FOLLOWS_LOG, () => `entry ${index} has changed a state, but should have no effect`);
    return state;
  }

  /** Call this with the state of a server, which the entry at `index` has changed last. */
  isRight(id: NodeId, { state, index }: { readonly state: Lists; readonly index: LogIndex }): void {
    const { shape, trail } = this.stateAt(index);
    must(
      state.shape === shape && state.trail === trail,
      STATE_FOLLOWS_LOG,
      () =>
        `after entry ${index}, ${id} has version ${state.shape} and trail ${state.trail}, not ${shape} and ${trail}`,
    );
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

  /** @param version that of a member, which sees the whole state in its own shape; null for a client. */
  isCommitted(who: string, user: User | "", view: Counted, version: number | null): void {
    const known = this.#views.get(`${user} ${view.count}`);
    const expected = known && user === "" ? this.#shown(known as Lists, view as Lists, version) : known;
    must(
      textOf(view) === textOf(expected),
      "each view is that of a committed state",
      () => `${who} sees ${textOf(view)}; the committed view with this count is ${textOf(expected)}`,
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

  /** What `seen` should be. */
  #shown(state: Lists, seen: Lists, version: number | null): Lists {
    const shape = version ?? seen.shape;
    let shown = this.hasWrongReducer ? { ...state, removals: seen.removals } : state;
    while (shown.shape < shape) shown = migrated(shown, shown.shape + 1);
    return shown;
  }

  #noteState(index: LogIndex): void {
    this.changedAt = index;
    this.#states.set(index, this.state);
    for (const user of ["", ...USERS] as const) {
      const view = viewOf(this.state, user);
      if (!this.#views.has(`${user} ${view.count}`)) this.#views.set(`${user} ${view.count}`, view);
    }
  }
}
