import { bundle } from "../../sqlite/bundle.js";
import { addressOf, Cluster, IDS, peersAt } from "../cluster.js";
import { median } from "../load.js";
import type { Program } from "../orders.js";
import type { Call, Outcome, Phase } from "../programs/overload-calls.js";
import type { OverloadClientOrders } from "../programs/overload-client.js";
import type { Kind, OverloadOrders, OverloadSettings } from "../programs/overload-member.js";
import type { Stage } from "../stage.js";

interface Scenario {
  readonly kind: Kind;
  readonly through: "members" | "clients";
  /** The members' `maxPendingProposals`. */
  readonly bound?: number;
  readonly usesProcessor?: boolean;
}

const PLAIN: Scenario = { kind: "a plain node", through: "members" };
const REDUCER: Scenario = { kind: "a reducer", through: "members" };
const CLIENTS: Scenario = { kind: "a reducer", through: "clients" };
const DATABASES: readonly Scenario[] = [
  { kind: "SQLite", through: "members" },
  { kind: "SQLite", through: "clients" },
];
const FACTORS = [1.5, 3, 5];
const COST_MS = 20;
/** As the manual advises, three members then have a queue of half a second. */
const BOUND = 8;
/** So many callers in a loop measure the capacity. Each waits for about a second. */
const CALLERS = 45;
const PROBE = { perSecond: 75, seconds: 2 };
const JUDGED_SECONDS = 30;

/** Each phase has a multiple of the capacity, and its seconds. The overload ends with the last phase but one. */
type Load = readonly (readonly [factor: number, seconds: number])[];
type Writer = Program<OverloadClientOrders>;

const SPIKE: Load = [
  [0.5, 5],
  [15, 5],
  [0.5, 80],
];

/** Leaves time for the queue to grow until a write times out after 10 s, and to drain. */
function sustained(factor: number, { bound }: Scenario): Load {
  const firstSeconds = bound === undefined ? Math.ceil((10 * factor * factor) / (factor - 1)) + 15 : 0;
  return [
    [factor, firstSeconds + JUDGED_SECONDS],
    [0.5, 15],
  ];
}

/** Clusters that mostly sleep run side by side. The part fails if a refused write has run. */
export async function overload(stage: Stage): Promise<void> {
  for (const scenario of [PLAIN, REDUCER, CLIENTS, ...DATABASES]) {
    const runs = await Promise.all(FACTORS.map((factor) => run(stage, scenario, sustained(factor, scenario))));
    reportDefaults(stage, scenario, runs);
  }
}

/** Overloads with `maxPendingProposals`, short spikes, and writes that use the processor. It fails like `overload`. */
export async function spikes(stage: Stage): Promise<void> {
  const bounded = [PLAIN, REDUCER, CLIENTS].map((scenario) => ({ ...scenario, bound: BOUND }));
  for (const scenario of bounded) reportBound(stage, scenario, await runInTurn(stage, scenario));
  const runs: Run[] = [];
  for (const scenario of [REDUCER, ...bounded.slice(1)]) runs.push(await run(stage, scenario, SPIKE));
  reportSpike(stage, runs);
  const computing = { ...REDUCER, usesProcessor: true };
  reportDefaults(stage, computing, await runInTurn(stage, computing));
}

/** For clusters that need the cores. Waiting for room under the bound does too. */
async function runInTurn(stage: Stage, scenario: Scenario): Promise<Run[]> {
  const runs: Run[] = [];
  for (const factor of FACTORS) runs.push(await run(stage, scenario, sustained(factor, scenario)));
  return runs;
}

async function run(stage: Stage, scenario: Scenario, load: Load) {
  const { members, client } = await start(stage, scenario);
  const writers = client === null ? (members as readonly Writer[]) : [client];
  const callers = scenario.bound === undefined ? CALLERS : 0.9 * scenario.bound * writers.length;
  const capacity = await capacityOf(writers, callers, stage.setting.warmUpSeconds, scenario.bound === undefined);
  const seconds = load.slice(0, -1).reduce((sum, phase) => sum + phase[1], 0);
  const times = Array.from({ length: seconds / 2 }, (_, at) => Date.now() + 3_000 + 2_000 * at);
  await members[0]?.ask("remind", { times });
  for (const member of members) await member.ask("watch");
  const before = await Promise.all(members.map((member) => member.ask("seen")));
  const phases = load.map(([factor, seconds]): Phase => ({ perSecond: (factor * capacity) / writers.length, seconds }));
  const startTime = Date.now();
  const calls = (await Promise.all(writers.map((each) => each.ask("offer", { phases })))).flat();
  const seen = await Promise.all(members.map((member) => member.ask("seen")));
  for (const program of [...members, client]) await program?.kill();

  const runs = new Set(seen.flatMap((each) => each.runs));
  const refused = withOutcome("refused", calls);
  if (refused.some(([, , , id]) => runs.has(id))) throw new Error("a refused write has run");
  const firstRefusal = refused.reduce((first, [dueTime]) => Math.min(first, dueTime), Infinity);
  // The first queue has drained when a write is answered quickly again.
  const drainedAt = withOutcome("acknowledged", calls)
    .filter(([dueTime, tookMs]) => dueTime > firstRefusal && tookMs < 2_000)
    .reduce((first, [dueTime, tookMs]) => Math.min(first, dueTime + tookMs), Infinity);
  const from = scenario.bound === undefined ? drainedAt : startTime;
  const isJudged = (time: number): boolean => time >= from && time < from + 1_000 * JUDGED_SECONDS;
  const ended = (all: readonly Call[]): Call[] => all.filter(([dueTime, tookMs]) => isJudged(dueTime + tookMs));
  const share = (outcome: Outcome, all: readonly Call[]): number =>
    (100 * withOutcome(outcome, all).length) / all.length;
  const lateness = (time: number): number =>
    Math.min(...seen.map(({ timers }) => new Map(timers).get(time) ?? Infinity));
  const attemptsOf = (all: typeof seen): number => all.reduce((sum, { attempts }) => sum + attempts, 0);
  const [losses, reads] = [seen.flatMap(({ lockLosses }) => lockLosses), seen.flatMap((each) => each.reads)];
  const troubled = calls.filter(([, tookMs, outcome]) => outcome !== "acknowledged" || tookMs > 1_000);
  const endTime = startTime + 1_000 * seconds;
  return {
    capacity,
    goodput: withOutcome("acknowledged", ended(calls)).length / JUDGED_SECONDS / capacity,
    unknown: share("unknown", ended(calls)),
    reads: share("acknowledged", ended(reads)),
    slowestReadSeconds:
      Math.max(...reads.map(([, tookMs, outcome]) => (outcome === "acknowledged" ? tookMs : Infinity))) / 1_000,
    lostLocks: losses.length,
    timerSeconds: Math.max(...times.filter(isJudged).map(lateness)) / 1_000,
    refusalMs: median(withOutcome("refused", ended(calls)).map(([, tookMs]) => tookMs)),
    recoverySeconds: troubled.reduce((latest, [dueTime]) => Math.max(latest, dueTime - endTime), 0) / 1_000,
    firstRefusalSeconds: (firstRefusal - startTime) / 1_000,
    drainedSeconds: (drainedAt - startTime) / 1_000,
    earlyUnknown: withOutcome("unknown", calls).filter(([dueTime, tookMs]) => dueTime + tookMs < from).length,
    attempts: (attemptsOf(seen) - attemptsOf(before)) / calls.length,
    listing: seen.filter(({ problems }) => problems.includes("overloaded")).length,
  };
}

/** The rate of callers in a loop. If `probes`, the rate at which a short spike is worked off counts too, if it is higher. */
async function capacityOf(
  writers: readonly Writer[],
  callers: number,
  warmUpSeconds: number,
  probes: boolean,
): Promise<number> {
  const loop = (seconds: number): Promise<number[]> =>
    Promise.all(writers.map((each) => each.ask("capacity", { callers: callers / writers.length, seconds })));
  await loop(warmUpSeconds);
  const inLoop = (await loop(5)).reduce((a, b) => a + b);
  if (!probes) return inLoop;
  const phases = [{ perSecond: PROBE.perSecond / writers.length, seconds: PROBE.seconds }];
  const startedAt = performance.now();
  const calls = (await Promise.all(writers.map((each) => each.ask("offer", { phases })))).flat();
  return Math.max(inLoop, (1_000 * calls.length) / (performance.now() - startedAt));
}

function withOutcome(outcome: Outcome, calls: readonly Call[]): Call[] {
  return calls.filter((call) => call[2] === outcome);
}

async function start(stage: Stage, { kind, through, bound, usesProcessor = false }: Scenario) {
  const scriptOf = (name: string): Promise<string> =>
    bundle(`spec/bench/programs/${name}.ts`, stage.setting.build, stage.emptyDirectory());
  const script = await scriptOf("overload-member");
  const [peers, httpPorts] = [peersAt(await stage.ports(3)), await stage.ports(3)];
  const { members } = await Cluster.start<OverloadOrders>(kind, IDS.length, (at) => {
    const node = {
      id: IDS[at] ?? "",
      peers,
      dataDir: stage.emptyDirectory(),
      ...(bound && { maxPendingProposals: bound }),
    };
    const settings: OverloadSettings = { kind, costMs: COST_MS, usesProcessor, node, httpPort: httpPorts[at] ?? 0 };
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

function columnsOf({ kind, through }: Scenario, runs: readonly Run[]) {
  return {
    title: `${kind} through ${through}, at ${FACTORS.join(" / ")} times the capacity`,
    all: (name: keyof Run): number[] => runs.map((each) => each[name]),
    atLeast: (limit: number) => ({ atLeast: runs.map(() => limit) }),
    atMost: (limit: number) => ({ atMost: runs.map(() => limit) }),
  };
}

function reportDefaults({ report }: Stage, scenario: Scenario, runs: readonly Run[]): void {
  const { title, all, atLeast, atMost } = columnsOf(scenario, runs);
  const { kind, through, usesProcessor = false } = scenario;
  // The members share the cores, so the figures of writes that use them have no budget.
  const judge: typeof report.budget = (name, values, limit) =>
    usesProcessor ? report.figure(name, values) : report.budget(name, values, limit);
  const what = usesProcessor ? ", with writes that use the processor" : "";
  judge(`${title}${what}, once the first queue has drained: acknowledged ÷ capacity`, all("goodput"), atLeast(0.8));
  judge("the same: calls with an unknown outcome, %", all("unknown"), atMost(2));
  judge("the same: linearizable reads that succeed, %", all("reads"), atLeast(99));
  if (kind !== "a plain node") {
    judge("the same: lost locks in the whole run", all("lostLocks"), atMost(0));
    judge("the same: longest delay of a timer, s", all("timerSeconds"), atMost(5));
  }
  if (through === "members") judge("the same: median time of a refusal, ms", all("refusalMs"), atMost(100));
  judge("the same: recovery at half the capacity, s", all("recoverySeconds"), atMost(5));
  report.figure(`${title}${what}: capacity, writes a second`, all("capacity"));
  report.figure("the same: first refusal, s", all("firstRefusalSeconds"));
  report.figure("the same: the first queue has drained, s", all("drainedSeconds"));
  report.figure("the same: unknown outcomes before that", all("earlyUnknown"));
  report.figure("the same: members that have listed the problem", all("listing"));
}

function reportBound({ report }: Stage, scenario: Scenario, runs: readonly Run[]): void {
  const { title, all, atLeast, atMost } = columnsOf(scenario, runs);
  report.budget(`${title}, with the bound: acknowledged ÷ capacity`, all("goodput"), atLeast(0.9));
  report.budget("the same: slowest linearizable read, s", all("slowestReadSeconds"), atMost(3));
  if (scenario.kind !== "a plain node") report.budget("the same: lost locks", all("lostLocks"), atMost(0));
  report.figure("the same: calls with an unknown outcome, %", all("unknown"));
  if (scenario.through === "clients") report.figure("the same: attempts for each call", all("attempts"));
  report.figure("the same: capacity, writes a second", all("capacity"));
}

/** @param runs with default options, and with the bound through members and clients. */
function reportSpike({ report }: Stage, runs: readonly Run[]): void {
  const title = "a reducer in a spike of 5 s at 15 times the capacity";
  const [whole, bounded] = [columnsOf(REDUCER, runs), columnsOf(REDUCER, runs.slice(1))];
  const name = `${title}, with the bound, through members / clients: lost locks`;
  report.budget(name, bounded.all("lostLocks"), bounded.atMost(0));
  report.budget("the same: slowest linearizable read, s", bounded.all("slowestReadSeconds"), bounded.atMost(3));
  report.figure(`${title}, without the bound / with it / through clients: recovery, s`, whole.all("recoverySeconds"));
  report.figure("the same: lost locks", whole.all("lostLocks"));
}
