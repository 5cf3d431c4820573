import { defined } from "../../support/defined.js";
import type { Members } from "./members.js";
import { RELEASES } from "./releases.js";
import type { Server } from "./server.js";
import type { World } from "./world.js";

export const FAULTS_MS = 20_000;
const FAULTS = ["kill", "power cut", "wiped disk", "partition", "muted member", "lossy network"] as const;
const LOSSES = { kill: "memory", "power cut": "power", "wiped disk": "disk" } as const;

/** Breaks and repairs the cluster, while its releases and its members change. */
export class Faults {
  private readonly releases = new Map<Server, number>();

  constructor(
    private readonly world: World,
    private readonly members: Members,
  ) {}

  async cause(): Promise<void> {
    const { world, members } = this;
    const { clock, dice } = world;
    while (clock.now() < FAULTS_MS) {
      await world.pauseUpTo(2_000);
      if (members.isWhole && dice.chance(0.5)) {
        members.beginChange();
        await this.startStopped();
      }
      for (let left = dice.whole(1, 3); left > 0; left -= 1) {
        const leader = members.servers.find(({ metrics }) => metrics?.leadership?.established);
        await this.hit(leader !== undefined && dice.chance(0.25) ? leader : dice.pick(members.servers));
        await world.pauseUpTo(1_000);
      }
      await this.repair();
    }
    // Every run ends with all migrations.
    const first = defined(members.wantedServers[0]);
    await world.pauseUpTo(1);
    await first.crash("memory");
    await this.start(first, RELEASES.length - 1);
  }

  async repair(): Promise<void> {
    const { network } = this.world;
    this.world.note("the network is healthy");
    network.heal();
    network.intercept(null);
    network.setFaults({ delayMs: [1, 5] });
    await this.members.switchOffRemoved();
    await this.startStopped();
  }

  private async hit(server: Server): Promise<void> {
    const { world } = this;
    const { network } = world;
    const fault = world.dice.pick(FAULTS);
    // Raft promises nothing once a majority has lost its data.
    if (!server.isRunning || (fault === "wiped disk" && !this.members.isWhole)) return;
    world.count(fault);
    world.note(fault === "lossy network" ? fault : `${fault}: ${server.id}`);
    if (fault === "partition") network.isolate(server.id);
    // A muted leader goes on appending entries, and building on them, that its successor will overwrite.
    else if (fault === "muted member") network.intercept((from) => (from === server.id ? "drop" : "deliver"));
    else if (fault === "lossy network") network.setFaults({ lossRate: 0.15, duplicateRate: 0.1, delayMs: [1, 40] });
    else await server.crash(LOSSES[fault]);
  }

  /** The releases appear one after the other. A server starts with any that exists, also with an older one. */
  private async startStopped(): Promise<void> {
    const { dice, clock } = this.world;
    const newest = Math.min(RELEASES.length - 1, Math.ceil((3 * clock.now()) / FAULTS_MS));
    for (const server of this.members.servers) if (!server.isRunning) await this.start(server, dice.whole(0, newest));
  }

  private start(server: Server, release: number): Promise<void> {
    if (release < (this.releases.get(server) ?? 0)) this.world.count("older release started");
    this.releases.set(server, release);
    this.world.note(`${server.id} starts with release ${release + 1}`);
    return server.start(defined(RELEASES[release]));
  }
}
