import { randomUUID } from "node:crypto";
import { fileURLToPath } from "node:url";
import { poll } from "../../../../lib/cli/cluster.js";
import { addressOf, IDS, peersAt, START_TIMEOUT_MS } from "../../cluster.js";
import { type Servers, startEtcd } from "../../etcd.js";
import type { Program } from "../../orders.js";
import type { StoreClientOrders } from "../../programs/store-client.js";
import type { DriverTask } from "../../programs/store-drivers.js";
import type { StoreMemberOrders, StoreMemberTask } from "../../programs/store-member.js";
import { type Stage, urlOf } from "../../stage.js";
import { COMPILED } from "../../turns.js";

export type Client = Program<StoreClientOrders>;

/** Servers, and one kind of client. */
export interface System extends Servers {
  readonly name: string;
  /** The `share` of the usual warm-up that it needs. */
  readonly warmUp: number;
  /** Starts a process for clients. Those of rxraft follow the state only with `hasState`. */
  startClient(hasState: boolean): Promise<Client>;
}

/** Three members with default options, each with `storeHandler` on a server of `node:http`. */
export async function startStore(
  stage: Stage,
  name = "rxraft",
  directory = stage.setting.build,
): Promise<System & { readonly programs: readonly Program<StoreMemberOrders>[] }> {
  const [peers, ports] = [peersAt(await stage.ports(3)), await stage.ports(3)];
  const [build, token] = [urlOf(directory), randomUUID()];
  const programs = await Promise.all(
    IDS.map((id, at) => {
      const node = { id, peers, dataDir: stage.emptyDirectory() };
      const task: StoreMemberTask = { build, node, port: ports[at] ?? 0, token };
      return stage.startNode<StoreMemberOrders>(scriptOf("store-member"), [JSON.stringify(task)]).ready();
    }),
  );
  const find = async () => {
    const indexes = await Promise.all(programs.map((member) => member.ask("leadersIndex")));
    return indexes.flatMap((index, at) => (index === null ? [] : { address: addressOf(ports[at]), index }))[0] ?? null;
  };
  return {
    name,
    warmUp: 1,
    programs,
    addresses: ports.map(addressOf),
    leader: () => poll(find, AbortSignal.timeout(START_TIMEOUT_MS), `a leader of ${name}`),
    startClient: (hasState) => startNodeClient(stage, { type: "rxraft", build, token, hasState }),
  };
}

/** The list is empty without peers. */
export function startEtcdWithGo(stage: Stage): Promise<System[]> {
  return stage.peer("etcd with its Go client", async (name) => {
    const program = stage.tool("etcd's locks and watches");
    const startClient = () => stage.start<StoreClientOrders>(program, []).ready();
    return { ...(await startEtcd(stage)), name, warmUp: COMPILED, startClient };
  });
}

/** The list is empty without peers. */
export function startEtcdWithNode(stage: Stage): Promise<System[]> {
  return stage.peer("etcd with `etcd3`", async (name) => {
    const task = { type: "etcd3", module: stage.tool("etcd3") } as const;
    return { ...(await startEtcd(stage)), name, warmUp: 0.5, startClient: () => startNodeClient(stage, task) };
  });
}

export function startOtherBuilds(stage: Stage): Promise<System[]> {
  return stage.otherBuilds((name, build) => startStore(stage, name, build));
}

/** Spreads clients evenly over the servers. */
export function addressFor({ addresses }: Servers, client: number): string {
  return addresses[client % addresses.length] ?? "";
}

function startNodeClient(stage: Stage, task: DriverTask): Promise<Client> {
  return stage.startNode<StoreClientOrders>(scriptOf("store-client"), [JSON.stringify(task)]).ready();
}

function scriptOf(name: string): string {
  return fileURLToPath(new URL(`../../programs/${name}.js`, import.meta.url));
}
