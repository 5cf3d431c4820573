import { hintedCommit } from "../base/commit-hint.js";
import { textOf } from "../base/errors.js";
import type { PeerMessage } from "../base/ports.js";
import { msgpackCodec } from "../base/codec/index.js";
import { channelOf } from "../base/side-channels.js";
import { type Configuration, configurationOf, isMember, membersOf } from "../core/configuration.js";
import type { NodeId, Term } from "../core/entry.js";
import type { NewNode } from "../core/membership.js";
import type { ObservedTurn } from "../node/engine/turn-loop.js";
import { MemoryNetwork } from "../node/transport/memory.js";
import { Invariants, must } from "./invariants.js";
import { ClientHistory } from "./invariants/clients.js";
import { ComparisonInvariants } from "./invariants/comparison.js";
import { FactInvariants } from "./invariants/facts.js";
import { PurityCheck } from "./purity/purity-check.js";
import { Clients } from "./simulation/clients.js";
import { Faults } from "./simulation/faults.js";
import { Jobs } from "./simulation/jobs.js";
import type { AnyMachine } from "./simulation/machines.js";
import { Operators } from "./simulation/operators.js";
import { Decisions, Dice, type Range, type SimulationPlan } from "./simulation/plan.js";
import { Rollouts } from "./simulation/rollouts.js";
import { SimulatedServer } from "./simulation/server.js";
import { count, type CountFamily, emptyCounts, Transcript } from "./simulation/transcript.js";
import type { Workload, WorkloadStores } from "./simulation/workload.js";
import { settled, VirtualClock } from "./virtual-clock.js";

interface SimulatedClusterOptions {
  readonly seed: number;
  /** The number of servers in the first configuration. */
  readonly nodes: number;
  readonly plan: SimulationPlan;
  /** The state machine on every node. */
  readonly machine: AnyMachine;
  /** @internal */
  readonly workload?: Workload | undefined;
  /** See `SimulationOptions.skip`. */
  readonly skip?: readonly string[];
}

/**
 * Real nodes on a simulated network and simulated disks, in virtual time. The cluster also has simulated clients and
 * operators, and injects faults. Each time a node processes its queued inputs (a "turn"), the cluster checks the
 * invariants and records the turn in the transcript. All randomness comes from the seed.
 */
export class SimulatedCluster {
  readonly seed: number;
  readonly plan: SimulationPlan;
  /** The number of servers in the first configuration. */
  readonly nodes: number;
  readonly machine: AnyMachine;
  readonly clock: VirtualClock;
  readonly network: MemoryNetwork;
  readonly invariants: Invariants;
  readonly history: ClientHistory;
  readonly decisions: Decisions;
  readonly transcript = new Transcript();
  readonly counts = emptyCounts();
  readonly clients: Clients;
  readonly operators: Operators;
  readonly rollouts: Rollouts;
  readonly faults: Faults;
  readonly jobs: Jobs;
  /** Null for a user's machine. @internal */
  readonly workload: Workload | null;
  /** Null unless the workload has stores. @internal */
  readonly stores: WorkloadStores | null;
  /** @internal */
  readonly comparisons = new ComparisonInvariants(this);
  readonly facts = new FactInvariants(this);
  /**
   * Null for a built-in machine, whose results show each difference at once, and if the nodes compare nothing.
   * @internal
   */
  readonly purity: PurityCheck | null;
  /** The leader of the latest term that has had an established leader. */
  newestLeader: { readonly id: NodeId; readonly term: Term } = { id: "", term: 0 };
  /** Each disk sync takes a random time from this range, unless a fault slows the disk down. */
  syncLatencyMs: Range;
  /** When a server starts, its clock speed is picked from this list. 1 is normal speed. */
  clockRates: readonly number[];
  /** True once the simulation begins its final shutdown. From then on, no server is restarted. */
  isEnding = false;
  /**
   * For each server of a second cluster, a function that delivers a message to that server. The `foreign cluster` fault
   * starts the second cluster with ids that this cluster uses too. `observeMessage` calls these functions, so a message
   * for `n2` reaches the `n2` of both clusters.
   */
  readonly foreigners = new Map<NodeId, (from: NodeId, message: PeerMessage) => void>();
  /**
   * The time and a description of the latest message from one member to another. Messages are recorded only after the
   * faults have ended. Heartbeats, their replies, hints and reports of versions don't count.
   */
  lastTraffic = { at: 0, text: "" };
  #servers: readonly SimulatedServer[] = [];
  #serversEver = 0;
  #failure: Error | null = null;
  readonly #betweenTurns: (() => void)[] = [];
  readonly #dice: Dice;
  readonly #founding: Configuration;

  constructor({ seed, nodes, plan, machine, workload, skip = [] }: SimulatedClusterOptions) {
    this.seed = seed;
    this.nodes = nodes;
    this.plan = plan;
    this.machine = machine;
    this.workload = workload ?? null;
    this.syncLatencyMs = plan.syncLatencyMs;
    this.clockRates = plan.clockRates;
    this.#dice = new Dice(seed, "cluster");
    this.decisions = new Decisions(seed, skip);
    this.clock = new VirtualClock({ granularityMs: plan.granularityMs });
    this.network = new MemoryNetwork({ clock: this.clock, seed: this.#dice.seedFor("network") });
    this.network.setFaults(plan.link);
    this.invariants = new Invariants(plan.areLeasesSafe);
    const { log } = this.invariants;
    this.history = new ClientHistory(machine, machine.valueCodec ?? msgpackCodec(), () => log.commitIndex);
    const ids = Array.from({ length: nodes }, (_, i) => `n${i + 1}`);
    this.#founding = configurationOf(Object.fromEntries(ids.map((id) => [id, id])));
    const founders: Readonly<Record<NodeId, NewNode>> = Object.fromEntries(
      ids.map((id) => [id, { address: id, priority: plan.hasPriorities ? this.#dice.whole(0, 2) : 0 }]),
    );
    for (let i = 0; i < nodes; i += 1) this.addServer(founders);
    this.clients = new Clients(this);
    this.operators = new Operators(this);
    this.rollouts = new Rollouts(this);
    this.faults = new Faults(this);
    this.jobs = new Jobs(this);
    this.purity = this.hasBuiltInMachine ? null : PurityCheck.of(plan.node.compare, (error) => this.fail(error));
    this.stores = workload?.storesOf(this) ?? null;
  }

  /**
   * All servers: members, former members, and servers that wait to be added. A server drops out of this list once an
   * operator has shut it down for good and wiped its disk.
   */
  get servers(): readonly SimulatedServer[] {
    return this.#servers;
  }

  /** The newest committed configuration, or the initial configuration while none is committed yet. */
  get configuration(): Configuration {
    const { committed, newest } = this.invariants.log.configurations;
    return committed.length === 0 ? this.#founding : newest.configuration;
  }

  /** The servers in `configuration`. */
  get members(): readonly SimulatedServer[] {
    const ids = membersOf(this.configuration);
    return this.#servers.filter(({ id }) => ids.includes(id));
  }

  /** The longest election timeout that any node may have. */
  get electionTimeoutMs(): number {
    return (this.plan.node.electionTimeoutMaxMs ?? 1000) * Math.max(...this.plan.timeoutFactors);
  }

  /**
   * Adds a server with an empty disk and a new id. Does not start the server.
   * @param founders the members of the first configuration; null for a server that waits to be added to the cluster.
   */
  addServer(founders: Readonly<Record<NodeId, NewNode>> | null = null): SimulatedServer {
    const server = new SimulatedServer(`n${(this.#serversEver += 1)}`, this, founders);
    this.#servers = [...this.#servers, server];
    this.invariants.addServer(server.id, server.disk.image);
    return server;
  }

  /** True if a server has or had this id. */
  hasEverBeen(id: NodeId): boolean {
    return /^n\d+$/.test(id) && Number(id.slice(1)) <= this.#serversEver;
  }

  serverWentDown(server: SimulatedServer): void {
    if (!server.isRetired) return this.faults.restartLater(server);
    this.note(`${server.id} is wiped`);
    this.#servers = this.#servers.filter((each) => each !== server);
    this.guard(() => this.invariants.removeServer(server.id));
  }

  /**
   * Runs the simulation until `isDone()` is true.
   * @throws the simulation's first failure, or an error if the simulation is stuck with nothing scheduled.
   */
  async runUntil(isDone: () => boolean): Promise<void> {
    await settled();
    while (this.#failure === null && !isDone()) {
      if (!this.clock.runNext()) throw new Error("the simulation is stuck: no callback is scheduled");
      // Sometimes run simultaneous callbacks back to back, so that a node gets several inputs in one turn.
      const isMerged = this.clock.nextAt === this.clock.now() && this.#dice.chance(this.plan.mergeRate);
      if (!isMerged || this.#betweenTurns.length > 0) await this.#settle();
    }
    await this.#settle();
    if (this.#failure !== null) throw this.#failure;
  }

  /**
   * Calls `callback` after the current turn, at the same virtual time. Crashes and pauses use this method, so that they
   * never interrupt a turn.
   */
  betweenTurns(callback: () => void): void {
    this.#betweenTurns.push(callback);
  }

  async #settle(): Promise<void> {
    await settled();
    for (let next = this.#betweenTurns.shift(); next !== undefined; next = this.#betweenTurns.shift()) {
      next();
      await settled();
    }
  }

  /** Runs a check. If it throws, the simulation fails. */
  guard(check: () => void): void {
    try {
      check();
    } catch (error) {
      this.fail(error);
    }
  }

  /** Ends the simulation with this error, unless the simulation has already failed. */
  fail(error: unknown): void {
    this.#failure ??= error instanceof Error ? error : new Error(textOf(error));
  }

  /** Writes a line to the transcript. */
  note(text: string): void {
    this.transcript.note(this.clock.now(), text);
  }

  count(family: CountFamily, name: string, times = 1): void {
    count(this.counts, family, name, times);
  }

  /**
   * The maximum payload size of a message. The limit applies only to the built-in state machines, because the commands
   * of a user's machine may have any size.
   */
  get maxPayloadBytes(): number {
    return this.hasBuiltInMachine ? (this.plan.maxPayloadBytes ?? Infinity) : Infinity;
  }

  /** True once the cluster has formed, that is, once any server has the first log entry on its disk. */
  get isFounded(): boolean {
    return this.#servers.some(({ disk }) => disk.image.lastLog.index > 0);
  }

  /** True if the machine is one of rxraft's own tests, and not a user's. */
  get hasBuiltInMachine(): boolean {
    return this.workload !== null;
  }

  /** Call this when a node sends a message. */
  observeMessage(from: NodeId, to: NodeId, message: PeerMessage): void {
    const { type } = message;
    this.count("messages", type);
    this.foreigners.get(to)?.(from, message);
    const bytes = payloadBytesOf(message);
    this.guard(() =>
      must(
        bytes <= this.maxPayloadBytes,
        "every message fits into a frame",
        () => `${from} sends ${to} a ${type} of ${bytes} bytes`,
      ),
    );
    if (!this.faults.isOver || type === "heartbeat" || type === "heartbeatReply" || hintedCommit(message) !== null)
      return;
    if (type === "forwardRequest" && (channelOf(message) === "versions" || channelOf(message) === "clocks")) return;
    if (isMember(this.configuration, from) && isMember(this.configuration, to))
      this.lastTraffic = { at: this.clock.now(), text: `${from} sends ${to} a ${type}` };
  }

  observeTurn(id: NodeId, runId: string, turn: ObservedTurn): void {
    if (this.#failure !== null) return;
    this.transcript.turn(this.clock.now(), runId, turn);
    for (const { type } of turn.inputs) this.count("inputs", type);
    for (const { type, term } of turn.events)
      if (type === "LeadershipEstablished" && term > this.newestLeader.term) this.newestLeader = { id, term };
    this.guard(() => this.invariants.observeTurn(id, turn));
  }
}

function payloadBytesOf(message: PeerMessage): number {
  if (message.type === "append") return message.entries.reduce((bytes, { payload }) => bytes + payload.length, 0);
  if (message.type === "installSnapshot") return message.data.length;
  return message.type === "forwardRequest" ? message.payload.length : 0;
}
