import { type Configuration, isJoint, isVoter } from "../../../lib/core/configuration.js";
import { MembershipChangeError, NotLeaderError, StoppedError } from "../../../lib/index.js";
import { must } from "../../../lib/testing/invariants.js";
import { Server, type ServerParts } from "./server.js";
import type { Situation } from "./situations.js";
import type { World } from "./world.js";

const MIN_VOTERS = 3;
const MAX_MEMBERS = 5;

interface Roles {
  readonly voters: readonly Server[];
  readonly learners: readonly Server[];
}

/** The servers of the cluster, and the operator who adds, removes, promotes and demotes them. */
export class Members {
  /** Also has a server that is about to join, and a removed one until it is switched off. */
  readonly servers: Server[];
  private readonly world: World;
  private wanted: Roles;
  private isChanging = false;
  private added = 0;

  constructor(private readonly parts: ServerParts) {
    this.world = parts.world;
    const ids = this.world.seed % 5 === 0 ? ["a", "b", "c", "d", "e"] : ["a", "b", "c"];
    this.servers = ids.map((id) => new Server(id, addressesOf(ids), parts));
    this.wanted = { voters: [...this.servers], learners: [] };
  }

  /** True if every member knows the wanted roles, and that the voters vote with the disks that they have now. */
  get isWhole(): boolean {
    return !this.isChanging && this.wantedServers.every(({ metrics }) => this.isWanted(metrics?.membership.committed));
  }

  /** Begins a random change, which goes on during the next faults. The cluster must be whole. A new server is not started. */
  beginChange(): void {
    const [situation, server] = this.pickChange();
    const others = (servers: readonly Server[]): Server[] => servers.filter((each) => each !== server);
    const [voters, learners] = [others(this.wanted.voters), others(this.wanted.learners)];
    if (situation === "member added") this.servers.push(server);
    if (situation !== "member removed") (situation === "voter demoted" ? learners : voters).push(server);
    this.wanted = { voters, learners };
    this.isChanging = true;
    this.world.note(
      `the operator wants the voters [${idsOf(voters).join()}] and the learners [${idsOf(learners).join()}]`,
    );
    this.change().then(() => {
      this.isChanging = false;
      this.world.count(situation);
      this.world.note(`${situation}: ${server.id}`);
    }, this.world.fail);
  }

  async switchOffRemoved(): Promise<void> {
    if (this.isChanging) return;
    for (const server of this.servers.filter((each) => !this.wantedServers.includes(each))) {
      this.servers.splice(this.servers.indexOf(server), 1);
      if (server.isRunning) await server.crash("disk");
    }
  }

  get wantedServers(): Server[] {
    return [...this.wanted.voters, ...this.wanted.learners];
  }

  private pickChange(): readonly [Situation, Server] {
    const { dice } = this.world;
    const { voters, learners } = this.wanted;
    if (learners.length > 0) return [dice.chance(0.7) ? "learner promoted" : "member removed", dice.pick(learners)];
    if (voters.length === MIN_VOTERS || (voters.length < MAX_MEMBERS && dice.chance(0.2)))
      return ["member added", new Server(`new${(this.added += 1)}`, null, this.parts)];
    return [dice.chance(0.5) ? "voter demoted" : "member removed", dice.pick(voters)];
  }

  /** Names the whole membership, so it can repeat a change whose outcome is unknown. */
  private async change(): Promise<void> {
    const { world, wanted } = this;
    const change = {
      voters: idsOf(wanted.voters),
      learners: idsOf(wanted.learners),
      nodes: addressesOf(idsOf(this.wantedServers)),
    };
    for (;;) {
      await world.pauseUpTo(500);
      try {
        const { configuration } = await world.dice
          .pick(wanted.voters)
          .call(({ node }) => node.changeMembership(change, { timeoutMs: 1_500 }));
        return must(this.isWanted(configuration), "a change leads to the wanted members", () =>
          JSON.stringify(configuration),
        );
      } catch (error) {
        if (![MembershipChangeError, NotLeaderError, StoppedError].some((kind) => error instanceof kind)) throw error;
        world.count("change of members retried");
        world.note(String(error));
      }
    }
  }

  private isWanted(configuration: Configuration | undefined): boolean {
    const { voters, learners } = this.wanted;
    return (
      configuration !== undefined &&
      !isJoint(configuration) &&
      configuration.voters.length === voters.length &&
      voters.every(({ id, incarnation }) => isVoter(configuration, id, incarnation)) &&
      configuration.learners.toSorted().join() === idsOf(learners).join()
    );
  }
}

function idsOf(servers: readonly Server[]): string[] {
  return servers.map(({ id }) => id).sort();
}

function addressesOf(ids: readonly string[]): Record<string, string> {
  return Object.fromEntries(ids.map((id) => [id, id]));
}
