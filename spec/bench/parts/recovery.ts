import { startRxraft } from "../cluster.js";
import { timeOf } from "../load.js";
import { TABLE_BYTES } from "../programs/applications.js";
import { numbers } from "../report.js";
import type { Stage } from "../stage.js";
import { noteFailures } from "../turns.js";
import { residentMiB } from "../usage.js";

export async function restart(stage: Stage): Promise<void> {
  const cluster = await startRxraft(stage, "a lone node", "propose", {
    ports: await stage.ports(1),
    options: () => ({ snapshotPolicy: null }),
  });
  const { leader } = await cluster.roles();
  await leader.ask("fill", { count: 1_000_000, callers: 2048 });
  await leader.ask("stop");
  await leader.kill();
  const ms = await timeOf(async () => (await cluster.restart(leader)).ask("catchUp"));
  stage.report.figure(
    "restart of a lone node with a million entries and no snapshot, until it reads",
    [ms / 1000],
    "s",
  );
}

/** For each size: the leader takes a snapshot, then a follower that was down catches up from this snapshot. */
export async function largeState(stage: Stage): Promise<void> {
  const { report, setting } = stage;
  const cluster = await startRxraft(stage, "a large store", "tables");
  const roles = await cluster.roles();
  const { leader, follower } = roles;
  const term = await leader.ask("term");
  const sizes: Record<"snapshotMs" | "catchUpMs" | "slowestMs" | "growth", number>[] = [];
  let { other } = roles;
  let bytes = 0;
  for (const megabytes of setting.stateMegabytes) {
    await other.kill();
    await leader.ask("fill", { count: (1e6 * megabytes - bytes) / TABLE_BYTES, callers: 1, valueBytes: TABLE_BYTES });
    bytes = 1e6 * megabytes;
    await follower.ask("catchUp");
    await follower.ask("startWriting");
    const beforeMiB = residentMiB([leader]);
    const snapshotMs = await timeOf(() => leader.ask("snapshot"));
    const catchUpMs = await timeOf(async () => (other = await cluster.restart(other)).ask("catchUp"));
    const load = await follower.ask("stopWriting");
    noteFailures(report, "a follower", load);
    sizes.push({ snapshotMs, catchUpMs, slowestMs: load.slowestMs ?? NaN, growth: residentMiB([leader]) / beforeMiB });
  }
  const all = (name: keyof (typeof sizes)[number]): number[] => sizes.map((size) => size[name]);
  const elections = (await leader.ask("term")) - term;
  report.figure(`snapshot of ${numbers(setting.stateMegabytes)} MB during writes`, all("snapshotMs"), "ms");
  report.figure("the same: a follower starts and catches up from it", all("catchUpMs"), `ms, elections: ${elections}`);
  report.figure("the same: the slowest write", all("slowestMs"), "ms");
  report.figure("the same: the leader's memory afterwards over before", all("growth"));
}
