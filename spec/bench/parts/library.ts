import { randomBytes } from "node:crypto";
import { type Cluster, startHashicorp, startRxraft } from "../cluster.js";
import { KEYS, timeOf } from "../load.js";
import type { NodeOptions } from "../programs/applications.js";
import type { Stage } from "../stage.js";
import { COMPILED, inTurns, run, warmUp } from "../turns.js";
import { residentMiB } from "../usage.js";

const CALLERS = [{ callers: 1 }, { callers: 64 }, { callers: 1024 }];
const MILLION = 1_000_000;

/** The parts `dispatch`, `propose`, `secret` and `unisolated`. They share their turns, so each cluster starts once. */
export async function library(stage: Stage): Promise<void> {
  const { report, setting } = stage;
  const wants = (...parts: string[]): boolean => parts.some((part) => setting.parts.includes(part));
  const clusters: Cluster[] = [];
  const enter = async (started: Promise<Cluster> | Cluster, share?: number): Promise<Cluster> => {
    const cluster = await warmUp(stage, await started, share);
    clusters.push(cluster);
    return cluster;
  };
  const variant = (name: string, options: Partial<NodeOptions>): Promise<Cluster[]> =>
    stage.optional(name, () =>
      enter(startRxraft(stage, `\`dispatch\` with ${name}`, "dispatch", { options: () => options })),
    );

  const dispatch = wants("dispatch", "secret", "unisolated")
    ? await startRxraft(stage, "`dispatch`", "dispatch")
    : null;
  const cold = dispatch && (await run(stage, dispatch, { callers: 64 }, 2 * setting.seconds, 0));
  if (dispatch) await enter(dispatch);
  const propose = wants("propose") ? await enter(startRxraft(stage, "`propose`", "propose")) : null;
  const [secret] = wants("secret") ? await variant("`secret`", { secret: randomBytes(24).toString("hex") }) : [];
  if (wants("unisolated")) await variant("`isolate: false`", { isolate: false });
  const [peer] = wants("dispatch", "propose")
    ? await stage.peer("hashicorp/raft with raft-wal", (name) => enter(startHashicorp(stage, name), COMPILED))
    : [];
  const otherBuilds = (call: "dispatch" | "propose"): Promise<Cluster[]> =>
    stage.otherBuilds((name, build) => enter(startRxraft(stage, `\`${call}\` of ${name}`, call, { build })));
  if (wants("dispatch")) await otherBuilds("dispatch");
  const others = propose ? await otherBuilds("propose") : [];

  const results = await inTurns(stage, clusters, CALLERS);
  report.rates("three processes, 1 / 64 / 1,024 callers", results);
  if (dispatch && cold) {
    const share = cold.perSecond / (results.medians(dispatch)[1] ?? NaN);
    report.figure(`\`dispatch\` in a cluster's first ${2 * setting.seconds} s over its warm rate, 64 callers`, [share]);
  }
  if (propose) report.figure("memory of three nodes after that load", [residentMiB(propose.members)], "MiB");
  for (const { name, members } of others) report.figure(`the same for ${name}`, [residentMiB(members)], "MiB");
  if (secret)
    report.figure(
      "rate with `secret` over without, 1 / 64 / 1,024 callers",
      results.ratios(secret, dispatch ?? undefined),
    );
  if (peer)
    report.figure("for comparison: memory of three loaded nodes of hashicorp/raft", [residentMiB(peer.members)], "MiB");
}

export async function largeCommands(stage: Stage): Promise<void> {
  const workload = { callers: 16, valueBytes: 64 * 1024, keys: 100 };
  const start = async (name: string, build: string): Promise<Cluster> => {
    const cluster = await startRxraft(stage, name, "propose", { build });
    await run(stage, cluster, workload, stage.setting.warmUpSeconds / 4, 0);
    return cluster;
  };
  const own = await start("`propose`", stage.setting.build);
  const results = await inTurns(stage, [own, ...(await stage.otherBuilds(start))], [workload]);
  stage.report.rates("64 KiB commands, 16 callers", results);
}

/** Snapshots of a large state are rare and long, so turns would miss them. This part writes each key once instead. */
export async function manyKeys(stage: Stage): Promise<void> {
  const { leader } = await (await warmUp(stage, await startRxraft(stage, "`propose`", "propose"))).roles();
  const rate = async (count: number, keys: number): Promise<number> =>
    (1000 * count) / (await timeOf(() => leader.ask("fill", { count, keys, callers: 1024 })));
  const few = await rate(MILLION / 2, KEYS);
  await rate(MILLION, MILLION); // creates the keys
  const many = await rate(MILLION, MILLION);
  stage.report.budget("`propose` with a million keys over 10,000, 1,024 callers", [many / few], { atLeast: [0.9] });
  stage.report.figure("`propose` with 10,000 / a million keys, 1,024 callers", [few, many], "per second");
}
