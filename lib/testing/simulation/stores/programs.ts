import type { Committed } from "../../../base/ports.js";
import type { NodeId } from "../../../core/entry.js";
import { type Evolving, type Reducer, storeMachine } from "../../../store/replicated-machine.js";
import type { SimulatedCluster } from "../../simulated-cluster.js";
import type { TaggedCommand, TaggedMachine } from "../machines.js";
import { Dice } from "../plan.js";
import type { SimulatedServer } from "../server.js";
import { countsOf, type ListAction, type Lists, listsAfter, migrated, NO_LISTS, wrongListsAfter } from "./lists.js";
import type { Stores } from "./stores.js";

export type ListsMachine = TaggedMachine & Evolving<Lists, TaggedCommand>;

/** The program that each server of the `store` workload starts with: its reducer, its `initial` and its migrations. */
export class Programs {
  /** The server whose reducer is wrong in one rare case; null for none. */
  readonly wrongId: NodeId | null;
  /** The `initial` of version 0. In some runs with small frames, it is too large for the log. */
  readonly initial: Lists;
  /**
   * The version with which rollouts begin. From 1 on, no action can come before `initial`, so founders may have different
   * versions. With 0, an action goes first if there is no leader yet, or no agreement on the format.
   */
  readonly firstVersion: 0 | 1;
  readonly #lacksInitial: boolean;
  #hasSnapshots = false;

  constructor(
    private readonly cluster: SimulatedCluster,
    private readonly stores: Pick<Stores, "states">,
  ) {
    const { seed, plan, servers, maxPayloadBytes } = cluster;
    const dice = new Dice(seed, "programs");
    const isLarge = dice.chance(0.5) && maxPayloadBytes < Infinity;
    this.wrongId = plan.hasWrongReducer === true ? dice.pick(servers).id : null;
    this.initial = isLarge ? { ...NO_LISTS, padding: "-".repeat(maxPayloadBytes) } : NO_LISTS;
    this.#lacksInitial = plan.lacksInitial === true;
    this.firstVersion = dice.chance(0.5) && !isLarge && !this.#lacksInitial && this.wrongId === null ? 1 : 0;
  }

  /** A new version has another `initial`. So it must wait until the log or the snapshots have made the old one needless. */
  mayUpgrade({ disk: { image } }: SimulatedServer): boolean {
    const { origin } = this.stores.states;
    if (this.firstVersion > 0) return true;
    if (origin === null || this.wrongId !== null) return false;
    if (origin.hasState) return (image.commit?.last.index ?? Infinity) >= origin.index;
    return (this.#hasSnapshots ||= this.cluster.servers.every(({ disk }) => disk.image.snapshot !== null));
  }

  /** False while servers start with an earlier release, which logs no `initial`. */
  get logsInitial(): boolean {
    return !this.#lacksInitial || this.stores.states.changedAt > 0;
  }

  /** @param onAction gets each action that reaches the reducer. */
  machineOf({ id }: SimulatedServer, version: number, onAction: (action: Committed<unknown>) => void): ListsMachine {
    const after = id === this.wrongId ? wrongListsAfter : listsAfter;
    const reducerOf =
      (of: number): Reducer<Lists, TaggedCommand> =>
      (state, { command }) =>
        after(state, command as ListAction, of);
    const migrations = Array.from(
      { length: version },
      (_, from) => [from + 1, { before: reducerOf(from), up: (old: Lists) => migrated(old, from + 1) }] as const,
    );
    const machine = storeMachine<Lists, TaggedCommand>({
      reducer: reducerOf(version),
      initial: { ...this.initial, shape: version },
      version,
      migrations: Object.fromEntries(migrations),
      result: (state, { command }) => countsOf(state, command as ListAction),
      logsInitial: this.logsInitial,
      probe: (action, apply) => {
        onAction(action);
        return apply();
      },
    });
    const tryOut = machine.comparableAfter.bind(machine);
    machine.comparableAfter = (migration) => {
      this.stores.states.tried(id, migration, machine.stored().index);
      return tryOut(migration);
    };
    return machine;
  }
}
