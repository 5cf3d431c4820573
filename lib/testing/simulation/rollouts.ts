import type { NodeId } from "../../core/entry.js";
import type { RaftEvent } from "../../core/events.js";
import { must } from "../invariants.js";
import type { SimulatedCluster } from "../simulated-cluster.js";
import { changesMembers } from "./operators.js";
import { Dice } from "./plan.js";
import type { SimulatedServer } from "./server.js";

const CALL_OFF_MS = 30_000;

/**
 * Rolls out new versions of the state machine, one server at a time. At each start, a server is upgraded or rolled back
 * at random. One server goes last: once it is upgraded, nobody goes back, and the next rollout begins. Clients send
 * commands of their server's version throughout, and no server may ever stop applying. With stores, each
 * version has a migration.
 */
export class Rollouts {
  readonly #dice: Dice;
  #completed = 0;
  readonly #versions = new Map<NodeId, number>();
  #isCalledOff = false;

  constructor(private readonly cluster: SimulatedCluster) {
    this.#dice = new Dice(cluster.seed, "rollouts");
  }

  /** The version that every server has reached for good. */
  get floor(): number {
    return this.#isPlanned ? (this.cluster.stores?.programs.firstVersion ?? 0) + this.#completed : 0;
  }

  /** A rollout needs fixed members. Otherwise its last server might not be a member, and would hold nothing back. */
  get #isPlanned(): boolean {
    const { hasRollouts, operations, faults, schedule } = this.cluster.plan;
    return (
      hasRollouts === true && ![...operations, ...faults, ...schedule.map(({ fault }) => fault)].some(changesMembers)
    );
  }

  /** Restarts servers until the faults end. Faults restart them, too. */
  begin(): void {
    const { faults, electionTimeoutMs, plan, servers } = this.cluster;
    if (!this.#isPlanned || plan.faults.length === 0) return;
    faults.later(this.#dice.between([0, 2 * electionTimeoutMs]), () => {
      const older = servers.filter(({ id }) => this.#versions.get(id) === this.floor);
      if (servers.every(({ isHealthy }) => isHealthy))
        this.#dice.pick(this.#dice.chance(0.7) && older.length > 0 ? older : servers).stop();
      this.begin();
    });
  }

  /** Only stores are compared across versions. So the other runs end by taking the last rollout back. */
  async callOff(): Promise<void> {
    const { cluster } = this;
    if (cluster.stores !== null) return;
    this.#isCalledOff = true;
    const deadline = cluster.clock.now() + CALL_OFF_MS;
    const upgraded = (): SimulatedServer[] =>
      cluster.servers.filter(({ id }) => (this.#versions.get(id) ?? 0) > this.floor);
    await cluster.runUntil(() => {
      for (const { callable } of upgraded()) callable?.server.stop();
      return upgraded().length === 0 || cluster.clock.now() > deadline;
    });
    if (upgraded().length > 0) throw new Error(`liveness: without faults ${upgraded()[0]?.id} does not restart`);
  }

  /** Chooses the version with which a server starts. */
  versionAtStart(server: SimulatedServer): number {
    if (!this.#isPlanned) return 0;
    const { cluster, floor } = this;
    const { id } = server;
    const next = floor + 1;
    const others = cluster.servers.filter((other) => other !== server);
    const mayUpgrade = !this.#isCalledOff && cluster.stores?.programs.mayUpgrade !== false;
    const isLast = cluster.servers[next % cluster.servers.length]?.id === id;
    const isUpgraded = isLast ? others.every((other) => this.#versions.get(other.id) === next) : this.#dice.chance(0.8);
    const version = isUpgraded && mayUpgrade ? next : floor;
    const before = this.#versions.get(id) ?? version;
    if (version !== before)
      cluster.note(`${id} is ${version > before ? "upgraded" : "rolled back"} to version ${version}`);
    if (isLast) this.#completed += version - floor;
    this.#versions.set(id, version);
    return version;
  }

  observeEvent(id: NodeId, event: RaftEvent): void {
    must(
      versionNeededFor(event) <= this.floor,
      "a version is used only once every member has it",
      () => `${id} publishes ${event.type}, but a member has only version ${this.floor}`,
    );
  }
}

function versionNeededFor(event: RaftEvent): number {
  if (event.type === "VersionsChanged") return event.agreed.machine;
  if (event.type === "StateMigrated") return event.version;
  return event.type === "ApplyingStopped" ? Infinity : 0;
}
