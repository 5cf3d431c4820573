import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { poll } from "../../lib/cli/cluster.js";
import type { Load, LoadOrder } from "./load.js";
import type { Program } from "./orders.js";
import type { NodeOptions } from "./programs/applications.js";
import type { MemberOrders, MemberTask } from "./programs/member.js";
import { type Stage, urlOf } from "./stage.js";
import type { Contestant } from "./turns.js";

export const IDS = ["a", "b", "c"];
export const START_TIMEOUT_MS = 60_000;

export type Member = Program<MemberOrders>;

/** Durable nodes, each in the process of an application that also has the callers. */
export class Cluster<Orders extends Pick<MemberOrders, "leads"> = MemberOrders> implements Contestant {
  private constructor(
    readonly name: string,
    readonly members: Program<Orders>[],
    private readonly startMember: (at: number) => Promise<Program<Orders>>,
  ) {}

  static async start<Orders extends Pick<MemberOrders, "leads">>(
    name: string,
    size: number,
    startMember: (at: number) => Promise<Program<Orders>>,
  ): Promise<Cluster<Orders>> {
    const members = await Promise.all(Array.from({ length: size }, (_, at) => startMember(at)));
    const cluster = new Cluster(name, members, startMember);
    await cluster.roles();
    return cluster;
  }

  async load(this: Cluster, order: LoadOrder): Promise<Load> {
    const { leader, follower } = await this.roles();
    return await (order.isOnFollower === true ? follower : leader).ask("load", order);
  }

  /** Waits for a leader. */
  async roles(): Promise<Record<"leader" | "follower" | "other", Program<Orders>>> {
    const find = async (): Promise<Program<Orders> | null> =>
      this.members[(await Promise.all(this.members.map(leads))).indexOf(true)] ?? null;
    const leader = await poll(find, AbortSignal.timeout(START_TIMEOUT_MS), `a leader of ${this.name}`);
    const [follower = leader, other = leader] = this.members.filter((member) => member !== leader);
    return { leader, follower, other };
  }

  /** Starts a member again after it has been killed. */
  async restart(killed: Program<Orders>): Promise<Program<Orders>> {
    const at = this.members.indexOf(killed);
    return (this.members[at] = await this.startMember(at));
  }
}

function leads(member: Program<Pick<MemberOrders, "leads">>): Promise<boolean> {
  return member.ask("leads");
}

interface RxraftOptions {
  readonly build?: string;
  /** The members' addresses are these ports. Default: three free ones. */
  readonly ports?: readonly number[];
  /** What differs from the default options, and from the environment, for the member at this place. */
  readonly options?: (at: number) => Partial<NodeOptions>;
  readonly env?: (at: number) => NodeJS.ProcessEnv;
}

export async function startRxraft(
  stage: Stage,
  name: string,
  application: MemberTask["application"],
  { build = stage.setting.build, ports, options, env }: RxraftOptions = {},
): Promise<Cluster> {
  const peers = peersAt(ports ?? (await stage.ports(3)));
  const directory = stage.emptyDirectory();
  const script = fileURLToPath(new URL("./programs/member.js", import.meta.url));
  return await Cluster.start(name, Object.keys(peers).length, (at) => {
    const id = IDS[at] ?? "";
    const task: MemberTask = {
      build: urlOf(build),
      application,
      options: { id, peers, dataDir: join(directory, id), ...options?.(at) },
    };
    return stage.startNode<MemberOrders>(script, [JSON.stringify(task)], env?.(at)).ready();
  });
}

/** Of a member's orders, this peer knows `leads` and `load`. */
export async function startHashicorp(stage: Stage, name: string): Promise<Cluster> {
  const program = stage.tool("hashicorp/raft");
  const peers = Object.entries(peersAt(await stage.ports(3))).map((peer) => peer.join("="));
  return await Cluster.start(name, 3, (at) =>
    stage
      .start<MemberOrders>(program, ["-id", IDS[at] ?? "", "-peers", peers.join(), "-dir", stage.emptyDirectory()])
      .ready(),
  );
}

export function peersAt(ports: readonly number[]): Record<string, string> {
  return Object.fromEntries(ports.map((port, at) => [IDS[at] ?? "", addressOf(port)]));
}

export function addressOf(port = 0): string {
  return `127.0.0.1:${port}`;
}
