import { type Cluster, startHashicorp, startRxraft } from "../cluster.js";
import { startEtcd } from "../etcd.js";
import { type Load, type LoadOrder, together } from "../load.js";
import type { ClientOrders } from "../programs/service-client.js";
import { numbers } from "../report.js";
import type { Stage } from "../stage.js";
import { COMPILED, type Contestant, inTurns, run, warmUp, withCpuTime } from "../turns.js";
import { type Process, residentMiB } from "../usage.js";

export const CALLERS = [3, 63, 1023].map((callers) => ({ callers }));
const PACES = [10, 100, 1000].map((pace) => ({ pace, callers: Math.ceil(pace / 50) }));
/** A turn at ten writes a second must have enough of them. */
const TURN_FACTOR = 2;

/** Three servers that store the values of puts. As a contestant, it spreads its callers over all that take calls. */
interface System extends Contestant {
  readonly servers: readonly Process[];
  readonly onLeader: (order: LoadOrder) => Promise<Load>;
}

/** The parts `spread` and `light`: what a service gets whose calls come from separate requests. */
export async function requests(stage: Stage): Promise<void> {
  const { parts } = stage.setting;
  const own = await startRxraft(stage, "rxraft", "rows");
  const rxraft = async (name: string, other: string) =>
    spreadOver(await startRxraft(stage, name, "rows", { build: other }));
  const peers = [
    ...(await stage.peer("hashicorp/raft", async (name) => onLeaderOf(await startHashicorp(stage, name)))),
    ...(await stage.peer("etcd", () => startEtcdWithClients(stage))),
  ];
  const systems = [spreadOver(own), ...peers, ...(await stage.otherBuilds(rxraft))];
  const memory = (when: string): void =>
    stage.report.figure(
      `memory of one server ${when}: ${systems.map(({ name }) => name).join(" / ")}`,
      systems.map(({ servers }) => residentMiB(servers) / servers.length),
      "MiB",
    );

  if (parts.includes("light")) {
    for (const system of systems) await run(stage, system, { pace: 100, callers: 3 }, 5 * stage.setting.seconds);
    memory("that has only had 100 writes a second");
  }
  for (const system of systems) await warmUp(stage, system, peers.includes(system) ? COMPILED : 1);
  if (parts.includes("spread")) {
    stage.report.rates("separate calls on all members, 3 / 63 / 1,023 callers", await inTurns(stage, systems, CALLERS));
    memory("after that load");
  }
  if (parts.includes("light")) await lightLoads(stage, own, systems);
}

async function lightLoads(stage: Stage, own: Cluster, systems: readonly System[]): Promise<void> {
  const contestants = systems.map(({ name, servers, onLeader }) => withCpuTime(name, servers, onLeader));
  const onFollower = (order: LoadOrder): Promise<Load> => own.load({ ...order, isOnFollower: true });
  contestants.splice(1, 0, withCpuTime("rxraft, on a follower", own.members, onFollower));
  const { rounds, seconds } = stage.setting;
  const results = await inTurns(stage, contestants, PACES, { rounds, seconds: TURN_FACTOR * seconds });
  for (const [at, each] of contestants.entries()) {
    const figures = (["p50Ms", "p99Ms", "cpuPercent"] as const).map((name) => numbers(results.medians(each, name)));
    stage.report.row("light", at === 0 ? "10 / 100 / 1,000 writes a second" : "", each.name, ...figures);
  }
}

export function spreadOver(cluster: Cluster): System {
  const loaders = cluster.members.map((member) => (order: LoadOrder) => member.ask("load", order));
  return { ...onLeaderOf(cluster), load: (order) => share({ ...order, isApart: true }, loaders) };
}

/** For a library whose followers take no calls. */
function onLeaderOf(cluster: Cluster): System {
  const load = (order: LoadOrder): Promise<Load> => cluster.load(order);
  return { name: cluster.name, servers: cluster.members, load, onLeader: load };
}

/** Each server has a process of clients, as each member of rxraft has its callers. */
async function startEtcdWithClients(stage: Stage): Promise<System> {
  const program = stage.tool("etcd's client");
  const etcd = await startEtcd(stage);
  const loaders = await Promise.all(
    etcd.addresses.map(async (to) => {
      const client = await stage.start<ClientOrders>(program, []).ready();
      return (order: LoadOrder) => client.ask("load", { ...order, to });
    }),
  );
  return {
    name: `etcd ${etcd.version}`,
    servers: etcd.programs,
    load: (order) => share(order, loaders),
    async onLeader(order) {
      const at = etcd.addresses.indexOf((await etcd.leader()).address);
      return await share(order, loaders.slice(at, at + 1));
    },
  };
}

/** Gives each loader an equal part of the callers and of the pace, and at least one caller. */
export async function share(order: LoadOrder, loaders: readonly Contestant["load"][]): Promise<Load> {
  const callers = Math.ceil(order.callers / loaders.length);
  const part = { ...order, callers, ...(order.pace !== undefined && { pace: order.pace / loaders.length }) };
  return together(await Promise.all(loaders.map((load) => load(part))));
}
