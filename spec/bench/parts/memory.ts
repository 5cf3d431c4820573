import { fileURLToPath } from "node:url";
import type { Program } from "../orders.js";
import type { InProcessOrders } from "../programs/in-process.js";
import { type Stage, urlOf } from "../stage.js";
import { COMPILED, type Contestant, inTurns, warmUp } from "../turns.js";

/** Without a disk, the batches that V8 needs pass quickly. */
const WARM_UP_SHARE = 0.25;
const MOST_WAITING = 100_000;

export async function memory(stage: Stage): Promise<void> {
  const { build, rounds, seconds } = stage.setting;
  const rxraft = async (name: string, build: string): Promise<Contestant> =>
    await warmUp(stage, contestantOf(name, await startInProcess(stage, build)), WARM_UP_SHARE);
  const peer = (tool: "openraft" | "etcd/raft" | "hashicorp/raft"): Promise<Contestant[]> =>
    stage.peer(tool, async (name) => {
      const program = await stage.start<InProcessOrders>(stage.tool(tool), []).ready();
      return await warmUp(stage, contestantOf(name, program), COMPILED);
    });

  const own = await rxraft("`propose`", build);
  const openraft = await peer("openraft");
  const others = [
    ...(await peer("etcd/raft")),
    ...(await peer("hashicorp/raft")),
    ...(await stage.otherBuilds(rxraft)),
  ];
  const workloads = [{ callers: 1 }, { callers: 64 }, { callers: 1024 }];
  const results = await inTurns(stage, [own, ...openraft, ...others], workloads, { rounds, seconds: seconds / 2 });
  stage.report.rates("in memory, 1 / 64 / 1,024 callers", results);
}

/** The difference is a few percent, and in a long turn the machine's speed would change by more. */
export async function subscriber(stage: Stage): Promise<void> {
  const { build, rounds, seconds } = stage.setting;
  const plain = contestantOf("no subscriber", await startInProcess(stage, build));
  const observed: Contestant = { name: "a subscriber", load: (order) => plain.load({ ...order, isObserved: true }) };
  for (const each of [plain, observed]) await warmUp(stage, each, WARM_UP_SHARE / 2);
  const turns = { rounds: 4 * rounds, seconds: seconds / 10 };
  const ratios = (await inTurns(stage, [observed, plain], [{ callers: 64 }], turns)).ratios(observed, plain);
  stage.report.budget("a subscriber on each node over none, in memory, 64 callers", ratios, { atLeast: [0.9] });
}

export async function waiting(stage: Stage): Promise<void> {
  const program = await startInProcess(stage, stage.setting.build);
  const costs: number[] = [];
  for (const waiting of [10, 1, 1_000, MOST_WAITING])
    costs.push(await program.ask("waitingCost", { waiting, proposals: Math.max(waiting, 20_000) }));
  const warm = costs.slice(1);
  stage.report.figure("cost of a proposal with 1 / 1,000 / 100,000 pending, in memory", warm, "µs");
}

export async function longestStep(stage: Stage): Promise<void> {
  const steps = await (await startInProcess(stage, stage.setting.build)).ask("longestSteps");
  stage.report.figure(
    "longest step without garbage collection: a snapshot of 100 MB / 1,000 slow actions",
    steps,
    "ms",
  );
}

export function startInProcess(stage: Stage, build: string): Promise<Program<InProcessOrders>> {
  const script = fileURLToPath(new URL("../programs/in-process.js", import.meta.url));
  return stage.startNode<InProcessOrders>(script, [urlOf(build)]).ready();
}

function contestantOf(name: string, program: Program<InProcessOrders>): Contestant {
  return { name, load: (order) => program.ask("load", order) };
}
