import { bundle } from "../../sqlite/bundle.js";
import { addressOf, Cluster, IDS, peersAt } from "../cluster.js";
import { median } from "../load.js";
import type { Program } from "../orders.js";
import type { Call, Outcome } from "../programs/overload-calls.js";
import type { OverloadClientOrders } from "../programs/overload-client.js";
import type { Kind, OverloadOrders, OverloadSettings } from "../programs/overload-member.js";
import type { Stage } from "../stage.js";

export interface Scenario {
  readonly kind: Kind;
  readonly through: "members" | "clients";
}

const SCENARIOS: readonly Scenario[] = [
  { kind: "a plain node", through: "members" },
  { kind: "a reducer", through: "members" },
  { kind: "a reducer", through: "clients" },
  { kind: "SQLite", through: "members" },
  { kind: "SQLite", through: "clients" },
];
const FACTORS = [1.5, 3];
const COST_MS = 20;
/** So many callers in a loop measure the capacity. Each waits for about a second. */
const CALLERS = 45;
const SPIKE = { perSecond: 75, seconds: 2 };
/** The overload ends at `end`, and half the capacity follows for `rest`. The budgets count from `judgedFrom` to `end`. */
const SECONDS = { judgedFrom: 30, end: 60, rest: 15 };

type Writer = Program<OverloadClientOrders>;

/** The clusters mostly sleep, so both factors run side by side. The part fails if a refused write has run. */
export async function overload(stage: Stage): Promise<void> {
  for (const scenario of SCENARIOS) {
    const runs = await Promise.all(FACTORS.map((factor) => run(stage, scenario, factor)));
    report(stage, scenario, runs);
  }
}

export async function run(stage: Stage, { kind, through }: Scenario, factor: number, costMs = COST_MS) {
  const { members, client } = await start(stage, { kind, through }, costMs);
  const writers = client === null ? (members as readonly Writer[]) : [client];
  const capacity = await capacityOf(writers, stage.setting.warmUpSeconds);
  const times = Array.from({ length: SECONDS.end / 2 }, (_, at) => Date.now() + 3_000 + 2_000 * at);
  await members[0]?.ask("remind", { times });
  for (const member of members) await member.ask("watch");
  const phases = [
    { perSecond: (factor * capacity) / writers.length, seconds: SECONDS.end },
    { perSecond: capacity / 2 / writers.length, seconds: SECONDS.rest },
  ];
  const startTime = Date.now();
  const calls = (await Promise.all(writers.map((each) => each.ask("offer", { phases })))).flat();
  const seen = await Promise.all(members.map((member) => member.ask("seen")));
  for (const program of [...members, client]) await program?.kill();

  const runs = new Set(seen.flatMap((each) => each.runs));
  if (withOutcome("refused", calls).some(([, , , id]) => runs.has(id))) throw new Error("a refused write has run");
  const [from, to] = [startTime + 1_000 * SECONDS.judgedFrom, startTime + 1_000 * SECONDS.end];
  const isJudged = (time: number): boolean => time >= from && time < to;
  const ended = (all: readonly Call[]): Call[] => all.filter(([dueTime, tookMs]) => isJudged(dueTime + tookMs));
  const share = (outcome: Outcome, all: readonly Call[]): number =>
    (100 * withOutcome(outcome, all).length) / all.length;
  const lateness = (time: number): number =>
    Math.min(...seen.map(({ timers }) => new Map(timers).get(time) ?? Infinity));
  const losses = seen.flatMap(({ lockLosses }) => lockLosses);
  const troubled = calls.filter(([, tookMs, outcome]) => outcome !== "acknowledged" || tookMs > 1_000);
  const refused = withOutcome("refused", calls);
  return {
    calls,
    startTime,
    capacity,
    goodput: withOutcome("acknowledged", ended(calls)).length / (SECONDS.end - SECONDS.judgedFrom) / capacity,
    unknown: share("unknown", ended(calls)),
    reads: share("acknowledged", ended(seen.flatMap(({ reads }) => reads))),
    lostLocks: losses.filter(isJudged).length,
    timerSeconds: Math.max(...times.filter(isJudged).map(lateness)) / 1_000,
    refusalMs: median(withOutcome("refused", ended(calls)).map(([, tookMs]) => tookMs)),
    recoverySeconds: troubled.reduce((latest, [dueTime]) => Math.max(latest, dueTime - to), 0) / 1_000,
    firstRefusalSeconds: refused.reduce((first, [dueTime]) => Math.min(first, dueTime - startTime), Infinity) / 1_000,
    earlyUnknown: withOutcome("unknown", calls).filter(([dueTime, tookMs]) => dueTime + tookMs < from).length,
    earlyLostLocks: losses.filter((time) => time < from).length,
    listing: seen.filter(({ problems }) => problems.includes("overloaded")).length,
  };
}

/** The higher of two rates: that of callers in a loop, and that at which a short spike is worked off. */
async function capacityOf(writers: readonly Writer[], warmUpSeconds: number): Promise<number> {
  const loop = (seconds: number): Promise<number[]> =>
    Promise.all(writers.map((each) => each.ask("capacity", { callers: CALLERS / writers.length, seconds })));
  await loop(warmUpSeconds);
  const inLoop = (await loop(5)).reduce((a, b) => a + b);
  const phases = [{ perSecond: SPIKE.perSecond / writers.length, seconds: SPIKE.seconds }];
  const startedAt = performance.now();
  const calls = (await Promise.all(writers.map((each) => each.ask("offer", { phases })))).flat();
  return Math.max(inLoop, (1_000 * calls.length) / (performance.now() - startedAt));
}

function withOutcome(outcome: Outcome, calls: readonly Call[]): Call[] {
  return calls.filter((call) => call[2] === outcome);
}

async function start(stage: Stage, { kind, through }: Scenario, costMs: number) {
  const scriptOf = (name: string): Promise<string> =>
    bundle(`spec/bench/programs/${name}.ts`, stage.setting.build, stage.emptyDirectory());
  const script = await scriptOf("overload-member");
  const [peers, httpPorts] = [peersAt(await stage.ports(3)), await stage.ports(3)];
  const { members } = await Cluster.start<OverloadOrders>(kind, IDS.length, (at) => {
    const node = { id: IDS[at] ?? "", peers, dataDir: stage.emptyDirectory() };
    const settings: OverloadSettings = { kind, costMs, node, httpPort: httpPorts[at] ?? 0 };
    return stage.startNode<OverloadOrders>(script, [JSON.stringify(settings)]).ready();
  });
  if (through === "members") return { members, client: null };
  const urls = JSON.stringify(httpPorts.map((port) => `http://${addressOf(port)}`));
  return {
    members,
    client: await stage.startNode<OverloadClientOrders>(await scriptOf("overload-client"), [urls]).ready(),
  };
}

type Run = Awaited<ReturnType<typeof run>>;

function report({ report }: Stage, { kind, through }: Scenario, runs: readonly Run[]): void {
  const title = `${kind} through ${through}, at ${FACTORS.join(" / ")} times the capacity`;
  const all = (name: Exclude<keyof Run, "calls">): number[] => runs.map((each) => each[name]);
  const atLeast = (limit: number) => ({ atLeast: runs.map(() => limit) });
  const atMost = (limit: number) => ({ atMost: runs.map(() => limit) });
  report.budget(`${title}: acknowledged writes ÷ capacity`, all("goodput"), atLeast(0.8));
  report.budget("the same: calls with an unknown outcome, %", all("unknown"), atMost(2));
  report.budget("the same: linearizable reads that succeed, %", all("reads"), atLeast(99));
  if (kind !== "a plain node") {
    report.budget("the same: lost locks", all("lostLocks"), atMost(0));
    report.budget("the same: longest delay of a timer, s", all("timerSeconds"), atMost(5));
  }
  if (through === "members") report.budget("the same: median time of a refusal, ms", all("refusalMs"), atMost(100));
  report.budget("the same: recovery at half the capacity, s", all("recoverySeconds"), atMost(5));
  report.figure(`${title}: capacity, writes a second`, all("capacity"));
  report.figure("the same: first refusal, s", all("firstRefusalSeconds"));
  report.figure(`the same: unknown outcomes before second ${SECONDS.judgedFrom}`, all("earlyUnknown"));
  report.figure(`the same: lost locks before second ${SECONDS.judgedFrom}`, all("earlyLostLocks"));
  report.figure("the same: members that have listed the problem", all("listing"));
}
