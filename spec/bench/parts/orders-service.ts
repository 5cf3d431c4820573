import { dirname } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { loadOf, median } from "../load.js";
import { pooled } from "../open-loop.js";
import { checkService } from "../orders-service/checks.js";
import { countRefusals, mergeRefusals } from "../orders-service/ledger.js";
import { OrdersService, type Sample } from "../orders-service/service.js";
import { numbers } from "../report.js";
import type { Stage } from "../stage.js";
import { rotated } from "../turns.js";

/** The budget of `orderCost` is a saving over this release, so it doesn't move on to later ones. */
export const COST_BASELINE = "rxraft 0.5.0";

/** The headline's loads last so many times as long as all rounds: by default, a minute and 10 s. */
const STEADY_FACTOR = 12;
const PEAK_FACTOR = 2;
/** A turn of `orderCost` lasts so many times as long as a usual one. */
const COST_FACTOR = 6;
const PEAK_CALLERS = 21;
export const WARM_UP_CALLERS = 4;

/** The orders service at a steady rate, and then at its peak. */
export async function headline(stage: Stage): Promise<void> {
  const { rate, rounds, seconds } = stage.setting;
  const service = await OrdersService.start(stage);
  const endPeriod = await warmUp(stage, service);

  await service.startArrivals(rate, STEADY_FACTOR * rounds * seconds);
  await service.finishArrivals();
  await endPeriod(`${rate} a second`);
  await service.runCallers(PEAK_CALLERS, PEAK_FACTOR * rounds * seconds);
  await endPeriod(`3 × ${PEAK_CALLERS} callers`);
  await checkService(stage, service);
}

/** The orders service at a steady rate, with a row for each minute. */
export async function soak(stage: Stage): Promise<void> {
  const { rate, minutes } = stage.setting;
  const service = await OrdersService.start(stage);
  const endPeriod = await warmUp(stage, service);

  await service.startArrivals(rate, 60 * minutes);
  const startedAt = performance.now();
  for (let minute = 1; minute <= minutes; minute += 1) {
    await sleepUntil(startedAt + 60_000 * minute);
    if (minute === minutes) await service.finishArrivals();
    await endPeriod(`minute ${minute}`);
  }
  await checkService(stage, service);
}

/** The rate and the CPU time of orders under both loads of the headline. Each release runs its own example. */
export async function orderCost(stage: Stage): Promise<void> {
  const { rate, rounds, seconds, warmUpSeconds } = stage.setting;
  const start = async (name: string, build?: string) => {
    const service = await OrdersService.start(stage, build === undefined ? {} : { build, clone: dirname(build) });
    await service.runCallers(WARM_UP_CALLERS, warmUpSeconds);
    return { name, service };
  };
  const all = [await start("rxraft"), ...(await stage.baselines(COST_BASELINE, start))];
  const loads: Record<string, (service: OrdersService) => Promise<void>> = {
    [`3 × ${PEAK_CALLERS} callers`]: (service) => service.runCallers(PEAK_CALLERS, COST_FACTOR * seconds),
    [`${rate} a second`]: (service) =>
      service.startArrivals(rate, COST_FACTOR * seconds).then(() => service.finishArrivals()),
  };
  for (const [load, run] of Object.entries(loads)) {
    const turns = new Map(all.map(({ service }) => [service, [] as Turn[]]));
    for (let round = 0; round < rounds; round += 1)
      for (const { service } of rotated(all, round)) {
        const before = await service.sample();
        await run(service);
        turns.get(service)?.push(turnBetween(before, await service.sample()));
      }
    const medians = (key: keyof Turn): number[] =>
      [...turns.values()].map((own) => median(own.map((turn) => turn[key])));
    const names = all.map(({ name }) => name).join(" / ");
    stage.report.figure(`orders with ${load}: ${names}`, medians("perSecond"), "a second");
    const [own = NaN, ...others] = medians("costMs");
    const title = `CPU time of an order with ${load}`;
    stage.report.figure(`${title}: ${names}`, [own, ...others], "ms");
    const ratios = others.map((other) => own / other);
    stage.report.budget(`${title}, relative to the other build`, ratios, { atMost: ratios.map(() => 0.85) });
  }
}

interface Turn {
  readonly perSecond: number;
  readonly costMs: number;
}

function turnBetween(before: Sample, { atMs, cpuMs, members }: Sample): Turn {
  const orders = members.flatMap((member) => member.acknowledged).length;
  return { perSecond: (1000 * orders) / (atMs - before.atMs), costMs: (cpuMs - before.cpuMs) / orders };
}

/** An interrupted run doesn't wait for this. */
function sleepUntil(time: number): Promise<void> {
  return sleep(Math.max(0, time - performance.now()), undefined, { ref: false });
}

/**
 * The callers of the warm-up wait for their answers, so no queue builds up while V8 compiles.
 * @returns a function that reports the time since the last row as a new row.
 */
async function warmUp({ report, setting }: Stage, service: OrdersService): Promise<(name: string) => Promise<void>> {
  report.showHeader("service");
  let before = await service.sample();
  const endPeriod = async (name: string): Promise<void> => {
    const after = await service.sample();
    const cells = [...callCells(before, after), ...usageCells(before, after), mebibytes(service.diskBytes())];
    report.row("service", name, ...cells, ...clusterCells(before, after));
    before = after;
  };
  await service.runCallers(WARM_UP_CALLERS, setting.warmUpSeconds);
  await endPeriod("warm-up");
  return endPeriod;
}

function callCells(before: Sample, { atMs, members }: Sample): string[] {
  const samples = members.map(({ latenciesMs, refusals }) => ({
    latenciesMs,
    failures: countRefusals(refusals),
    failure: null,
  }));
  const writes = pooled(samples, (atMs - before.atMs) / 1000);
  const listDelaysMs = members.flatMap((member) => member.listDelaysMs);
  const lists = loadOf(writes.perSecond, listDelaysMs);
  const refusals = Object.entries(mergeRefusals(members.map((member) => member.refusals)));
  return [
    numbers([writes.perSecond]),
    numbers([writes.p50Ms, writes.p99Ms, writes.slowestMs ?? NaN]),
    refusals.map(([name, { count }]) => `${count} ${name}`).join(", ") || "0",
    numbers([lists.p50Ms, lists.p99Ms]),
  ];
}

function usageCells(before: Sample, { atMs, cpuMs, members }: Sample): string[] {
  return [
    numbers([(100 * (cpuMs - before.cpuMs)) / (atMs - before.atMs)]),
    mebibytes(members.map(({ memory }) => memory.rss)),
    mebibytes(members.map(({ memory }) => memory.heapUsed + memory.external)),
  ];
}

function clusterCells(before: Sample, after: Sample): string[] {
  const most = (count: (member: Sample["members"][number]) => number | undefined, { members } = after): number =>
    Math.max(...members.map((member) => count(member) ?? NaN));
  const growth = (count: Parameters<typeof most>[0]): number => most(count) - most(count, before);
  return [
    numbers([most(({ application }) => application?.keys)]),
    numbers([most(({ application }) => application?.timers), growth(({ application }) => application?.timersFired)]),
    numbers([most(({ application }) => application?.pipes?.[0]?.backlog)]),
    [...new Set(after.members.flatMap(({ problems }) => problems))].join(", ") || "none",
    numbers([growth(({ term }) => term)]),
  ];
}

function mebibytes(bytes: readonly number[]): string {
  return numbers(bytes.map((each) => each / 2 ** 20));
}
