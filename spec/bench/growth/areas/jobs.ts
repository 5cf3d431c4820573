import { once } from "node:events";
import type { Job } from "../../../../lib/index.js";
import { advanceUntil, finish, openStores } from "../clusters.js";
import { oneByOne, range } from "../loops.js";
import { COUNTER } from "../programs.js";
import type { Case, Rig } from "../rig.js";

export const JOBS: readonly Case[] = [
  { name: "leader-jobs", size: 109, unit: "jobs", run: leaderJobs },
  { name: "schedules", size: 79, unit: "schedules", run: schedules },
  { name: "schedule-catch-up", size: 190, unit: "missed slots", run: catchUp },
];

const MINUTE_MS = 60_000;
const EVERY_MINUTE = "* * * * *";
const startTime = new Date("2031-03-01T12:00:45Z");

const stopAll = (jobs: readonly Job[]) => Promise.all(jobs.map((job) => job.stop()));

async function leaderJobs(rig: Rig, size: number): Promise<void> {
  const { cluster, store } = await openStores(rig, COUNTER);
  const start = (at: number) =>
    rig.library.rxraft.whileLeader(store, async ({ signal }) => void (await once(signal, "abort")), {
      name: `job ${at}`,
    });
  const jobs = await rig.linear("start", async () => {
    const all = range(size).map(start);
    await cluster.advance(200);
    return all;
  });
  await rig.constant("500 writes meanwhile", () => oneByOne(500, () => store.dispatch(1)));
  await rig.constant("idle for 10 s", () => cluster.advance(10_000));
  await rig.linear("stop", () => finish(cluster, stopAll(jobs)));
}

const SCHEDULE_KINDS = [
  { kind: "on the leader", anywhere: false, timeZone: "UTC" },
  { kind: "anywhere", anywhere: true, timeZone: "UTC" },
  { kind: "in a time zone", anywhere: false, timeZone: "Europe/Berlin" },
];

async function schedules(rig: Rig, size: number): Promise<void> {
  for (const { kind, anywhere, timeZone } of SCHEDULE_KINDS) {
    const { cluster, store } = await openStores(rig, { ...COUNTER, startTime });
    let runs = 0;
    const count = async (): Promise<void> => void runs++;
    function start(at: number): Job {
      const { onSchedule } = rig.library.rxraft;
      const name = `job ${at}`;
      if (anywhere) return onSchedule(store, EVERY_MINUTE, count, { name, timeZone, anywhere });
      return onSchedule(store, EVERY_MINUTE, count, { name, timeZone });
    }
    const jobs = await rig.linear(`start, ${kind}`, async () => {
      const all = range(size).map(start);
      await cluster.advance(1000);
      return all;
    });
    await rig.linear(`one run of each, ${kind}`, () => advanceUntil(cluster, () => runs >= size));
    await cluster.advance(1000);
    await rig.constant(`500 writes meanwhile, ${kind}`, () => oneByOne(500, () => store.dispatch(1)));
    await finish(cluster, stopAll(jobs));
    await cluster.close();
  }
}

const CATCH_UP_KINDS = [
  { step: "run them all", job: "linear", options: { catchUpMs: Infinity } },
  { step: "run them all, in a time zone", job: "linear", options: { catchUpMs: Infinity, timeZone: "Europe/Berlin" } },
  { step: "skip to the newest", job: "constant", options: {} },
] as const;

async function catchUp(rig: Rig, size: number): Promise<void> {
  for (const { step, job, options } of CATCH_UP_KINDS) {
    const { cluster, store } = await openStores(rig, { ...COUNTER, startTime, jumps: true });
    let lastSlot = 0;
    const note = async ({ slot }: { readonly slot: Date }): Promise<void> => void (lastSlot = slot.getTime());
    const start = () => rig.library.rxraft.onSchedule(store, EVERY_MINUTE, note, { name: "report", ...options });
    const first = start();
    await advanceUntil(cluster, () => lastSlot > 0);
    await finish(cluster, first.stop());
    const newest = lastSlot + size * MINUTE_MS;
    await cluster.advance(size * MINUTE_MS);
    await rig[job](step, async () => {
      const second = start();
      await advanceUntil(cluster, () => lastSlot >= newest, 100);
      await finish(cluster, second.stop());
    });
    await cluster.close();
  }
}
