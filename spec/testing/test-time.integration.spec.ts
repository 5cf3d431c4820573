import {
  auditTime,
  bufferTime,
  catchError,
  debounceTime,
  defer,
  delay,
  interval,
  map,
  mergeMap,
  NEVER,
  type Observable,
  observeOn,
  of,
  range,
  retry,
  type SchedulerLike,
  take,
  throttleTime,
  throwError,
  timeout,
  timer,
  timestamp,
  toArray,
} from "rxjs";
import {
  ConfigError,
  type JobOptions,
  msgpackCodec,
  onSchedule,
  type ScheduleNode,
  systemClock,
  toAlerts,
  whileHolding,
  whileLeader,
  withSessions,
} from "../../lib/index.js";
import { openTestDatabases, openTestNodes, openTestStores, type TestCluster } from "../../lib/testing/index.js";
import { Adder } from "./adder.js";

const ONE = { ids: ["a"], startTime: Date.parse("2031-03-01T12:00:10Z") };
const COUNTER = { reducer: (sum: number, by: number) => sum + by, initial: 0 };

describe("`scheduler`", () => {
  it("loses no tick if somebody reads its time while a tick is overdue", async () => {
    await using cluster = await openTestStores({ ...COUNTER, ...ONE });
    const { clock, scheduler } = cluster;
    const times: number[] = [];
    const startTime = scheduler.now();
    const ticking = interval(1_000, scheduler).subscribe(() => times.push(scheduler.now()));
    clock.schedule(990, () => {
      for (const until = clock.now() + 30; clock.now() < until;); // real time passes the tick
      scheduler.now();
    });
    await cluster.advance(3_500);
    ticking.unsubscribe();
    expect(times.map((time) => time - (times[0] ?? startTime))).toEqual([0, 1_000, 2_000]);
    expect(times[0]).toBeLessThan(startTime + 1_010);
  });

  /** Emits 0, 1 and 2 at these times. */
  const burst = (scheduler: SchedulerLike): Observable<number> =>
    of(1_000, 1_100, 3_000).pipe(mergeMap((ms, value) => timer(ms, scheduler).pipe(map(() => value))));
  const failingTwice = (calls = 0): Observable<string> =>
    defer(() => (++calls < 3 ? throwError(() => new RangeError("no")) : of("up")));

  it.each<[string, (scheduler: SchedulerLike) => Observable<unknown>, string]>([
    ["interval", (s) => interval(1_000, s).pipe(take(3)), "1000:0 2000:1 3000:2"],
    ["timer with a date", (s) => timer(new Date(s.now() + 2_500), s), "2500:0"],
    ["delay", (s) => burst(s).pipe(delay(500, s)), "1500:0 1600:1 3500:2"],
    ["bufferTime", (s) => burst(s).pipe(bufferTime(1_300, s)), "1300:0,1 2600: 3000:2"],
    ["debounceTime", (s) => burst(s).pipe(debounceTime(500, s)), "1600:1 3000:2"],
    ["auditTime", (s) => burst(s).pipe(auditTime(500, s)), "1500:1 3500:2"],
    ["throttleTime", (s) => burst(s).pipe(throttleTime(500, s)), "1000:0 3000:2"],
    [
      "timeout",
      (s) =>
        NEVER.pipe(
          timeout(2_000, s),
          catchError(({ name }: Error) => of(name)),
        ),
      "2000:TimeoutError",
    ],
    ["observeOn", (s) => range(0, 9).pipe(observeOn(s), toArray()), "1:0,1,2,3,4,5,6,7,8"],
    ["retry", (s) => failingTwice().pipe(retry({ delay: (_, count) => timer(count * 1_000, s) })), "3000:up"],
  ])("moves %s", async (_, make, expected) => {
    await using cluster = await openTestStores({ ...COUNTER, ...ONE });
    const { scheduler } = cluster;
    const seen: string[] = [];
    scheduler.schedule(() => {
      const start = scheduler.now();
      make(scheduler)
        .pipe(timestamp(scheduler))
        .subscribe((each) => seen.push(`${each.timestamp - start}:${String(each.value)}`));
    });
    await cluster.advance(5_000);
    expect(seen.join(" ")).toBe(expected);
  });

  it("ticks 120 times in 120 s, and no more after the unsubscription", async () => {
    await using cluster = await openTestStores({ ...COUNTER, ...ONE });
    let ticks = 0;
    const subscription = interval(1_000, cluster.scheduler).subscribe(() => (ticks += 1));
    await cluster.advance(120_000);
    expect(ticks).toBe(120);
    subscription.unsubscribe();
    await cluster.advance(5_000);
    expect(ticks).toBe(120);
  });

  it("runs recursive work at its wall times, which no jump passes", async () => {
    await using cluster = await openTestStores({ ...COUNTER, ...ONE });
    const { scheduler, clock } = cluster;
    const hourOf = (time: number): number => Math.floor((time - ONE.startTime) / 3_600_000);
    const runs: number[][] = [];
    scheduler.schedule<number>(function (hours = 1) {
      runs.push([hourOf(scheduler.now()), hourOf(clock.wallTime())]);
      this.schedule(2 * hours, 2 * hours * 3_600_000);
    }, 3_600_000);
    await cluster.advance(8 * 3_600_000);
    expect(runs).toEqual([
      [1, 1],
      [3, 3],
      [7, 7],
    ]);
  });

  it.each([0, 1_000])("rejects `advance` if work throws after %i ms, and runs later work", async (ms) => {
    await using cluster = await openTestStores({ ...COUNTER, ...ONE });
    const later = jest.fn();
    cluster.scheduler.schedule(() => {
      throw new RangeError("no");
    }, ms);
    cluster.scheduler.schedule(later, 60_000);
    await expect(cluster.advance(2_000)).rejects.toThrow(RangeError);
    await cluster.advance(60_000);
    expect(later).toHaveBeenCalledTimes(1);
  });

  it("lets an alert fire and resolve under `advance`", async () => {
    await using cluster = await openTestStores(COUNTER);
    const alerts: string[] = [];
    const options = { scheduler: cluster.scheduler, fireAfterMs: 10_000, resolveAfterMs: 5_000 };
    const { metrics } = cluster.member("a");
    metrics.pipe(toAlerts(options)).subscribe(({ status, problem }) => alerts.push(`${status} ${problem.subject}`));
    await cluster.stop("c");
    await cluster.advance(9_000);
    expect(alerts).toEqual([]);
    await cluster.advance(5_000);
    await cluster.restart("c");
    await cluster.advance(8_000);
    expect(alerts).toEqual(["firing c", "resolved c"]);
  });

  it.each([systemClock, {}, 5])("`toAlerts` refuses %p in its place", (scheduler) => {
    expect(() => toAlerts({ scheduler: scheduler as never })).toThrow(ConfigError);
  });
});

describe("jobs and schedules follow `advance` by default", () => {
  type Start = (job: () => Promise<void>, options: JobOptions) => unknown;

  /** A schedule runs each minute. Another job fails at once, and is retried after a minute. */
  async function runsIn(cluster: TestCluster<unknown>, starts: Record<string, Start>): Promise<string[]> {
    const runs: string[] = [];
    for (const [name, start] of Object.entries(starts)) {
      const job = (): Promise<void> => {
        runs.push(`${new Date(cluster.clock.wallTime()).toISOString().slice(0, 16)} ${name}`);
        return name.includes("schedule") ? Promise.resolve() : Promise.reject(new RangeError("no"));
      };
      start(job, { retryDelayMs: 60_000, onError: () => undefined });
    }
    await cluster.advance(65_000);
    return runs.filter((run) => run.startsWith("2031-03-01T12:01")).map((run) => run.slice(17));
  }
  const onLeader = (source: ScheduleNode): Record<string, Start> => ({
    leader: (job, options) => whileLeader(source, job, options),
    schedule: (job, options) => onSchedule(source, "* * * * *", job, options),
  });
  const underLock = (store: Parameters<typeof whileHolding>[0], name: string): Record<string, Start> => ({
    [name]: (job, options) => whileHolding(store, name, job, options),
    [`${name}'s schedule`]: (job, options) => onSchedule(store, "* * * * *", job, { ...options, name, anywhere: true }),
  });
  const ALL = ["client", "client's schedule", "leader", "member", "member's schedule", "schedule"];

  it("on a plain node", async () => {
    const stateMachine = () => withSessions(new Adder(), { resultCodec: msgpackCodec<number>() });
    await using cluster = await openTestNodes({ ...ONE, stateMachine });
    expect((await runsIn(cluster, onLeader(cluster.member("a")))).sort()).toEqual(["leader", "schedule"]);
  });

  it("on a store and its client", async () => {
    await using cluster = await openTestStores({ ...COUNTER, ...ONE, node: { compare: { strict: true } } });
    const [member, client] = [cluster.member("a"), await cluster.connect()];
    const starts = { ...onLeader(member.node), ...underLock(member, "member"), ...underLock(client, "client") };
    expect((await runsIn(cluster, starts)).sort()).toEqual(ALL);
  });

  describe("with SQLite", () => {
    it("on a database and its client", async () => {
      await using cluster = await openTestDatabases({ ...ONE, migrations: [], transactions: {} });
      const [member, client] = [cluster.member("a"), await cluster.connect()];
      const starts = { ...onLeader(member.node), ...underLock(member, "member"), ...underLock(client, "client") };
      expect((await runsIn(cluster, starts)).sort()).toEqual(ALL);
    });
  });

  it("but follow fake timers with `clock: systemClock`", async () => {
    await using cluster = await openTestStores({ ...COUNTER, ...ONE });
    jest.useFakeTimers();
    try {
      const job = jest.fn(() => Promise.reject(new RangeError("no")));
      whileLeader(cluster.member("a"), job, { clock: systemClock, onError: () => undefined });
      await cluster.advance(5_000);
      expect(job).toHaveBeenCalledTimes(1);
      await jest.advanceTimersByTimeAsync(1_000);
      expect(job).toHaveBeenCalledTimes(2);
    } finally {
      jest.useRealTimers();
    }
  });
});
