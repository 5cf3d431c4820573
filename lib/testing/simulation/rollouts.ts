import type { NodeId } from "../../core/entry.js";
import type { RaftEvent } from "../../core/events.js";
import { must } from "../invariants.js";
import type { SimulatedCluster } from "../simulated-cluster.js";
import { changesMembers } from "./operators.js";
import { Dice } from "./plan.js";
import type { SimulatedServer } from "./server.js";

/**
 * Rolls out new versions of the state machine, one server at a time. At each start, a server is upgraded or rolled back
 * at random. One server goes last: once it is upgraded, nobody goes back, and the next rollout begins. Clients send
 * commands of their server's version throughout, and no server may ever stop applying.
 */
export class Rollouts {
  readonly #dice: Dice;
  /** The version that every server has reached for good. */
  #floor = 0;
  readonly #versions = new Map<NodeId, number>();
  #isActive = true;

  constructor(private readonly cluster: SimulatedCluster) {
    this.#dice = new Dice(cluster.seed, "rollouts");
  }

  /** A rollout needs fixed members. Otherwise its last server might not be a member, and would hold nothing back. */
  get #isPlanned(): boolean {
    const { hasRollouts, operations, faults, schedule } = this.cluster.plan;
    return (
      hasRollouts === true && ![...operations, ...faults, ...schedule.map(({ fault }) => fault)].some(changesMembers)
    );
  }

  /** Restarts servers until `end` is called. Faults restart them, too. */
  begin(): void {
    const { clock, electionTimeoutMs, plan, servers } = this.cluster;
    if (!this.#isPlanned || plan.faults.length === 0) return;
    clock.schedule(this.#dice.between([0, 2 * electionTimeoutMs]), () => {
      if (!this.#isActive) return;
      const older = servers.filter(({ id }) => this.#versions.get(id) === this.#floor);
      if (servers.every(({ isHealthy }) => isHealthy))
        this.#dice.pick(this.#dice.chance(0.7) && older.length > 0 ? older : servers).stop();
      this.begin();
    });
  }

  end(): void {
    this.#isActive = false;
  }

  /** Chooses the version with which a server starts. */
  versionAtStart({ id }: SimulatedServer): number {
    if (!this.#isPlanned) return 0;
    const { cluster } = this;
    const next = this.#floor + 1;
    const others = cluster.servers.filter((server) => server.id !== id);
    const isLast = cluster.servers[next % cluster.servers.length]?.id === id;
    const isUpgraded = isLast ? others.every((other) => this.#versions.get(other.id) === next) : this.#dice.chance(0.8);
    const version = isUpgraded ? next : this.#floor;
    const before = this.#versions.get(id) ?? version;
    if (version !== before)
      cluster.note(`${id} is ${version > before ? "upgraded" : "rolled back"} to version ${version}`);
    if (isLast) this.#floor = version;
    this.#versions.set(id, version);
    return version;
  }

  observeEvent(id: NodeId, event: RaftEvent): void {
    const needed =
      event.type === "VersionsChanged" ? event.agreed.machine : event.type === "ApplyingStopped" ? Infinity : 0;
    must(
      needed <= this.#floor,
      "a version is used only once every member has it",
      () => `${id} publishes ${event.type}, but a member has only version ${this.#floor}`,
    );
  }
}
