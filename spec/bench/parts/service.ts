import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { leaderOf, type NodePlan, planCluster, poll, untilReady } from "../../../lib/cli/cluster.js";
import { HttpClient } from "../../../lib/cli/http-client.js";
import { addressOf, START_TIMEOUT_MS } from "../cluster.js";
import { startEtcd } from "../etcd.js";
import { medianOf, PAYLOAD_BYTES, timeOf } from "../load.js";
import type { Program } from "../orders.js";
import type { ClientOrders } from "../programs/service-client.js";
import type { Stage } from "../stage.js";
import { COMPILED, type Contestant, inTurns, warmUp } from "../turns.js";
import { residentMiB } from "../usage.js";

const MOST_CLIENTS = 256;
const KILLS = 3;
const PROBE_EVERY_MS = 4;

/** Three servers, and one process with all their clients. */
interface Service extends Contestant {
  readonly servers: readonly Pick<Program, "pid">[];
}

export async function service(stage: Stage): Promise<void> {
  const { report, setting } = stage;
  const http = new HttpClient(Infinity, START_TIMEOUT_MS);
  try {
    const serve = async (name: string, build: string) =>
      await warmUp(stage, await startServe(stage, http, name, build), 1, MOST_CLIENTS);
    const own = await serve("`rxraft serve`", setting.build);
    const etcd = await stage.peer("etcd", async () =>
      warmUp(stage, await startEtcdService(stage), COMPILED, MOST_CLIENTS),
    );
    const all = [own, ...etcd, ...(await stage.otherBuilds(serve))];

    const writes = await inTurns(stage, all, [{ callers: 1 }, { callers: 64 }, { callers: MOST_CLIENTS }]);
    report.rates("puts of 1 / 64 / 256 clients", writes);
    report.rates("linearizable gets of 64 clients", await inTurns(stage, all, [{ callers: 64, isRead: true }]));
    const memory = all.map(({ servers }) => residentMiB(servers));
    report.figure(`memory of three loaded servers: ${all.map(({ name }) => name).join(" / ")}`, memory, "MiB");
    report.figure("from `kill -9` of the leading server to the next put", [await medianOf(KILLS, own.failover)], "ms");
  } finally {
    http.close();
  }
}

async function startServe(
  stage: Stage,
  http: HttpClient,
  name: string,
  build: string,
): Promise<Service & { readonly failover: () => Promise<number> }> {
  const [raftPorts, httpPorts] = [await stage.ports(3), await stage.ports(3)];
  const plans = planCluster({ dataDir: stage.emptyDirectory(), clusterId: "rxraft-bench", raftPorts, httpPorts });
  const command = join(build, "cli/main.js");
  const start = ({ args }: NodePlan): Program => stage.startNode(command, args);
  const servers = plans.map(start);
  const script = fileURLToPath(new URL("../programs/service-client.js", import.meta.url));
  const client = await stage.startNode<ClientOrders>(script, []).ready();
  const settledLeader = async (): Promise<NodePlan> => {
    const signal = AbortSignal.timeout(START_TIMEOUT_MS);
    await Promise.all(plans.map((plan) => untilReady(http, plan, signal)));
    return (await poll(() => leaderOf(http, plans), signal, "a leader")).member;
  };
  return {
    name,
    servers,
    load: async (order) => client.ask("load", { ...order, to: addressOf((await settledLeader()).httpPort) }),
    async failover() {
      const leader = await settledLeader();
      const at = plans.indexOf(leader);
      const ms = await timeOf(() => Promise.all([servers[at]?.kill(), untilPut(http, plans.toSpliced(at, 1))]));
      servers[at] = start(leader);
      return ms;
    },
  };
}

/** Sends puts to these servers, without waiting for the earlier ones, until one is acknowledged. */
function untilPut(http: HttpClient, plans: readonly NodePlan[]): Promise<void> {
  const body = new Uint8Array(PAYLOAD_BYTES);
  let probes: NodeJS.Timeout | undefined;
  return new Promise<void>((resolve, reject) => {
    const deadline = performance.now() + START_TIMEOUT_MS;
    probes = setInterval(() => {
      if (performance.now() > deadline) reject(new Error("no server took a put after the leader was killed"));
      for (const { url } of plans)
        http.send("PUT", `${url}/kv/failover`, { body }).then(
          ({ status }) => status < 300 && resolve(),
          () => undefined, // the next probe follows
        );
    }, PROBE_EVERY_MS);
  }).finally(() => clearInterval(probes));
}

async function startEtcdService(stage: Stage): Promise<Service> {
  const clientProgram = stage.tool("etcd's client");
  const etcd = await startEtcd(stage);
  const client = await stage.start<ClientOrders>(clientProgram, []).ready();
  return {
    name: `etcd ${etcd.version} by gRPC`,
    servers: etcd.programs,
    load: async (order) => client.ask("load", { ...order, to: (await etcd.leader()).address }),
  };
}
