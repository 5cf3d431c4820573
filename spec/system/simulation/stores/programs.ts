import type { Committed } from "../../../../lib/base/ports.js";
import type { NodeId } from "../../../../lib/core/entry.js";
import type { ReducerContext } from "../../../../lib/store/context.js";
import type { Migration } from "../../../../lib/store/reducer/migrations.js";
import { type ReducerMachine, storeMachine } from "../../../../lib/store/reducer/replicated-machine.js";
import type { SimulatedCluster } from "../../../../lib/testing/simulated-cluster.js";
import type { TaggedCommand, TaggedMachine } from "../../../../lib/testing/simulation/machines.js";
import { Dice } from "../../../../lib/testing/simulation/plan.js";
import {
  type Counts,
  countsOf,
  type ListAction,
  type Lists,
  listsAfter,
  migrated,
  NO_LISTS,
  type Ring,
  setTimers,
  wrongListsAfter,
} from "./lists.js";
import type { Stores } from "./stores.js";

type SimulatedServer = SimulatedCluster["servers"][number];

export type ListsMachine = TaggedMachine & Omit<ReducerMachine<Lists, TaggedCommand>, keyof TaggedMachine>;

/** The program that each server of the `store` workload starts with: its reducer, its `initial` and its migrations. */
export class Programs {
  /** The server whose reducer is wrong in one rare case; null for none. */
  readonly wrongId: NodeId | null;
  /** The `initial` of version 0. In some runs with small frames, it is too large for the log. */
  readonly initial: Lists;
  /** The version with which rollouts begin. Only with 0 can an action come before `initial`. */
  readonly firstVersion: 0 | 1;
  readonly #lacksInitial: boolean;
  readonly #dice: Dice;
  /** The servers whose latest run is of an earlier release, which logs no `initial`. */
  readonly #earlier = new Set<NodeId>();

  constructor(
    private readonly cluster: SimulatedCluster,
    private readonly stores: Pick<Stores, "plan" | "states" | "time" | "pipes" | "wrongReducer">,
  ) {
    const { seed, servers, maxPayloadBytes } = cluster;
    const { plan } = stores;
    const dice = (this.#dice = new Dice(seed, "programs"));
    const isLarge = dice.chance(0.5) && maxPayloadBytes < Infinity;
    this.wrongId = plan.hasWrongReducer ? dice.pick(servers).id : null;
    this.initial = isLarge ? { ...NO_LISTS, padding: "-".repeat(maxPayloadBytes) } : NO_LISTS;
    this.#lacksInitial = plan.lacksInitial && !plan.hasTimers; // an earlier release has no timers
    this.firstVersion = dice.chance(0.3) && !this.#lacksInitial && this.wrongId === null ? 1 : 0;
  }

  /** An earlier release has no migrations, and none would run while states differ. */
  get mayUpgrade(): boolean {
    return this.#logsInitial && this.wrongId === null;
  }

  /** True while no action can be logged unless all members are up, because `initial` may need a version that all agree on. */
  get needsAllMembers(): boolean {
    return this.cluster.plan.hasRollouts === true && this.stores.states.origin === null;
  }

  /** Names the entry that the members should log once the faults have ended; null for none. */
  get missingEntry(): string | null {
    const { origin, state } = this.stores.states;
    if (this.wrongId !== null || this.cluster.members.some(({ id }) => this.#earlier.has(id))) return null;
    if (origin === null) return "`initial` is not logged";
    return state.shape < this.cluster.rollouts.floor ? `migration ${state.shape + 1} is not logged` : null;
  }

  /** An operator replaces the servers of an earlier release, until the cluster has logged its state. */
  begin(): void {
    const { cluster } = this;
    cluster.clock.schedule(this.#dice.between([0, 2 * cluster.electionTimeoutMs]), () => {
      const earlier = cluster.members.find(({ id }) => this.#earlier.has(id));
      if (cluster.isEnding || (earlier === undefined && this.stores.states.origin !== null)) return;
      if (this.#logsInitial && !cluster.faults.isOver) earlier?.callable?.server.stop();
      this.begin();
    });
  }

  /** False while servers start with an earlier release. */
  get #logsInitial(): boolean {
    return !this.#lacksInitial || this.stores.states.changedAt > 0;
  }

  /** @param onAction gets each action that reaches the reducer. */
  machineOf(
    { id }: SimulatedServer,
    version: number,
    onAction: ((action: Committed<unknown>) => void) | null,
  ): ListsMachine {
    this.#earlier[this.#logsInitial ? "delete" : "add"](id);
    const after = this.stores.wrongReducer?.startsWrong(id) === true ? wrongListsAfter : listsAfter;
    const reducerOf =
      (of: number) =>
      (state: Lists, tagged: TaggedCommand, context?: ReducerContext<TaggedCommand>): Lists => {
        const action = tagged.command as ListAction | Ring;
        if (context !== undefined) setTimers(tagged, context, of);
        return action.type === "ring" ? state : after(state, action, of);
      };
    const result = (state: Lists, { command }: TaggedCommand): Counts => countsOf(state, command as ListAction);
    const hasOldResults = this.#dice.chance(0.5);
    const migrationFrom = (from: number): Migration => ({
      before: reducerOf(from),
      up: (old: Lists) => migrated(old, from + 1),
      initial: { ...this.initial, shape: from },
      timers: (action) => action,
      ...(hasOldResults && { result }),
    });
    const migrations = Array.from({ length: version }, (_, from) => [from + 1, migrationFrom(from)] as const);
    const machine: ReturnType<typeof storeMachine<Lists, TaggedCommand>> = storeMachine<Lists, TaggedCommand>({
      reducer: reducerOf(version),
      initial: { ...this.initial, shape: version },
      version,
      migrations: Object.fromEntries(migrations),
      result,
      logsInitial: this.#logsInitial,
      context: this.stores.time !== null,
      probe: (entry, apply) => {
        const { index, command, firing, entryContext } = entry;
        if (firing === undefined) onAction?.(entry);
        const outcome = apply();
        const { version: applied } = machine.evolution;
        this.stores.pipes?.reduced(entry, applied);
        const rings = firing === undefined ? [] : (command as TaggedCommand[]).map((tagged) => tagged.command as Ring);
        if (entryContext !== undefined)
          this.cluster.guard(() =>
            this.stores.time?.timers.reduced(id, index, { now: entryContext.now, version: applied, rings }),
          );
        return outcome;
      },
    });
    machine.held.bugs.noteParked = () => this.cluster.count("calls", "a timer meets a bug"); // instead of a warning
    const tryOut = machine.comparableAfter.bind(machine);
    machine.comparableAfter = (migration) => {
      this.stores.states.tried(id, migration, machine.held.stored().index);
      return tryOut(migration);
    };
    return machine;
  }
}
