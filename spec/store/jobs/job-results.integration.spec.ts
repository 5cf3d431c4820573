import { PassThrough } from "node:stream";
import {
  concat,
  config,
  defer,
  finalize,
  merge,
  NEVER,
  type Observable,
  of,
  Subject,
  Subscription,
  throwError,
} from "rxjs";
import { type JobContext, JobError, onSchedule, whileLeader } from "../../../lib/index.js";
import { body, deposedIn, electedIn } from "../../support/events.js";
import { FakeNode } from "../../support/fake-node.js";
import { ManualClock } from "../../support/manual-clock.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { recorded } from "../../support/recorded.js";
import { SessionCluster } from "../../support/session-cluster.js";

let trace: string[];
const onError = (error: unknown) => trace.push(error instanceof JobError ? error.reason : String(error));
beforeEach(() => (trace = []));

describe("what the job of whileLeader returns", () => {
  let node: FakeNode;
  let clock: ManualClock;
  const start = (job: (context: JobContext) => unknown) => whileLeader(node, job as () => never, { clock, onError });
  const sleep = (ms: number) => new Promise<void>((resolve) => clock.schedule(ms, resolve));
  async function elect(term: number): Promise<void> {
    if (term > 1) node.turn(...deposedIn(term - 1));
    node.turn(
      body("EntriesApplied", { to: { index: term - 1, term: term - 1 } }),
      ...electedIn(term, { index: term, term }),
    );
    await clock.settle();
  }
  async function* ticks({ term }: JobContext): AsyncGenerator<number> {
    trace.push(`start ${term}`);
    try {
      for (;;) yield await sleep(100).then(() => term);
    } finally {
      trace.push(`end ${term}`);
    }
  }

  beforeEach(() => {
    [node, clock] = [new FakeNode(), new ManualClock()];
    node.turn(body("NodeStarted", { term: 0 }));
  });

  test("a generator runs without a subscriber, and the next run waits for its end", async () => {
    const job = start(ticks);
    await elect(1);
    await elect(2);
    expect(trace).toEqual(["start 1"]);
    const late = recorded(job);
    await clock.advance(200);
    expect([trace, late.notes]).toEqual([["start 1", "end 1", "start 2"], [2]]);
  });

  test("a generator's error goes to its subscriber if it has one, and otherwise to onError", async () => {
    function* failing(): Generator<string> {
      yield "value";
      throw new Error("no");
    }
    const { notes } = recorded(start(failing));
    start(failing);
    await elect(1);
    await clock.advance(1_000);
    expect([notes, trace]).toEqual([
      ["value", "error: no"],
      ["Error: no", "Error: no"],
    ]);
  });

  test.each<[string, (end: () => void) => unknown]>([
    ["a Subscription", (end) => new Subscription(end)],
    ["a promise of a Subscription", (end) => Promise.resolve(new Subscription(end))],
    ["an object with unsubscribe", (unsubscribe) => ({ unsubscribe })],
    ["a function", (end) => end],
    ["a promise of a function", (end) => Promise.resolve(end)],
  ])("%s ends the work with the leadership, and subscribers share the work", async (_, teardown) => {
    const job = start(({ term }) => {
      trace.push(`start ${term}`);
      return teardown(() => trace.push(`end ${term}`));
    });
    await elect(1);
    await clock.advance(100_000);
    recorded(job);
    recorded(job);
    await elect(2);
    await job.stop();
    expect(trace).toEqual(["start 1", "end 1", "start 2", "end 2"]);
  });

  test("the next run waits for an async teardown, whose error is reported", async () => {
    start(({ term }) => {
      trace.push(`start ${term}`);
      return () => sleep(100).then(() => Promise.reject(new Error("no")));
    });
    await elect(1);
    await elect(2);
    expect(trace).toEqual(["start 1"]);
    await clock.advance(100);
    expect(trace).toEqual(["start 1", "Error: no", "start 2"]);
  });

  test("a teardown that arrives after the abort is called, and the next run and stop wait for it", async () => {
    const job = start(async ({ term }) => {
      trace.push(`start ${term}`);
      await sleep(100);
      return () => sleep(100).then(() => trace.push(`end ${term}`));
    });
    await elect(1);
    await elect(2);
    await clock.advance(250);
    void job.stop().then(() => trace.push("stopped"));
    await clock.advance(200);
    expect(trace).toEqual(["start 1", "end 1", "start 2", "end 2", "stopped"]);
  });

  test("the error of an async job's Observable goes to onError, and the job starts again", async () => {
    start(() => Promise.resolve(throwError(() => new Error("no"))));
    await elect(1);
    await clock.advance(1_000);
    expect(trace).toEqual(["Error: no", "Error: no"]);
  });

  test("an async job's Observable that arrives after the abort doesn't run", async () => {
    const job = start(() => sleep(100).then(() => defer(() => of(trace.push("work")))));
    await elect(1);
    const stopped = outcomeOf(job.stop());
    await clock.advance(100);
    expect([trace, stopped.state]).toEqual([[], "resolved"]);
  });

  test("an async job's Observable runs once, and early and late subscribers get its values", async () => {
    const values = new Subject<number>();
    const work = () =>
      Promise.resolve(defer(() => (trace.push("start"), values)).pipe(finalize(() => trace.push("end"))));
    const job = whileLeader(node, work);
    const early = [recorded(job), recorded(job)];
    await elect(1);
    values.next(1);
    const late = recorded(job);
    await elect(2);
    values.next(2);
    await job.stop();
    expect(trace).toEqual(["start", "end", "start", "end"]);
    expect([...early, late].map(({ notes }) => notes)).toEqual([
      [1, 2, "complete"],
      [1, 2, "complete"],
      [2, "complete"],
    ]);
  });

  test("the error of an async job's Observable goes to onError, and its subscriber stays", async () => {
    const { notes } = recorded(
      start(() =>
        Promise.resolve(
          concat(
            of(1),
            throwError(() => new Error("no")),
          ),
        ),
      ),
    );
    await elect(1);
    await clock.advance(1_000);
    expect([notes, trace]).toEqual([
      [1, 1],
      ["Error: no", "Error: no"],
    ]);
  });

  test.each([false, true])(
    "an async job's generator runs, and the next run waits for it (subscriber: %s)",
    async (subscribes) => {
      const job = start((context) => Promise.resolve(ticks(context)));
      const notes = subscribes ? recorded(job).notes : [];
      await elect(1);
      await clock.advance(100);
      await elect(2);
      expect(trace).toEqual(["start 1"]);
      await clock.advance(200);
      expect([trace, notes]).toEqual([["start 1", "end 1", "start 2"], subscribes ? [1, 2] : []]);
    },
  );

  test("the values of an async job have the type of what its Observable or generator emits", async () => {
    const jobs: Observable<number>[] = [
      whileLeader(node, () => Promise.resolve(of(1))),
      whileLeader(node, () => Promise.resolve(2)),
      whileLeader(node, (context) => Promise.resolve(ticks(context))),
    ];
    const { notes } = recorded(merge(...jobs));
    await elect(1);
    await clock.advance(100);
    expect(notes.toSorted()).toEqual([1, 1, 2]);
  });

  test("a Subject is a stream, although it has unsubscribe", async () => {
    const subject = new Subject<string>();
    const { notes } = recorded(whileLeader(node, () => subject));
    await elect(1);
    subject.next("value");
    expect(notes).toEqual(["value"]);
  });

  test.each([false, true])("anything else is reported once, and not run again (subscriber: %s)", async (subscribes) => {
    const job = start(({ signal }) => {
      signal.addEventListener("abort", () => trace.push("abort"));
      return trace.push("start");
    });
    if (subscribes) job.subscribe({ error: onError });
    await elect(1);
    await clock.advance(100_000);
    await elect(2);
    expect(trace.toSorted()).toEqual(["abort", "badResult", "start"]);
  });

  test("stop reports a run that ignores its signal for ten seconds", async () => {
    const job = start(() => sleep(20_000));
    await elect(1);
    const stopped = outcomeOf(job.stop());
    await clock.advance(9_999);
    expect(trace).toEqual([]);
    await clock.advance(1);
    expect([trace, stopped.state]).toEqual([["stuck"], "pending"]);
  });

  test("the compiler accepts a teardown", () => {
    void (() => [whileLeader(node, () => NEVER.subscribe()), whileLeader(node, () => () => undefined)]);
  });
});

describe("what a scheduled job returns", () => {
  let cluster: SessionCluster;
  beforeEach(async () => (cluster = await SessionCluster.of({ ids: ["a"] })));
  afterEach(() => cluster.stop());

  /** Starts a schedule for every tenth second, and waits for its first run. */
  async function schedule(job: () => unknown) {
    const { node, clock } = await cluster.leader();
    const traced = () => (trace.push("run"), job());
    const started = onSchedule(node, "*/10 * * * * *", traced, { clock, onError, catchUpMs: Infinity });
    await cluster.until(() => trace.length > 0, "the first run");
    return started;
  }

  test("a generator is read to its end", async () => {
    await schedule(async function* () {
      for (const word of ["one", "two"]) yield trace.push(await Promise.resolve(word));
    });
    expect(trace).toEqual(["run", "one", "two"]);
  });

  test.each<[string, (subscription: Subscription) => unknown]>([
    ["a Subscription", (subscription) => subscription],
    ["a promise of a Subscription", (subscription) => Promise.resolve(subscription)],
  ])("%s keeps the next slot waiting, and is unsubscribed by the abort", async (_, wrap) => {
    let subscription = Subscription.EMPTY;
    const job = await schedule(() => wrap((subscription = new Subscription(() => trace.push("end")))));
    await cluster.clock.advance(15_000);
    subscription.unsubscribe();
    await cluster.clock.advance(100);
    await job.stop();
    expect(trace).toEqual(["run", "end", "run", "end"]);
  });

  test("a function is called before the next run, and when the job stops", async () => {
    const job = await schedule(() => () => trace.push("end"));
    await cluster.clock.advance(9_000);
    expect(trace).toEqual(["run"]);
    await cluster.clock.advance(1_100);
    await job.stop();
    expect(trace).toEqual(["run", "end", "run", "end"]);
  });

  test.each([
    ["a number", 1],
    ["an object", {}],
    ["an array", [1]],
    ["a function with a parameter", (word: string) => trace.push(word)],
    ["the destination of a pipe", new PassThrough()],
  ])("%s finishes the slot without a report", async (_, result) => {
    await schedule(() => result);
    await cluster.clock.advance(10_100);
    expect(trace).toEqual(["run", "run"]);
  });

  test("a promise that keeps the next slot waiting for a minute is reported once", async () => {
    await schedule(() => new Promise(() => undefined));
    await cluster.clock.advance(69_900);
    expect(trace).toEqual(["run"]);
    await cluster.clock.advance(200);
    expect(trace).toEqual(["run", "stuck"]);
    await cluster.clock.advance(100_000);
    expect(trace).toEqual(["run", "stuck"]);
  });
});

describe("a subscriber of whileLeader without an error handler", () => {
  let cluster: SessionCluster;
  beforeEach(async () => (cluster = await SessionCluster.of({ ids: ["a"] })));
  afterEach(() => ((config.onUnhandledError = null), cluster.stop()));

  test("has its exceptions counted, like every listener of the node", async () => {
    const { node, clock } = await cluster.leader();
    config.onUnhandledError = onError;
    whileLeader(node, () => of(1, 2), { clock }).subscribe(() => {
      throw new Error("a bug");
    });
    await cluster.until(() => node.metrics.value.counters.subscriberErrors === 2, "both exceptions");
    expect(trace).toEqual(["Error: a bug"]);
  });

  test("leaves the error of the job to RxJS", async () => {
    const { node, clock } = await cluster.leader();
    const unhandled = new Promise((resolve) => (config.onUnhandledError = resolve));
    whileLeader(node, () => throwError(() => "the job failed"), { clock }).subscribe();
    await cluster.clock.advance(1_000);
    expect([await unhandled, node.metrics.value.counters.subscriberErrors]).toEqual(["the job failed", 0]);
  });
});
