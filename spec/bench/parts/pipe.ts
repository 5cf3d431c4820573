import type { WorkloadMemberTask } from "../programs/workload-member.js";
import type { Work } from "../programs/workloads.js";
import type { Stage } from "../stage.js";
import { inTurns, run, warmUp } from "../turns.js";
import { startWorkloadCluster, type WorkloadCluster } from "../workload-cluster.js";

const WRITES = { callers: 64 };
const KINDS = { limiter: "a reducer", orders: "SQLite" } as const;

type Start = (name: string, task?: Pick<WorkloadMemberTask, "pipe">) => Promise<WorkloadCluster>;

/** What a pipe costs the writes of 64 callers on a follower, with a consumer that costs nothing. */
export async function pipe(stage: Stage): Promise<void> {
  for (const work of Object.keys(KINDS) as Work[])
    for (const measure of [keepingUp, behind]) {
      const started: WorkloadCluster[] = [];
      const start: Start = async (name, task) => {
        const cluster = await startWorkloadCluster(stage, name, { build: stage.setting.build, work, ...task });
        started.push(cluster);
        return await warmUp(stage, cluster, 1, WRITES.callers);
      };
      await measure(stage, start, KINDS[work]);
      await Promise.all(started.flatMap(({ members }) => members.map((member) => member.kill())));
    }
}

async function keepingUp(stage: Stage, start: Start, kind: string): Promise<void> {
  const { report } = stage;
  const plain = await start("without a pipe");
  const piped = await start("with a pipe", { pipe: { isStuck: false } });
  const results = await inTurns(stage, [plain, piped], [WRITES]);
  report.rates(`${kind}, 64 callers`, results);
  report.budget(`${kind}: rate with a pipe ÷ without`, results.ratios(piped, plain), { atLeast: [0.8] });
  report.budget(`${kind}: the pipe keeps up, oldest age of its backlog, ms`, [(await backlogOf(piped)).oldestMs], {
    atMost: [1_000],
  });
}

/** Both clusters get the same load while the larger journal fills, so that their states stay alike. */
async function behind(stage: Stage, start: Start, kind: string): Promise<void> {
  const small = await start("with a backlog of 1 MiB", { pipe: { isStuck: true, maxBacklogBytes: 1 << 20 } });
  const large = await start("with a backlog of 64 MiB", { pipe: { isStuck: true } });
  stage.progress("filling the backlog");
  while ((await backlogOf(large)).missed === 0)
    for (const each of [large, small]) await run(stage, each, { callers: 512 }, 3, 0);
  const results = await inTurns(stage, [small, large], [WRITES]);
  stage.report.rates(`${kind} with a dead receiver, 64 callers`, results);
  stage.report.budget(`${kind}: rate with a backlog of 64 MiB ÷ 1 MiB`, results.ratios(large, small), {
    atLeast: [0.95],
  });
}

async function backlogOf({ members }: WorkloadCluster): Promise<{ oldestMs: number; missed: number }> {
  const all = await Promise.all(members.map((member) => member.ask("backlog")));
  return {
    oldestMs: Math.max(...all.map(({ oldestMs }) => oldestMs)),
    missed: Math.max(...all.map(({ missed }) => missed)),
  };
}
