import { loadOf, median } from "../../load.js";
import type { Stage } from "../../stage.js";
import { type Contestant, inTurns } from "../../turns.js";
import { cpuMs, residentMiB } from "../../usage.js";
import {
  addressFor,
  startEtcdWithGo,
  startEtcdWithNode,
  startOtherBuilds,
  startStore,
  type System,
} from "./systems.js";

const CLIENTS = 1_000;
/** So that clients in Node.js can use two cores, as those in Go do. */
const PROCESSES = 2;
const EVERY_MS = 100;
const FIRST_CHANGES = 100;

interface Audience extends Contestant {
  /** How much the servers' resident memory has grown when the clients connected. */
  readonly kilobytesPerClient: number;
  /** For each turn: the CPU time of a change, on all servers and in all clients. */
  readonly costs: readonly { readonly serversMs: number; readonly clientsMs: number }[];
}

/** A latency lasts from the writer's call until one client shows that value, or a newer one. */
export async function liveState(stage: Stage): Promise<void> {
  const { report, setting } = stage;
  const start = async (systems: readonly System[]): Promise<Audience[]> => {
    const started: Audience[] = [];
    for (const system of systems) started.push(await startAudience(stage, system));
    return started;
  };
  const own = await startAudience(stage, await startStore(stage));
  const [go, node] = [await start(await startEtcdWithGo(stage)), await start(await startEtcdWithNode(stage))];
  const all = [own, ...go, ...node, ...(await start(await startOtherBuilds(stage)))];

  const results = await inTurns(stage, all, [{ callers: CLIENTS }], { ...setting, seconds: 2 * setting.seconds });
  const costOf = ({ costs }: Audience, side: "serversMs" | "clientsMs"): number =>
    median(costs.map((cost) => cost[side]));
  report.compare("10 changes a second, until each of 1,000 clients shows one: median / p99, ms", all, (each) => [
    ...results.medians(each, "p50Ms"),
    ...results.medians(each, "p99Ms"),
  ]);
  report.compare("the same: CPU time of a change on all servers / in all clients, ms", all, (each) => [
    costOf(each, "serversMs"),
    costOf(each, "clientsMs"),
  ]);
  report.compare("the same: the servers' memory for a client, kB", all, (each) => [each.kilobytesPerClient]);
  const ratios = [...go, ...node].flatMap((peer) => results.ratios(own, peer, "p99Ms"));
  report.budget("p99 of a change to 1,000 clients over etcd's, with Go / `etcd3`", ratios, { atMost: [1.5, 1.5] });
  report.budget("the members' CPU time for such a change, ms", [costOf(own, "serversMs")], { atMost: [40] });
  report.budget("the members' memory for a client, kB", [own.kilobytesPerClient], { atMost: [64] });
}

async function startAudience(stage: Stage, system: System): Promise<Audience> {
  stage.progress(`connecting to ${system.name}`);
  const writer = await system.startClient(false);
  const processes = await Promise.all(Array.from({ length: PROCESSES }, () => system.startClient(true)));
  const addresses = Array.from({ length: CLIENTS / PROCESSES }, (_, client) => addressFor(system, client));
  // What a server needs for its first writes is not the cost of its clients.
  let changes = FIRST_CHANGES;
  await writer.ask("change", { to: (await system.leader()).address, after: 0, count: changes, everyMs: 0 });
  const beforeMiB = residentMiB(system.programs);
  await Promise.all(processes.map((each) => each.ask("follow", { addresses })));
  const kilobytesPerClient = ((residentMiB(system.programs) - beforeMiB) * 2 ** 20) / 1000 / CLIENTS;

  const change = async (seconds: number, everyMs: number) => {
    const range = { after: changes, count: Math.ceil((1000 * seconds) / everyMs) };
    changes += range.count;
    const { address: to } = await system.leader();
    const [serversMs, clientsMs] = [cpuMs(system.programs), cpuMs(processes)];
    const sentAt = await writer.ask("change", { ...range, to, everyMs });
    const cost = {
      serversMs: (cpuMs(system.programs) - serversMs) / range.count,
      clientsMs: (cpuMs(processes) - clientsMs) / range.count,
    };
    const arrivals = await Promise.all(processes.map((each) => each.ask("arrivals", range)));
    const latencies = arrivals.flatMap((byChange) =>
      byChange.flatMap((times, change) => times.map((at) => at - (sentAt[change] ?? NaN))),
    );
    return { cost, load: loadOf(1000 / everyMs, latencies) };
  };
  stage.progress(`warming up ${system.name}`);
  await change((system.warmUp * stage.setting.warmUpSeconds) / 2, EVERY_MS / 2);

  const costs: Audience["costs"][number][] = [];
  return {
    name: system.name,
    kilobytesPerClient,
    costs,
    async load({ warmSeconds, seconds }) {
      await change(warmSeconds, EVERY_MS);
      const { cost, load } = await change(seconds, EVERY_MS);
      costs.push(cost);
      return load;
    },
  };
}
