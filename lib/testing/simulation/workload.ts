import type { Clock, Committed, MachineNotice, StateMachine } from "../../base/ports.js";
import type { LogIndex, NodeId } from "../../core/entry.js";
import type { Comparison } from "../../core/events.js";
import type { SimulatedCluster } from "../simulated-cluster.js";
import type { ObservedMachine, TaggedCommand, TaggedMachine } from "./machines.js";
import type { ServerRun } from "./run.js";
import type { SimulatedServer } from "./server.js";

/** What rxraft's own tests add to a simulation, in `spec/system/simulation/`. A user's machine runs without it. */
export interface Workload {
  /** Returns null for a server that keeps its state in memory. */
  databaseOf(server: SimulatedServer): WorkloadDatabase | null;
  /** Returns null if the nodes run without stores. */
  storesOf(cluster: SimulatedCluster): WorkloadStores | null;
  /** Called before the servers start. */
  prepare(cluster: SimulatedCluster): void;
  /** Called before a node starts. */
  observeRun(run: ServerRun): void;
}

/** The database in which a server keeps its state. */
export interface WorkloadDatabase {
  /** Called before each start. Returns true if an operator has put files in place that the node must refuse. */
  prepare(): boolean;
  wrap<C>(
    machine: StateMachine<C, unknown, unknown, unknown>,
    clock: Clock,
  ): StateMachine<C, unknown, unknown, unknown>;
  crash(): void;
  wipe(): void;
}

/** A store on every node, and the clients of these stores. They take the place of `Clients`. */
export interface WorkloadStores {
  readonly programs: {
    /** The version with which rollouts begin. */
    readonly firstVersion: number;
    readonly mayUpgrade: boolean;
    /** True while nothing can be committed unless all members are up. */
    readonly needsAllMembers: boolean;
  };
  /** Null unless one server has a wrong reducer on purpose. It knows which verdicts and failures that causes. */
  readonly wrongReducer: {
    explainsRefusal(id: NodeId, error: string): boolean;
    isFoundBy(comparison: Comparison, index: LogIndex): boolean | null;
  } | null;
  /** The extra time that a commit may take after the faults have ended. */
  readonly holdMs: number;
  /** The extra time that a verdict of the members may take. */
  readonly retrialMs: number;

  // The phases of a simulation
  begin(): void;
  end(): void;
  settle(): Promise<void>;
  closeSessions(): void;

  // The life of a node
  machineOf(
    server: SimulatedServer,
    clock: Clock,
    version: number,
    onAction: (action: Committed<unknown>) => void,
  ): TaggedMachine;
  /** Gets a node before it starts. Returns a function that opens its store once it has started. */
  connect(run: ServerRun, machine: ObservedMachine): () => void;
  /** Returns undefined if the node has no store yet. */
  stop(run: ServerRun): Promise<void> | undefined;

  // What a node applies
  slowMsOf(id: NodeId, entries: number): number;
  observeNotice(notice: MachineNotice): void;
  observeEntry(entry: Committed<unknown>, result: unknown, action: TaggedCommand | null): void;
  observeTables(server: SimulatedServer, index: LogIndex, machine: ObservedMachine): void;
}
