import { execFile } from "node:child_process";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { bundle } from "../sqlite/bundle.js";
import { addressOf, Cluster, IDS, peersAt } from "./cluster.js";
import type { Program } from "./orders.js";
import type { RecoveringOrders, RecoveringSettings } from "./programs/recovering-member.js";
import type { Stage } from "./stage.js";

/** Three members with a large state, which lose their processes and their disks. */
export class RecoveringCluster<Orders extends RecoveringOrders> {
  private constructor(
    readonly cluster: Cluster<Orders>,
    private readonly stage: Stage,
    private readonly peers: Readonly<Record<string, string>>,
    private readonly root: string,
    private readonly httpPorts: readonly number[],
  ) {}

  /** @param extra further settings of the program. */
  static async start<Orders extends RecoveringOrders>(
    stage: Stage,
    program: string,
    extra: object = {},
  ): Promise<RecoveringCluster<Orders>> {
    const script = await bundle(program, stage.setting.build, stage.emptyDirectory());
    const [peers, httpPorts, root] = [peersAt(await stage.ports(3)), await stage.ports(3), stage.emptyDirectory()];
    const cluster = await Cluster.start<Orders>(program, IDS.length, (at) => {
      const node = { id: IDS[at] ?? "", peers, dataDir: join(root, String(at)) };
      const settings: RecoveringSettings = { ...extra, node, httpPort: httpPorts[at] ?? 0 };
      return stage.start<Orders>(process.execPath, ["--expose-gc", script, JSON.stringify(settings)]).ready();
    });
    return new RecoveringCluster(cluster, stage, peers, root, httpPorts);
  }

  /** Runs a command of the command line on the members. */
  operate(...args: string[]): Promise<unknown> {
    return this.rxraft(...args, ...this.httpPorts.flatMap((port) => ["--endpoint", `http://${addressOf(port)}`]));
  }

  /**
   * Kills the leader, replaces a follower's disk, and restores the whole cluster from a backup.
   * @param check gets the new processes after each step.
   * @returns the seconds until they were back.
   */
  async recover(check: (restarted: readonly Program<Orders>[]) => Promise<void>): Promise<number[]> {
    const { cluster } = this;
    const seconds: number[] = [];
    const restart = async (...killed: Program<Orders>[]): Promise<void> => {
      const startedAt = performance.now();
      const members = await Promise.all(killed.map((member) => cluster.restart(member)));
      for (const member of members) await (member as Program<RecoveringOrders>).ask("whenBack");
      seconds.push((performance.now() - startedAt) / 1_000);
      await check(members);
    };

    const { leader } = await cluster.roles();
    await leader.kill();
    await restart(leader);
    const { follower } = await cluster.roles();
    await this.wipe(follower);
    await restart(follower);
    const backup = join(this.stage.emptyDirectory(), "state.backup");
    await this.operate("backup", backup);
    await Promise.all(cluster.members.map((member) => this.wipe(member)));
    const peers = Object.entries(this.peers).map((peer) => peer.join("="));
    await this.rxraft("restore", backup, "--id", "a", "--peers", peers.join(), "--data", join(this.root, "0"), "--yes");
    await restart(...cluster.members);
    return seconds;
  }

  private async wipe(member: Program<Orders>): Promise<void> {
    await member.kill();
    rmSync(join(this.root, String(this.cluster.members.indexOf(member))), { recursive: true });
  }

  private rxraft(...args: string[]): Promise<unknown> {
    return promisify(execFile)(process.execPath, [join(this.stage.setting.build, "cli/main.js"), ...args]);
  }
}

/** The longest pause of these members' event loops during `work`, in ms. */
export async function longestPause(
  members: readonly Program<RecoveringOrders>[],
  work: () => Promise<unknown>,
): Promise<number> {
  const pauses = (): Promise<number[]> => Promise.all(members.map((member) => member.ask("longestPauseMs")));
  await pauses();
  await work();
  return Math.max(...(await pauses()));
}
