import { once } from "node:events";
import { firstValueFrom, fromEvent, NEVER, Subject, take } from "rxjs";
import { KvMachine } from "../../../lib/cli/kv-service/kv-machine.js";
import {
  type HoldingSlotContext,
  type Job,
  JobError,
  msgpackCodec,
  onSchedule,
  type ScheduleOptions,
  sessionCodec,
} from "../../../lib/index.js";
import { type CoordinationCommand, isScheduleRequest } from "../../../lib/store/coordination/tables.js";
import { type Client, StoreCluster } from "../../support/store-cluster.js";

describe("a schedule that is stopped during a run", () => {
  let cluster: StoreCluster;
  let firstSlot: number | undefined;
  /** At the first slot. */
  let attempts: number[];
  let errors: string[];
  let work: () => unknown;

  beforeEach(async () => {
    cluster = await StoreCluster.started();
    [firstSlot, attempts, errors, work] = [undefined, [], [], () => NEVER];
  });
  afterEach(() => jest.restoreAllMocks());

  function run({ slot, attempt }: { slot: Date; attempt: number }): unknown {
    if ((firstSlot ??= slot.getTime()) !== slot.getTime()) return undefined;
    attempts.push(attempt);
    return work();
  }
  const onError = (error: unknown) => errors.push(error instanceof JobError ? error.reason : String(error));
  const common = { name: "invoices", handoverMs: 0, retryDelayMs: 10, onError };

  async function replica(options: ScheduleOptions = {}): Promise<Client & { job: Job }> {
    const client = await cluster.connect({ hasState: false });
    const job = onSchedule(client.store, "* * * * * *", run, { ...common, ...options, anywhere: true, ttlMs: 1_000 });
    await cluster.clock.advance(2_000);
    return { ...client, job };
  }
  async function rollOut(count: number, options?: ScheduleOptions): Promise<void> {
    for (let i = 0; i < count; i += 1) await cluster.run((await replica(options)).job.stop());
  }
  const upTo = (last: number) => Array.from({ length: last }, (_, at) => at + 1);

  it("runs the slot again, with a rising attempt, however many replicas stop their jobs", async () => {
    await rollOut(7);
    expect([attempts, errors]).toEqual([upTo(7), []]);
  });

  it("shows no new kind of step in committed()", async () => {
    await rollOut(2);
    const commands: unknown[] = [];
    (await cluster.leader()).store.node.committed().subscribe(({ command }) => commands.push(command));
    await cluster.clock.advance(100);
    expect(new Set(JSON.stringify(commands).match(/st(art|op)Slot/g))).toEqual(new Set(["startSlot"]));
  });

  it("runs it again if the replicas stop only their stores", async () => {
    for (let i = 0; i < 7; i += 1) await cluster.run((await replica()).store.stop());
    expect([attempts, errors]).toEqual([upTo(7), []]);
  });

  it("runs it again on one leader after another", async () => {
    for (let i = 0; i < 7; i += 1) {
      const { store, clock } = await cluster.leader();
      const job = onSchedule(store, "* * * * * *", run, { ...common, clock });
      await cluster.clock.advance(2_000);
      await cluster.run(job.stop().then(() => store.node.transferLeadership()));
    }
    expect([attempts, errors]).toEqual([upTo(7), []]);
  });

  it("still has five attempts that fail, also after a snapshot and a restart", async () => {
    await rollOut(3);
    for (const { store } of cluster.running) await cluster.run(store.node.takeSnapshot());
    for (const id of cluster.ids) cluster.crash(id);
    for (const id of cluster.ids) await cluster.start(id);
    await cluster.leader();
    work = () => Promise.reject(new Error("no"));
    await replica();
    expect([attempts, errors.at(-1)]).toEqual([upTo(8), "gaveUp"]);
  });

  it("counts an attempt that had failed before the stop", async () => {
    work = () => Promise.reject(new Error("no"));
    await rollOut(6, { retryDelayMs: 20_000 });
    expect([attempts, errors.at(-1)]).toEqual([upTo(5), "gaveUp"]);
  });

  it("counts the attempts of replicas that are cut off, and still lets them stop", async () => {
    for (let i = 0; i < 6; i += 1) {
      const { job, network } = await replica();
      network.isUp = false;
      await cluster.run(job.stop(), 4_000);
    }
    expect([attempts, errors]).toEqual([upTo(5), ["gaveUp"]]);
  });

  it.each([1, 5])("counts the stops against an explicit maxAttempts of %d", async (maxAttempts) => {
    await rollOut(maxAttempts + 1, { maxAttempts });
    expect([attempts, errors]).toEqual([upTo(maxAttempts), ["gaveUp"]]);
  });
});

describe("a run that returns after the abort", () => {
  type Work = (context: HoldingSlotContext, done: Promise<void>) => unknown;

  /** Interrupts the first run, lets it end, and returns the attempts at its slot. */
  async function attemptsOf(work: Work, interrupt: (job: Job, client: Client) => Promise<void>): Promise<number[]> {
    const cluster = await StoreCluster.started();
    const runs: { slot: number; attempt: number }[] = [];
    const errors: unknown[] = [];
    const done = new Subject<void>();
    function run(context: HoldingSlotContext): unknown {
      runs.push({ slot: context.slot.getTime(), attempt: context.attempt });
      return runs.length === 1 ? work(context, firstValueFrom(done)) : undefined;
    }
    const options = { name: "invoices", anywhere: true, onError: (error: unknown) => errors.push(error) } as const;
    const client = await cluster.connect({ hasState: false });
    const job = onSchedule(client.store, "* * * * * *", run, options);
    await cluster.until(() => runs.length === 1);
    onSchedule((await cluster.connect({ hasState: false })).store, "* * * * * *", run, options);
    const interrupted = interrupt(job, client);
    await cluster.clock.advance(100);
    done.next();
    await cluster.run(interrupted);
    await cluster.clock.advance(8_000);
    expect(errors).toEqual([]);
    return runs.filter(({ slot }) => slot === runs[0]?.slot).map(({ attempt }) => attempt);
  }
  const stopJob = (job: Job): Promise<void> => job.stop();

  it.each<[string, Work]>([
    ["a promise", ({ signal }) => once(signal, "abort")],
    ["a promise that reads the signal late", (context, done) => done.then(() => context.signal.aborted)],
    ["a promise with a copy of its argument", (context) => once({ ...context }.signal, "abort")],
    ["a promise of a teardown", ({ signal }) => once(signal, "abort").then(() => () => undefined)],
    ["an Observable", ({ signal }) => fromEvent(signal, "abort").pipe(take(1))],
    ["a Subscription", ({ signal }) => fromEvent(signal, "abort").pipe(take(1)).subscribe()],
    [
      "a generator",
      async function* ({ signal }) {
        yield "first invoice";
        await once(signal, "abort");
      },
    ],
  ])("is repeated if it has taken the signal, as %s", async (_, work) => {
    expect(await attemptsOf(work, stopJob)).toEqual([1, 2]);
  });

  it("is repeated if it has taken the lock, and that has ended", async () => {
    const work: Work = ({ lock }) => once(lock.signal, "abort");
    expect(await attemptsOf(work, (_, { store }) => store.stop())).toEqual([1, 2]);
  });

  it.each<[string, Work]>([
    ["has not taken the signal", (_, done) => done],
    ["still holds the lock that it has taken", ({ lock }, done) => done.then(() => lock.held)],
    ["has released its lock by itself", ({ lock }, done) => done.then(() => lock.release())],
  ])("is finished if it %s", async (_, work) => {
    expect(await attemptsOf(work, stopJob)).toEqual([1]);
  });
});

describe("the entry of a clean stop", () => {
  const attempt = { name: "invoices", slot: 2, attempt: 1, term: 1 };
  const stop = (changes = {}): CoordinationCommand => ({
    type: "slots",
    format: 5,
    step: { type: "stopSlot", ...attempt, ...changes },
  });
  function machineAfter(...commands: CoordinationCommand[]): KvMachine {
    const machine = new KvMachine();
    machine.coordination.applyOfLeader({ type: "openSchedule", name: "invoices", slot: 1 }, 1, 1);
    machine.coordination.applyOfLeader({ type: "startSlot", ...attempt }, 1, 2);
    machine.apply(commands.map((command, at) => ({ index: 3 + at, term: 1, command })));
    return machine;
  }
  const stopsIn = (machine: KvMachine) => machine.coordination.schedules.get("invoices")?.cleanStops?.count;

  it("counts once, only for the latest attempt, and only until the slot ends", () => {
    const finish = { type: "slots", format: 2, step: { type: "finishSlot", name: "invoices", slot: 2 } } as const;
    expect(stopsIn(machineAfter(stop(), stop()))).toBe(1);
    expect(stopsIn(machineAfter(stop({ slot: 1 }), stop({ attempt: 2 }), stop({ term: 2 })))).toBeUndefined();
    expect(stopsIn(machineAfter(stop(), finish, stop({ attempt: 0 })))).toBeUndefined();
  });

  it("keeps its first byte, and its count survives a snapshot", async () => {
    const [machine, copy] = [machineAfter(stop()), new KvMachine()];
    expect(sessionCodec(msgpackCodec()).encode(stop() as never)[0]).toBe(15);
    await copy.restore(machine.snapshot());
    expect(stopsIn(copy)).toBe(1);
  });

  it.each([null, {}, { ...attempt, term: -1 }])("is not made from a client's %j", (stopped) => {
    expect(isScheduleRequest({ step: { type: "openSchedule", name: "invoices", slot: 1 }, stopped })).toBe(false);
  });
});
