import { pause } from "../../../lib/base/waits.js";
import { OverloadedError, type Pipe, type PipeContext, type PipeOptions, pipeTransitions } from "../../../lib/index.js";
import { NOTES, ServedCluster } from "../../ops/http/served-cluster.js";
import { ClientFixture } from "../../support/client-fixture.js";
import { defined } from "../../support/defined.js";
import { long, longButFirst } from "../../support/long.js";
import type { RolloutCluster } from "../../support/rollout-cluster.js";
import { catchWarnings } from "../../support/warnings.js";
import { type Member, numbers } from "./support.js";

let served: ServedCluster;
let stores: RolloutCluster;
let fixture: ClientFixture;
let calls: { texts: unknown[]; context: PipeContext }[];
/** The texts of the batches that have succeeded. */
let sent: unknown[];
let send: (texts: unknown[], context: PipeContext) => unknown;

beforeEach(async () => {
  [served, fixture, calls, sent, send] = [await ServedCluster.open(NOTES), new ClientFixture(), [], [], () => null];
  ({ stores } = served);
  const first = pipeOn("a");
  await stores.until(() => sent.length > 0);
  await stores.run(first.stop());
  [calls, sent] = [[], []];
});
afterEach(() => {
  fixture.close();
  served.close();
});

function pipeOn(id: string, options?: PipeOptions) {
  return pipeTransitions(
    stores.store(id) as Member,
    "mail",
    async (batch, context) => {
      const texts = batch.map(({ action }) => action?.[1]);
      calls.push({ texts, context });
      await send(texts, context);
      sent.push(...texts);
    },
    { onError: () => undefined, ...options },
  );
}

/** Resolves with the ids. */
async function write(...texts: string[]) {
  const results = await stores.run(Promise.all(texts.map((text) => stores.store("a").dispatch(["add", text]))));
  return results.map(({ index }) => `${index}:1`);
}

const fail = () => Promise.reject(new Error("550 no such user"));
const hang = () => new Promise(() => undefined);
const pipeProblems = () =>
  stores.running.flatMap(({ metrics }) => defined(metrics.value.problems)).filter(({ subject }) => subject === "mail");

describe.each<[string, (pipe: Pipe) => Promise<unknown>]>([
  ["a pipe", (pipe) => pipe.stop()],
  ["a pipe's store", () => stores.store("a").stop()],
  ["a pipe and its store at once", (pipe) => Promise.all([pipe.stop(), stores.store("a").stop()])],
])("the stop of %s", (_, stop) => {
  async function stopDuringBatch() {
    let finish = (): void => undefined;
    send = (_, { signal }) =>
      new Promise<void>((resolve) => signal.addEventListener("abort", (finish = () => resolve())));
    await write("1", "2");
    const pipe = pipeOn("a");
    await stores.until(() => calls.length > 0);
    send = () => null;
    return { stopping: stop(pipe), finish, ...defined(calls[0]).context };
  }

  it("saves the batch that succeeds meanwhile, and begins no other", async () => {
    const { stopping, finish } = await stopDuringBatch();
    finish();
    await stores.run(stopping);
    expect(sent).toEqual(["1"]);
    pipeOn("b");
    await stores.settle(500);
    expect(sent).toEqual(["1", "2"]);
  });

  it.each([
    ["after a second", () => stores.clock.advance(1_000)],
    ["although the clock stands still", (signal: AbortSignal) => pause(Infinity, stores.clock, signal)],
  ])("aborts the signal %s, and the batch comes again", async (_, wait) => {
    const { stopping, signal } = await stopDuringBatch();
    expect(signal.aborted).toBe(false);
    await wait(signal);
    expect(signal.aborted).toBe(true);
    await stores.run(stopping);
    pipeOn("b");
    await stores.settle(500);
    expect(sent).toEqual(["1", "1", "2"]);
  });

  it("aborts at once if the lock ends meanwhile", async () => {
    const { stopping, signal, lock } = await stopDuringBatch();
    void lock.release();
    expect(signal.aborted).toBe(true);
    await stores.run(stopping);
  });

  it("aborts at once without a running batch", async () => {
    const pipe = pipeOn("a");
    await write("1");
    await stores.settle(100);
    const stopping = stop(pipe);
    expect(calls[0]?.context.signal.aborted).toBe(true);
    await stores.run(stopping);
  });
});

it("a failing batch never grows, is halved also under a new lock, and successes restore its size", async () => {
  send = () => calls.length <= 4 && fail();
  await write(...numbers(8));
  pipeOn("a", { maxBatch: 10 });
  await stores.until(() => calls.length > 0);
  await write(...numbers(36).slice(8));
  await stores.settle(15_000);
  expect(calls.map(({ texts }) => texts.length)).toEqual([8, 8, 4, 2, 1, 1, 2, 4, 8, 10, 10]);
  expect(calls.map(({ context }) => context.attempt)).toEqual([1, 2, 3, 4, 5, 1, 1, 1, 1, 1, 1]);
  expect([new Set(calls.map(({ context }) => context.fencingToken)).size, sent]).toEqual([2, numbers(36)]);
});

describe("the problem of a stuck pipe", () => {
  longButFirst(it.each)([
    ["fails", fail, 60_000],
    ["hangs", hang, 300_000],
  ])("begins if the consumer %s, and outlasts the holder", async (_, trouble, afterMs) => {
    using warnings = catchWarnings(/RXRAFT_PIPE_STUCK/);
    send = trouble;
    for (const id of "abc") pipeOn(id);
    const [[id], time] = [await write("typo"), stores.clock.wallTime()];
    await stores.settle(afterMs - 2_000);
    expect(pipeProblems()).toEqual([]);
    await stores.settle(5_000);
    const stuck = {
      code: "pipeStuck",
      message: expect.stringContaining(defined(id)),
      sinceTime: expect.closeTo(time, -3),
    };
    expect(pipeProblems()).toMatchObject([stuck, stuck, stuck]);
    expect((await served.during(fixture.http.send("GET", `${served.url("a")}/readyz`, {}))).status).toBe(200);
    const holder = defined(stores.running.find(({ metrics }) => metrics.value.application?.locksHeld === 1));
    stores.crash(holder.node.id);
    await stores.settle(20_000);
    expect([pipeProblems(), warnings.length]).toMatchObject([[stuck, stuck], 3]);
  });

  long(it)("doesn't begin after a hiccup, with a slow consumer, or on a member that is cut off", async () => {
    send = () => (calls.length < 4 ? fail() : calls.length > 4 && pause(70_000, stores.clock));
    await write(...numbers(6));
    await stores.settle(1_500);
    stores.network.isolate("c");
    await stores.settle();
    pipeOn("a");
    await stores.settle(320_000);
    expect([sent.length, stores.eventsOf("ProblemsReported").filter(({ code }) => code.startsWith("pipe"))]).toEqual([
      5,
      [],
    ]);
  });
});

describe("rxraft skip-transition", () => {
  const skip = (id: string | undefined, name = "mail") =>
    served.during(fixture.run("skip-transition", [name, defined(id)], [served.url("c")]));

  describe.each([
    ["fails", fail],
    ["hangs and ignores its signal", hang],
  ])("with a consumer that %s", (_, trouble) => {
    async function getStuck(members: string, maxBatch: number) {
      send = (texts) => texts.includes("typo") && trouble();
      const ids = await write("ann", "bob", "typo", "cleo", "dan");
      for (const id of members) pipeOn(id, { maxBatch, retryDelayMs: 600_000 });
      await stores.settle(1_500);
      return ids;
    }

    it.each([
      ["a", 1],
      ["a", 100],
      ["abc", 100],
    ])("skips exactly one value of a pipe on %s with maxBatch %i", async (members, maxBatch) => {
      const ids = await getStuck(members, maxBatch);
      expect(await skip(ids[2])).toMatchObject({ code: 0 });
      await stores.settle(500);
      expect(sent).toEqual(["ann", "bob", "cleo", "dan"]);
    });

    it("delivers a good value at the head of the batch, and names the bad one", async () => {
      const ids = await getStuck("ab", 100);
      expect((await skip(ids[0])).error).toContain(`is already past ${ids[0]}; its next transition is ${ids[2]}`);
      expect(sent).toEqual(["ann", "bob"]);
    });
  });

  it("keeps a slow value at the head of a hanging batch, and skips the one that then hangs alone", async () => {
    using _warnings = catchWarnings(/RXRAFT_PIPE_STUCK/);
    send = async (texts, { signal }) => {
      await (texts.includes("typo") ? hang() : pause(20_000, stores.clock, signal));
      signal.throwIfAborted();
    };
    const skipAsAdvised = () => skip(/mail (\S+)`/.exec(defined(pipeProblems()[0]).nextStep)?.[1]);
    await write("ann", "typo", "bob");
    pipeOn("a", { maxBatch: 100 });
    await stores.settle(305_000);
    for (const _ of [1, 2])
      expect(await skipAsAdvised()).toMatchObject({ code: 1, error: expect.stringContaining("a batch of its own") });
    await stores.settle(325_000);
    expect(await skipAsAdvised()).toMatchObject({ code: 0 });
    await stores.settle(21_000);
    expect(sent).toEqual(["ann", "bob"]);
  });

  it("skips the head of a batch once it has failed alone", async () => {
    send = (texts) => texts.includes("typo") && fail();
    const [id] = await write("typo", "ann");
    for (const id of "ab") pipeOn(id, { maxBatch: 100, retryDelayMs: 600_000 });
    await stores.settle(500);
    expect(await skip(id)).toMatchObject({ code: 0 });
    await stores.settle(500);
    expect(sent).toEqual(["ann"]);
  });

  it("keeps the head of a batch whose holder has crashed", async () => {
    send = hang;
    const [id] = await write("ann", "typo");
    pipeOn("b", { maxBatch: 100 });
    await stores.settle(500);
    stores.crash("b");
    await stores.settle(2_000);
    expect((await skip(id)).error).toContain("nothing was skipped");
  });

  it("refuses the value for a gap", async () => {
    using _warnings = catchWarnings(/RXRAFT_PIPE/);
    send = fail;
    pipeOn("a", { maxBacklogBytes: 4096, onOverflow: "dropOldest" });
    await stores.settle(500);
    await write(...numbers(12, 380));
    await stores.settle(2_000);
    const id = stores.store("c").metrics.value.application?.pipes?.[0]?.nextId;
    expect((await skip(id)).error).toContain('of the gap "overflow"');
  });

  it("works while the pipe refuses writes", async () => {
    using _warnings = catchWarnings(/RXRAFT_PIPE/);
    send = (texts) => texts.includes("typo") && fail();
    for (const id of "abc") pipeOn(id, { maxBacklogBytes: 4096 });
    await stores.settle(500);
    const [id] = await write("typo");
    await expect(write(...numbers(12, 380))).rejects.toThrow(OverloadedError);
    await stores.settle(2_000);
    expect(await skip(id)).toMatchObject({ code: 0 });
    await stores.settle(5_000);
    expect(await write("ann".padEnd(380))).toHaveLength(1);
  });

  it("needs no holder, and outlasts a crash of all members", async () => {
    const [id] = await write("typo", "ann");
    expect(await skip(id)).toMatchObject({ code: 0 });
    for (const id of "abc") stores.crash(id);
    await Promise.all(stores.ids.map((id) => stores.start(id, NOTES)));
    pipeOn("b");
    await stores.settle();
    expect(sent).toEqual(["ann"]);
  });

  it("refuses a later value, an unknown one, a malformed id and an unknown pipe, and skips nothing", async () => {
    const [first, second] = await write("ann", "bob");
    expect((await skip(second)).error).toContain(`before ${second}; its next transition is ${first}`);
    expect((await skip("9999:1")).error).toContain("has no transition 9999:1");
    expect(await skip("17")).toMatchObject({ code: 2, error: expect.stringContaining("such as 17:1") });
    expect((await skip(first, "other")).error).toContain('no pipe "other"');
    pipeOn("a");
    await stores.settle(500);
    expect(sent).toEqual(["ann", "bob"]);
  });
});
