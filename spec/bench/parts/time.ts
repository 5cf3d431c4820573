import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { WILL_MS } from "../../../lib/store/coordination/coordinator.js";
import type * as Library from "../../../lib/index.js";
import type * as Testing from "../../../lib/testing/index.js";
import { addressOf, Cluster, IDS, peersAt } from "../cluster.js";
import { median, medianOf, timeOf } from "../load.js";
import type { PagesOrders, TimeMemberOrders, TimeTask } from "../programs/time-member.js";
import { type Stage, urlOf } from "../stage.js";
import { type Contestant, inTurns, warmUp } from "../turns.js";

const SCRIPT = fileURLToPath(new URL("../programs/time-member.js", import.meta.url));
const TIMERS = 50_000;
const PAGES = 1_000;
const DAY_MS = 24 * 3_600_000;
const CALLERS = [{ callers: 1 }, { callers: 64 }, { callers: 1024 }];

export async function stamps(stage: Stage): Promise<void> {
  const start = async (name: string, hasContext: boolean): Promise<Contestant> => {
    const { cluster } = await startMembers(stage, hasContext);
    return warmUp(stage, { name, load: async (order) => (await cluster.roles()).leader.ask("load", order) });
  };
  const [stamped, plain] = [await start("`dispatch` with `context: true`", true), await start("`dispatch`", false)];
  const results = await inTurns(stage, [stamped, plain], CALLERS);
  stage.report.rates("a store with and without a context, 1 / 64 / 1,024 callers", results);
  const costs = results.ratios(stamped, plain).map((ratio) => 100 * (1 - ratio));
  stage.report.budget("rate of `dispatch` that a context costs, %, 1 / 64 / 1,024 callers", costs, {
    atMost: [10, 10, 10],
  });
}

export async function timers(stage: Stage): Promise<void> {
  const { cluster } = await startMembers(stage, true);
  for (const isCache of [false, true]) {
    const what = isCache ? "that each remove a row of a `Table`" : "that are counted";
    stage.progress(`firing timers ${what}`);
    const bursts = [];
    for (let round = 0; round < stage.setting.rounds; round += 1)
      bursts.push(await (await cluster.roles()).leader.ask("burst", { count: TIMERS, isCache }));
    const measured = [
      bursts.map((each) => each.entries),
      bursts.map((each) => each.lateMs),
      bursts.map((each) => each.slowestMs),
    ];
    stage.report.budget(
      `50,000 timers in one second ${what}: entries / ms until the last has fired / slowest write, ms`,
      measured.map(median),
      {
        atMost: [80, 1000, 200],
      },
    );
  }
}

/** The pages open over one period of renewal. So their renewals are spread evenly, which needs the most entries. */
export async function presence(stage: Stage): Promise<void> {
  const { cluster, ports, shared } = await startMembers(stage, true);
  const pages = await stage.startNode<PagesOrders>(SCRIPT, [JSON.stringify(shared)]).ready();
  const addresses = Array.from({ length: PAGES }, (_, at) => addressOf(ports[at % ports.length]));
  stage.progress("opening pages");
  await pages.ask("open", { addresses, everyMs: WILL_MS.renewal / PAGES });
  const { leader } = await cluster.roles();
  const before = await leader.ask("progress");
  const seconds = (await timeOf(() => sleep(2 * WILL_MS.silence))) / 1000;
  const after = await leader.ask("progress");
  if (after.rows !== PAGES) throw new Error(`${after.rows} of ${PAGES} pages are online`);
  const entries = (after.index - before.index) / seconds;
  stage.report.budget("entries per second for 1,000 idle pages with `presence`", [entries], { atMost: [3] });
}

/** What a unit test of a nightly job pays. */
export async function testDay(stage: Stage): Promise<void> {
  const build = urlOf(stage.setting.build);
  const { onSchedule } = (await import(`${build}index.js`)) as typeof Library;
  const { openTestStores } = (await import(`${build}testing/index.js`)) as typeof Testing;
  const ms = await medianOf(stage.setting.rounds, async () => {
    const cluster = await openTestStores({ reducer: (state: null) => state, initial: null });
    let runs = 0;
    const replica = await cluster.connect({ state: false });
    onSchedule(replica, "0 3 * * *", () => void (runs += 1), { name: "report", anywhere: true });
    const dayMs = await timeOf(() => cluster.advance(DAY_MS));
    await cluster.close();
    if (runs === 0) throw new Error("the nightly job has not run");
    return dayMs;
  });
  stage.report.budget("a day in a test cluster with a nightly job, s", [ms / 1000], { atMost: [2] });
}

async function startMembers(stage: Stage, hasContext: boolean) {
  const [peers, ports] = [peersAt(await stage.ports(3)), await stage.ports(3)];
  const shared = { build: urlOf(stage.setting.build), token: randomUUID() };
  const cluster = await Cluster.start("rxraft", 3, (at) => {
    const node = { id: IDS[at] ?? "", peers, dataDir: stage.emptyDirectory() };
    const task: TimeTask = { ...shared, node, port: ports[at] ?? 0, hasContext };
    return stage.startNode<TimeMemberOrders>(SCRIPT, [JSON.stringify(task)]).ready();
  });
  return { cluster, ports, shared };
}
