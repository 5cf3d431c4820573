import { setTimeout as sleep } from "node:timers/promises";
import { checkService } from "../orders-service/checks.js";
import { type Member, OrdersService } from "../orders-service/service.js";
import { numbers } from "../report.js";
import type { Stage } from "../stage.js";
import { takePeakMiB } from "../usage.js";
import { MANUAL_FLAGS } from "./flags.js";

const BUDGET_MIB = 512;
/** The cluster keeps a key for up to 61 minutes. */
const KEY_SECONDS = 61 * 60;
/** The length of the first step, and of each later one. */
const SECONDS = { steady: 120, recovery: 45 };
/** Setting the timers and starting again take less. */
const FIRST_TIMER_MS = 120_000;

/** The peak memory of each member of the orders service, with the keys and the timers that it has after an hour. */
export async function footprint(stage: Stage): Promise<void> {
  const { report, setting } = stage;
  const service = await startAfterAnHour(stage);
  const measure = async (step: string, callers: readonly Member[], seconds: number, work: () => Promise<unknown>) => {
    stage.progress(step);
    await service.startArrivals(setting.rate, seconds, callers);
    await work();
    await service.finishArrivals();
    const { members } = await service.sample();
    const { leader, follower, other } = await service.cluster.roles();
    const peaks = [leader, follower, other].map(takePeakMiB);
    const [keys = 0, timers = 0] = [members[0]?.application?.keys, members[0]?.application?.timers];
    const title = `${step}, with ${numbers([keys])} keys and ${numbers([timers])} timers`;
    report.budget(`${title}: peak of the leader / the followers, MiB`, peaks, { atMost: peaks.map(() => BUDGET_MIB) });
  };

  await measure("a start, the usual load and a checkpoint", service.members, SECONDS.steady, async () => {
    await sleep((1_000 * SECONDS.steady) / 2);
    await Promise.all(service.members.map((member) => member.ask("compact")));
  });
  for (const [step, disk] of [
    ["a snapshot for a new member", "lost"],
    ["a snapshot for a member that was down", "kept"],
  ] as const) {
    const { leader, follower, other } = await service.cluster.roles();
    await service.kill(follower, disk);
    await measure(step, [leader, other], SECONDS.recovery, async () => {
      await sleep(1_000);
      await leader.ask("compact");
      const restarted = await service.cluster.restart(follower);
      if ((await restarted.ask("snapshotsReceived")) === 0) throw new Error("the member has needed no snapshot");
    });
  }
  await checkService(stage, service);
}

/** Resolves when the first timer is due. The members have just started, so the filling doesn't count. */
async function startAfterAnHour(stage: Stage): Promise<OrdersService> {
  const { rate, expirySeconds } = stage.setting;
  const service = await OrdersService.start(stage, { flags: MANUAL_FLAGS, isFilling: true });
  const { leader } = await service.cluster.roles();
  stage.progress("making the keys");
  // The steps make the last keys. Their results are longer, and must not find the room for results used up.
  await leader.ask("fillKeys", { count: rate * (KEY_SECONDS - SECONDS.steady - 3 * SECONDS.recovery) });
  stage.progress("setting the timers");
  const firstTime = Date.now() + FIRST_TIMER_MS;
  await leader.ask("fillTimers", { count: rate * expirySeconds, firstTime, gapMs: 1_000 / rate });
  await service.endFilling();
  await sleep(Math.max(0, firstTime - Date.now()));
  return service;
}
