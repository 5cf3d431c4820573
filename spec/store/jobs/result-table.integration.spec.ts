// Every kind of result, direct and through a promise, for everything that runs a function of the application.
import { Readable } from "node:stream";
import { Observable, type Observer, Subscription } from "rxjs";
import { type Job, JobError, onSchedule, pipeTransitions, whileHolding, whileLeader } from "../../../lib/index.js";
import { openTestStores } from "../../../lib/testing/index.js";

// Another library defines the symbol after rxraft's RxJS was loaded, and before a second copy is.
Object.assign(Symbol, { observable: Symbol("observable") });
let secondRxjs: { Observable: typeof Observable };
jest.isolateModules(() => (secondRxjs = jest.requireActual("rxjs")));

type Note = (word: string) => void;

const work = (note: Note) => (observer: Observer<unknown>) => {
  note("work");
  observer.next(1);
  return new Subscription(() => note("end"));
};
const foreign = (key: PropertyKey) => (note: Note) => ({ [key]: () => ({ subscribe: work(note) }) });
function* steps(note: Note) {
  note("work");
  yield 1;
}

/** What has happened, in order. `stop` is the call of `job.stop()`, and `it` the result itself as a value. */
type Cells = readonly [direct: string, throughPromise: string];
interface Row {
  readonly job: Cells;
  readonly subscribedJob: Cells;
  readonly schedule: Cells;
  readonly pipe: Cells;
}

const IGNORED = { schedule: ["stop", "stop"], pipe: ["delivered stop", "delivered stop"] } as const;
const NO_WORK: Row = { ...IGNORED, job: ["badResult stop", "stop"], subscribedJob: ["badResult stop", "it stop"] };
const DIRECT_TEARDOWN: Row = { ...IGNORED, job: ["stop end", "stop"], subscribedJob: ["stop end", "it stop"] };
const OBSERVABLE: Row = {
  job: ["stop", "work stop end"],
  subscribedJob: ["work 1 stop end", "work 1 stop end"],
  schedule: ["work stop end", "work stop end"],
  pipe: ["work stop end", "work stop end"],
};
const GENERATOR: Row = {
  job: ["work stop", "work stop"],
  subscribedJob: ["work 1 stop", "work 1 stop"],
  schedule: ["work stop", "work stop"],
  pipe: ["work delivered stop", "work delivered stop"],
};

const TABLE: readonly (readonly [kind: string, make: (note: Note) => unknown, Row])[] = [
  ["nothing", () => undefined, { ...IGNORED, job: ["stop", "stop"], subscribedJob: ["stop", "it stop"] }],
  ["a number", () => 7, NO_WORK],
  ["an object", () => ({}), NO_WORK],
  ["an array", () => [1], { ...IGNORED, job: ["stop", "stop"], subscribedJob: ["1 stop", "it stop"] }],
  [
    "a function",
    (note) => () => note("end"),
    {
      ...IGNORED,
      job: ["stop end", "stop end"],
      subscribedJob: ["stop end", "it stop end"],
      schedule: ["stop end", "stop end"],
    },
  ],
  ["a function with a parameter", (note) => (_: unknown) => note("end"), DIRECT_TEARDOWN],
  [
    "an object with unsubscribe",
    (note) => ({ unsubscribe: () => note("end") }),
    { ...DIRECT_TEARDOWN, schedule: ["stop end", "stop"] },
  ],
  [
    "a Subscription",
    (note) => new Subscription(() => note("end")),
    {
      job: ["stop end", "stop end"],
      subscribedJob: ["stop end", "it stop end"],
      schedule: ["stop end", "stop end"],
      pipe: ["end badResult stop", "end badResult stop"],
    },
  ],
  ["an Observable", (note) => new Observable(work(note)), OBSERVABLE],
  ["an Observable of a second RxJS", (note) => new secondRxjs.Observable(work(note)), OBSERVABLE],
  ["an Observable with Symbol.observable", foreign(Symbol.observable), OBSERVABLE],
  ["an Observable with @@observable", foreign("@@observable"), OBSERVABLE],
  [
    "an array with an Observable of another library",
    (note) => [foreign(Symbol.observable)(note)],
    { ...IGNORED, job: ["stop", "stop"], subscribedJob: ["object stop", "it stop"], pipe: OBSERVABLE.pipe },
  ],
  ["a generator", steps, GENERATOR],
  [
    "an async generator",
    async function* (note) {
      yield* steps(await Promise.resolve(note));
    },
    GENERATOR,
  ],
  [
    "a readable stream",
    (note) => Readable.from(steps(note)),
    {
      job: ["work stop", "stop"],
      subscribedJob: ["work 1 stop", "it stop"],
      schedule: ["work stop", "stop"],
      pipe: ["work delivered stop", "delivered stop"],
    },
  ],
];

const open = () => openTestStores({ ids: ["a"], initial: 0, reducer: (sum: number, add: number) => sum + add });
type Store = Awaited<ReturnType<typeof open>>["members"][number];
type Start = (store: Store, job: () => never, options: Parameters<typeof whileLeader>[2]) => Job;

const hold: Start = (store, job, options) => whileHolding(store, "job", job, options);
const pipeActions: Start = (store, job, options) =>
  pipeTransitions(store, "pipe", ([first]) => (first?.origin === "dispatch" ? job() : undefined), options);
const RUNNERS: readonly (readonly [name: string, column: keyof Row, Start])[] = [
  ["whileLeader", "job", whileLeader],
  ["whileLeader with a subscriber", "subscribedJob", whileLeader],
  ["whileHolding", "job", hold],
  ["whileHolding with a subscriber", "subscribedJob", hold],
  ["a schedule", "schedule", (store, job, options) => onSchedule(store, "* * * * *", job, options)],
  ["a pipe", "pipe", pipeActions],
];

describe.each(RUNNERS)("the result of %s", (_, column, start) => {
  async function traceOf(make: (note: Note) => unknown, isAsync: boolean): Promise<string> {
    await using cluster = await open();
    const store = await cluster.leader();
    const trace: string[] = [];
    const results: unknown[] = [];
    const run = (): unknown => {
      results.push(make((word) => trace.push(word)));
      return isAsync ? Promise.resolve(results[0]) : results[0];
    };
    const onError = (error: unknown) => trace.push(error instanceof JobError ? error.reason : String(error));
    const next = (value: unknown) => trace.push(value === results[0] ? "it" : value === 1 ? "1" : typeof value);
    const retry = { retryDelayMs: 600_000, maxRetryDelayMs: 600_000 };
    const job = start(store, run as () => never, { clock: cluster.clock, onError, ...retry });
    if (column === "subscribedJob") (job as Job & Observable<unknown>).subscribe({ next, error: onError });
    await store.dispatch(1);
    while (results.length === 0) await cluster.advance(1_000);
    await cluster.advance(5_000);
    if (store.metrics.value.application?.pipes?.[0]?.backlog === 0) trace.push("delivered");
    trace.push("stop");
    await Promise.all([job.stop(), cluster.advance(2_000)]);
    expect(results).toHaveLength(1);
    return trace.join(" ");
  }

  test.each(TABLE)("may be %s", async (_, make, row) => {
    expect([await traceOf(make, false), await traceOf(make, true)]).toEqual(row[column]);
  });
});
