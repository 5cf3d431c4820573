import { once } from "node:events";
import { setTimeout } from "node:timers/promises";
import { defer, NEVER } from "rxjs";
import { type JobContext, type JobOptions, ProposalIndeterminateError, whileLeader } from "../../../lib/index.js";
import { defined } from "../../support/defined.js";
import { body, deposedIn, electedIn } from "../../support/events.js";
import { FakeNode } from "../../support/fake-node.js";
import { ManualClock } from "../../support/manual-clock.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { recorded } from "../../support/recorded.js";

describe("whileLeader with an async job", () => {
  const failure = new Error("the database is down");
  let node: FakeNode;
  let clock: ManualClock;
  let errors: unknown[];
  let options: JobOptions;
  let runs: (JobContext & { resolve(value: string): void; reject(error: Error): void })[];
  /** This function is not `async`, like an async function that was compiled for an old target. */
  const job = (context: JobContext) => new Promise((resolve, reject) => runs.push({ ...context, resolve, reject }));
  const lastRun = () => defined(runs.at(-1));
  async function elect(term: number): Promise<void> {
    if (term > 1) node.turn(...deposedIn(term - 1));
    node.turn(
      body("EntriesApplied", { to: { index: term - 1, term: term - 1 } }),
      ...electedIn(term, { index: term, term }),
    );
    await clock.settle();
  }

  beforeEach(() => {
    [node, clock, errors, runs] = [new FakeNode(), new ManualClock(), [], []];
    options = { clock, onError: (error) => errors.push(error) };
    node.turn(body("NodeStarted", { term: 0 }));
  });
  afterEach(() => jest.restoreAllMocks());

  test("early and late subscribers share one run, which ends when the last subscriber leaves", async () => {
    const results = whileLeader(node, job, options);
    const [first, second] = [recorded(results), recorded(results)];
    await elect(1);
    const late = recorded(results);
    first.subscription.unsubscribe();
    lastRun().resolve("done");
    await clock.settle();
    expect([runs.length, second.notes, late.notes]).toEqual([1, ["done"], ["done"]]);
    second.subscription.unsubscribe();
    expect(lastRun().signal.aborted).toBe(false);
    late.subscription.unsubscribe();
    expect(lastRun().signal.aborted).toBe(true);
  });

  test("the job starts without a subscriber, and its signal aborts with the leadership, even after it has returned", async () => {
    whileLeader(node, job, options);
    await elect(1);
    lastRun().resolve("done");
    await clock.advance(100_000);
    expect(runs.map(({ signal }) => signal.aborted)).toEqual([false]);
    node.turn(...deposedIn(1));
    expect(lastRun().signal.aborted).toBe(true);
  });

  test("the next run waits for the previous run, whose late error is reported", async () => {
    whileLeader(node, job, options);
    for (const term of [1, 2, 3]) await elect(term);
    await clock.advance(10_000);
    expect(runs).toHaveLength(1);
    lastRun().reject(failure);
    await clock.advance(100_000);
    expect(errors).toEqual([expect.objectContaining({ reason: "stuck" }), failure]);
    expect(runs.map(({ fencingToken }) => fencingToken)).toEqual([1, 3]);
  });

  test.each([
    ["rejects", () => Promise.reject(failure)],
    [
      "throws",
      () => {
        throw failure;
      },
    ],
  ])("a job that %s starts again after growing pauses", async (_, failing) => {
    const times: number[] = [];
    const start = clock.now();
    whileLeader(node, failing, { clock, maxRetryDelayMs: 3_000, onError: () => times.push(clock.now() - start) });
    await elect(1);
    await clock.advance(10_000);
    expect(times).toEqual([0, 1_000, 3_000, 6_000, 9_000]);
    node.stop();
    expect(clock.pendingTimers).toBe(0);
  });

  test("a failure aborts the signal of its run, and a long run resets the pause", async () => {
    whileLeader(node, job, options);
    await elect(1);
    for (const durationMs of [0, 61_000]) {
      await clock.advance(durationMs);
      lastRun().reject(failure);
      await clock.advance(1_000);
    }
    expect(runs.map(({ signal }) => signal.aborted)).toEqual([true, true, false]);
  });

  test.each([
    ["is missing", {}, []],
    ["fails", { onError: () => Promise.reject(new Error("no logger")) }, ["no logger"]],
  ])("an error goes to the console if onError %s", async (_, handler, others) => {
    const print = jest.spyOn(console, "error").mockImplementation(() => undefined);
    whileLeader(node, () => Promise.reject(failure), { clock, ...handler });
    await elect(1);
    expect(print.mock.calls.map(String)).toEqual(
      [failure.message, ...others].map((text): unknown => expect.stringContaining(`Error: ${text}\n    at `)),
    );
  });

  test("the abort itself is not reported", async () => {
    const jobs = [
      whileLeader(node, ({ signal }) => setTimeout(1e9, null, { signal }), options),
      whileLeader(node, ({ signal }) => once(signal, "abort").then(() => signal.throwIfAborted()), options),
    ];
    await elect(1);
    await Promise.all(jobs.map((each) => each.stop()));
    expect(errors).toEqual([]);
  });

  test.each([
    ["aborted", "the job's signal", 0],
    ["aborted", "another signal", 1],
    ["timeout", "its time limit", 1],
  ] as const)("after the abort, a write that ends as %s by %s causes %i reports", async (reason, by, count) => {
    const stopped = whileLeader(node, job, options);
    await elect(1);
    const stopping = stopped.stop();
    const cause: unknown = by === "the job's signal" ? lastRun().signal.reason : new Error(by);
    lastRun().reject(new ProposalIndeterminateError(reason, { cause }));
    await stopping;
    expect(errors).toHaveLength(count);
  });

  test("a failure of the node aborts the job, and is reported instead of thrown", async () => {
    whileLeader(node, job, options);
    await elect(1);
    node.fail(failure);
    expect([lastRun().signal.aborted, errors]).toEqual([true, [failure]]);
  });

  test("stop waits for the run, and no run follows", async () => {
    const started = whileLeader({ node }, job, options);
    await elect(1);
    const stopped = outcomeOf(started.stop());
    await clock.settle();
    expect(stopped.state).toBe("pending");
    lastRun().resolve("done");
    await elect(2);
    expect(stopped.state).not.toBe("pending");
    expect(runs).toHaveLength(1);
  });

  test("a late subscriber shares the run, and ends the job when it leaves", async () => {
    const started = whileLeader(node, job, options);
    await elect(1);
    const { notes, subscription } = recorded(started);
    lastRun().resolve("done");
    await clock.settle();
    subscription.unsubscribe();
    expect(notes).toEqual(["done"]);
    expect(runs.map(({ signal }) => signal.aborted)).toEqual([true]);
  });

  test("an Observable job still waits for a subscriber", async () => {
    const work = jest.fn(() => NEVER);
    const values = whileLeader(node, () => defer(work));
    await elect(1);
    expect(work).toHaveBeenCalledTimes(0);
    values.subscribe();
    expect(work).toHaveBeenCalledTimes(1);
  });

  test("wrong arguments are refused at once", () => {
    expect(() => whileLeader(Promise.resolve(node) as never, job)).toThrow("await");
    expect(() => whileLeader(node, job, { onErorr: job } as never)).toThrow("onError");
    expect(() => whileLeader(node, job, { retryDelayMs: 2 ** 31 })).toThrow("retryDelayMs");
  });
});
