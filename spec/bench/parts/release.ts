import { rmSync } from "node:fs";
import { type Cluster, startRxraft } from "../cluster.js";
import { median, timeOf, type Workload } from "../load.js";
import { MIB } from "../programs/growing-file.js";
import type { Stage } from "../stage.js";
import { BASELINE } from "../tools.js";
import { inTurns, run, warmUp, withCpuTime } from "../turns.js";

const NAME = "rxraft 0.1.0";
const STATE_MIB = 150;
const ENTRIES = 500_000;
/** Of catch-ups and replays, which take seconds each. */
const LONG_ROUNDS = 3;

type Pair<T> = readonly [own: T, release: T];
type Application = Parameters<typeof startRxraft>[2];
type StartBoth = (application: Application, options?: Options) => Promise<Pair<Cluster>>;
/** `own` replaces the application in this build. */
type Options = { readonly size?: number; readonly own?: Application } & NonNullable<Parameters<typeof startRxraft>[3]>;

/** The budgets that are ratios over the previous release. */
export async function release(stage: Stage): Promise<void> {
  const [build] = await stage.peer(NAME, () => Promise.resolve(stage.tool(BASELINE)));
  if (build === undefined) return;
  const started: Cluster[] = [];
  const startBoth: StartBoth = async (application, { size = 3, own = application, ...options } = {}) => {
    const start = async (name: string, of: string, program: Application): Promise<Cluster> =>
      await startRxraft(stage, name, program, { ...options, build: of, ports: await stage.ports(size) });
    const both = [await start("rxraft", stage.setting.build, own), await start(NAME, build, application)] as const;
    started.push(...both);
    return both;
  };
  for (const measure of [calls, features, arrays, catchUp, replay]) {
    await measure(stage, startBoth);
    await Promise.all(started.splice(0).flatMap(({ members }) => members.map((member) => member.kill())));
  }
}

async function calls(stage: Stage, startBoth: StartBoth): Promise<void> {
  const both = await startBoth("dispatch");
  for (const cluster of both) {
    await warmUp(stage, cluster);
    await run(stage, cluster, { callers: 8, isOnFollower: true, isApart: true }, stage.setting.warmUpSeconds / 3, 0);
  }
  const apart = [64, 1024].map((callers) => ({ callers, isApart: true }));
  const forwarded = apart.map((workload) => ({ ...workload, isOnFollower: true }));
  const guards = [{ callers: 1 }, { callers: 1024 }];
  await compare(stage, "through a follower, 64 / 1,024 callers in separate tasks", both, forwarded, 1.3);
  await compare(stage, "on the leader, 64 / 1,024 callers in separate tasks", both, apart, 1.1);
  await compare(stage, "one caller / 1,024 callers in one task", both, guards, 0.9);

  const [own, earlier] = both.map((each) => withCpuTime(each.name, each.members, (order) => each.load(order)));
  if (own === undefined || earlier === undefined) return;
  const turns = { rounds: stage.setting.rounds, seconds: 3 * stage.setting.seconds };
  const light = await inTurns(stage, [own, earlier], [{ pace: 100, callers: 2 }], turns);
  const ratios = light.ratios(own, earlier, "cpuPercent");
  stage.report.budget("over 0.1.0: CPU time at 100 writes a second", ratios, { atMost: [0.8] });
}

/** Both clusters are new, because one that has run for longer is faster. */
async function features(stage: Stage, startBoth: StartBoth): Promise<void> {
  const both = await startBoth("dispatch", { own: "stamped" });
  for (const cluster of both) await warmUp(stage, cluster);
  const workloads = [1, 64, 1024].map((callers) => ({ callers }));
  await compare(stage, "with checks, events and a context, 1 / 64 / 1,024 callers", both, workloads, 0.9);
}

async function arrays(stage: Stage, startBoth: StartBoth): Promise<void> {
  const both = await startBoth("list", { size: 1 });
  const workloads = ["filter", "prepend", "slice"].map((operation) => ({ callers: 8, operation }));
  await inTurns(stage, both, workloads, { rounds: 1, seconds: stage.setting.seconds });
  await compare(stage, "filter / prepend / slice on 10,000 elements", both, workloads, 1.8);
}

/** A follower that has lost its directory receives a state on disk, while one caller writes. */
async function catchUp(stage: Stage, startBoth: StartBoth): Promise<void> {
  const both = await startBoth("file", { options: () => ({ snapshotPolicy: { keepEntries: 0 } }) });
  for (const cluster of both)
    await (await cluster.roles()).leader.ask("fill", { count: STATE_MIB / 10, callers: 1, valueBytes: 10 * MIB });
  await compareTimes(stage, "rate of a follower's catch-up", both, async (cluster) => {
    const { leader, follower } = await cluster.roles();
    const directory = await follower.ask("directory");
    await follower.kill();
    rmSync(directory, { recursive: true });
    await leader.ask("fill", { count: 2, callers: 1 });
    await leader.ask("snapshot");
    await leader.ask("startWriting");
    const ms = await timeOf(async () => (await cluster.restart(follower)).ask("catchUp"));
    await leader.ask("stopWriting");
    return ms;
  });
}

async function replay(stage: Stage, startBoth: StartBoth): Promise<void> {
  const both = await startBoth("propose", { size: 1, options: () => ({ snapshotPolicy: null }) });
  for (const cluster of both) await (await cluster.roles()).leader.ask("fill", { count: ENTRIES, callers: 2048 });
  await compareTimes(stage, "rate of a replay", both, async (cluster) => {
    const { leader } = await cluster.roles();
    await leader.ask("stop");
    await leader.kill();
    return await timeOf(async () => (await cluster.restart(leader)).ask("catchUp"));
  });
}

async function compare(
  stage: Stage,
  what: string,
  both: Pair<Cluster>,
  workloads: readonly Workload[],
  least: number,
): Promise<void> {
  const results = await inTurns(stage, both, workloads);
  stage.report.rates(what, results);
  stage.report.budget(`over 0.1.0: ${what}`, results.ratios(...both), { atLeast: workloads.map(() => least) });
}

async function compareTimes(
  stage: Stage,
  what: string,
  [own, earlier]: Pair<Cluster>,
  msOf: (cluster: Cluster) => Promise<number>,
): Promise<void> {
  stage.progress(what);
  const ratios: number[] = [];
  while (ratios.length < LONG_ROUNDS) ratios.push((await msOf(earlier)) / (await msOf(own)));
  stage.report.budget(`over 0.1.0: ${what}`, [median(ratios)], { atLeast: [1.2] });
}
