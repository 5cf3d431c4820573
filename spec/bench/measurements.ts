import { type ChildProcess, execFileSync, fork } from "node:child_process";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { HttpClient } from "../../lib/cli/http-client.js";
import {
  findFree,
  type NodePlan,
  planCluster,
  untilReady,
  poll,
  LocalCluster,
  leaderOf,
} from "../../lib/cli/cluster.js";
import type { InProcessTask } from "./in-process.js";
import { closedLoop, countOf, type Figure, type Load, loadFigures, median, PAYLOAD } from "./load.js";
import type { MemberAnswer, MemberOrder, MemberTask } from "./member.js";
import type { StoreOrder } from "./store-member.js";

export interface Setting {
  /** URL of the directory with the library's `index.js`, with a slash at the end. */
  readonly build: string;
  /** How long each load lasts. */
  readonly seconds: number;
  /** An empty directory for the nodes' data. */
  readonly directory: string;
  /** The sizes of the state in the part `state`, MB. */
  readonly stateMegabytes: readonly number[];
}

interface Measurement {
  readonly title: string;
  readonly measure: (setting: Setting) => Promise<readonly Figure[]>;
}

/** Each part of the benchmark, by the name that the command line uses. */
export const MEASUREMENTS = Object.freeze({
  memory: { title: "three nodes in one process, in memory", measure: inProcess("memory") },
  durable: { title: "three processes, TCP, every write synced", measure: durable },
  unisolated: {
    title: "three processes with isolate: false",
    measure: (setting: Setting) => durable(setting, { isolate: false }),
  },
  service: { title: "key-value service over HTTP, every write synced", measure: service },
  subscriber: { title: "cost of events, 64 callers", measure: inProcess("subscriber") },
  step: { title: "longest synchronous step, without garbage collection", measure: inProcess("step") },
  waiting: { title: "cost of a proposal while others wait", measure: inProcess("waiting") },
  state: { title: "large state, three processes, beside a writer", measure: largeState },
  busy: { title: "slowest write on a follower while the leader's application is busy", measure: busyLeader },
}) satisfies Readonly<Record<string, Measurement>>;

export type Part = keyof typeof MEASUREMENTS;

const START_TIMEOUT_MS = 60_000;
const KILLS = 3;
const PROBE_EVERY_MS = 4;
const RETRY_MS = 10;
const KEYS = 1000;

function inProcess(what: InProcessTask["what"]): Measurement["measure"] {
  return async ({ build, seconds }) => {
    const task: InProcessTask = { what, build, seconds };
    return answerOf(fork(new URL("./in-process.js", import.meta.url), [JSON.stringify(task)])) as Promise<
      readonly Figure[]
    >;
  };
}

/** Three processes with a leader. `restart` runs a member again after it was killed. */
interface Processes {
  readonly leader: ChildProcess;
  readonly follower: ChildProcess;
  readonly other: ChildProcess;
  readonly restart: (killed: ChildProcess) => Promise<ChildProcess>;
}

/** Runs `program` in three processes while `measure` runs. */
async function withProcesses(
  program: URL,
  { build, directory }: Setting,
  options: Pick<MemberTask, "isolate">,
  measure: (processes: Processes) => Promise<readonly Figure[]>,
): Promise<readonly Figure[]> {
  const ids = ["a", "b", "c"];
  const ports = await findFree(ids.length);
  const peers = Object.fromEntries(ids.map((id, i) => [id, `127.0.0.1:${ports[i] ?? 0}`]));
  const started = new Map<ChildProcess, string>();
  const start = async (id: string): Promise<ChildProcess> => {
    const task: MemberTask = { build, id, peers, dataDir: join(directory, id), ...options };
    const member = fork(program, [JSON.stringify(task)]);
    started.set(member, id);
    await answerOf(member);
    return member;
  };
  try {
    const members = await Promise.all(ids.map(start));
    const leader = await poll(() => leaderAmong(members), AbortSignal.timeout(START_TIMEOUT_MS), "a leader");
    const [follower = leader, other = leader] = members.filter((member) => member !== leader);
    return await measure({ leader, follower, other, restart: (killed) => start(started.get(killed) ?? "") });
  } finally {
    for (const member of started.keys()) member.kill("SIGKILL");
  }
}

function durable(setting: Setting, options: Pick<MemberTask, "isolate"> = {}): Promise<readonly Figure[]> {
  const { seconds } = setting;
  return withProcesses(new URL("./member.js", import.meta.url), setting, options, async ({ leader, follower }) => {
    const figures: Figure[] = [];
    for (const callers of [1, 64, 1024])
      figures.push(
        ...loadFigures(
          `${countOf(callers, "caller")} in the leader's process`,
          (await ask(leader, { type: "load", callers, seconds })) as Load,
        ),
      );
    figures.push(
      ...loadFigures(
        "64 callers in a follower's process",
        (await ask(follower, { type: "load", callers: 64, seconds })) as Load,
      ),
    );
    return figures;
  });
}

const STORE_MEMBER = new URL("./store-member.js", import.meta.url);

/** For each size: the leader takes a snapshot, then a follower that was down catches up from this snapshot. */
function largeState(setting: Setting): Promise<readonly Figure[]> {
  return withProcesses(STORE_MEMBER, setting, {}, async ({ leader, follower, other, restart }) => {
    const figures: Figure[] = [];
    const term = await order(leader, "term");
    for (const megabytes of setting.stateMegabytes) {
      const add = (name: string, value: number, unit: Figure["unit"]): number =>
        figures.push({ name: `${megabytes} MB: ${name}`, value, unit });
      other.kill("SIGKILL");
      await order(leader, "grow", megabytes);
      await order(follower, "catchUp");
      await order(follower, "startWriting");
      const residentMiB = await order(leader, "residentMiB");
      add("snapshot", await timeOf(order(leader, "snapshot")), "ms");
      other = await restart(other);
      add("a follower catches up", await timeOf(order(other, "catchUp")), "ms");
      add("slowest write", await order(follower, "stopWriting"), "ms");
      add("the leader's memory, after / before", (await order(leader, "residentMiB")) / residentMiB, "×");
    }
    return [...figures, { name: "elections", value: (await order(leader, "term")) - term, unit: "×" }];
  });
}

function busyLeader(setting: Setting): Promise<readonly Figure[]> {
  return withProcesses(STORE_MEMBER, setting, {}, async ({ leader, follower }) => {
    const figures: Figure[] = [];
    const term = await order(leader, "term");
    const seconds = 5 * setting.seconds;
    for (const [name, type, amount] of [
      [`event loop blocked for ${seconds} s`, "block", seconds],
      ["64 calls of scrypt at once", "hash", 64],
    ] as const) {
      await order(follower, "startWriting");
      await order(leader, type, amount);
      figures.push({ name, value: await order(follower, "stopWriting"), unit: "ms" });
    }
    return [...figures, { name: "elections", value: (await order(follower, "term")) - term, unit: "×" }];
  });
}

async function order(member: ChildProcess, type: StoreOrder["type"], amount = 0): Promise<number> {
  member.send({ type, amount } satisfies StoreOrder);
  return Number(await answerOf(member));
}

async function timeOf(work: Promise<unknown>): Promise<number> {
  const startedAt = performance.now();
  await work;
  return performance.now() - startedAt;
}

async function leaderAmong(members: readonly ChildProcess[]): Promise<ChildProcess | null> {
  const leads = await Promise.all(members.map((member) => ask(member, { type: "leads" })));
  return members[leads.indexOf(true)] ?? null;
}

async function service({ build, seconds, directory }: Setting): Promise<readonly Figure[]> {
  const ports = await findFree(6);
  const members = planCluster({
    dataDir: directory,
    clusterId: "rxraft-bench",
    raftPorts: ports.slice(0, 3),
    httpPorts: ports.slice(3),
  });
  const cluster = new LocalCluster(members, fileURLToPath(`${build}cli/main.js`));
  const client = new HttpClient(Infinity, START_TIMEOUT_MS);
  let calls = 0;
  const call = async (method: "GET" | "PUT", { url }: NodePlan): Promise<void> => {
    const key = (calls += 1) % KEYS;
    const send = async (): Promise<number> =>
      (await client.send(method, `${url}/kv/key-${key}`, method === "PUT" ? { body: PAYLOAD } : {})).status;
    let status = await send();
    // On a busy machine the cluster may change its leader. The time without a leader counts.
    for (; status >= 500; status = await send()) await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    if (status >= 300) throw new Error(`${method} was answered with ${status}`);
  };
  try {
    await cluster.start();
    const leader = await settledLeader(client, members);
    const figures: Figure[] = [];
    for (const clients of [1, 64, 256])
      figures.push(
        ...loadFigures(
          `writes, ${countOf(clients, "client")}`,
          await closedLoop(clients, seconds, () => call("PUT", leader)),
        ),
      );
    await Promise.all(Array.from({ length: KEYS }, () => call("PUT", leader))); // so that every read finds its key
    figures.push(
      ...loadFigures("linearizable reads, 64 clients", await closedLoop(64, seconds, () => call("GET", leader))),
    );
    figures.push({ name: "resident memory of the three servers", value: residentMiB(cluster), unit: "MiB" });
    const failovers: number[] = [];
    while (failovers.length < KILLS) failovers.push(await failover(cluster, client));
    figures.push({ name: "from kill -9 of the leader to the next write", value: median(failovers), unit: "ms" });
    return figures;
  } finally {
    client.close();
    await cluster.kill();
  }
}

/**
 * Kills the leader and sends writes to the others until one is acknowledged. Returns how long that took, in
 * milliseconds.
 */
async function failover(cluster: LocalCluster, client: HttpClient): Promise<number> {
  const leader = await settledLeader(client, cluster.members);
  const survivors = cluster.members.filter((member) => member !== leader);
  const killedAt = performance.now();
  cluster.processOf(leader.id).kill();
  const acknowledgedAt = await new Promise<number>((resolve) => {
    const probe = setInterval(() => {
      for (const { url } of survivors) {
        const sent = client.send("PUT", `${url}/kv/failover`, { body: PAYLOAD });
        sent.then(
          ({ status }) => {
            if (status >= 300) return;
            clearInterval(probe);
            resolve(performance.now());
          },
          () => undefined,
        );
      }
    }, PROBE_EVERY_MS);
  });
  await cluster.startMember(leader);
  return acknowledgedAt - killedAt;
}

/** Waits until every member has caught up with the leader, and returns the leader. */
async function settledLeader(client: HttpClient, members: readonly NodePlan[]): Promise<NodePlan> {
  const signal = AbortSignal.timeout(START_TIMEOUT_MS);
  await Promise.all(members.map((member) => untilReady(client, member, signal)));
  return (await poll(() => leaderOf(client, members), signal, "a leader")).member;
}

function residentMiB(cluster: LocalCluster): number {
  const pids = cluster.running.map(({ pid }) => pid).join(",");
  const kibibytes = execFileSync("ps", ["-o", "rss=", "-p", pids], { encoding: "utf8" }).trim().split("\n").map(Number);
  return kibibytes.reduce((sum, each) => sum + each, 0) / 1024;
}

async function ask(member: ChildProcess, order: MemberOrder): Promise<MemberAnswer> {
  member.send(order);
  return (await answerOf(member)) as MemberAnswer;
}

/**
 * Resolves with the next message of a child process. Rejects if the process ends first; its error is then on standard
 * error.
 */
function answerOf(child: ChildProcess): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const fail = (code: number | null): void =>
      reject(new Error(`a process of the benchmark ended before it answered (exit code ${code ?? "none"})`));
    child.once("exit", fail);
    child.once("message", (message) => {
      child.off("exit", fail);
      resolve(message);
    });
  });
}
