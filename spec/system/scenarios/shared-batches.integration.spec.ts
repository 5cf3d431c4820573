import { CommandTooLargeError, OverloadedError, ProposalIndeterminateError, ProposalRejectedError } from "rxraft";
import type { ForwardRequest } from "../../../lib/base/ports.js";
import { CommandBatch } from "../../../lib/node/engine/calls/command-batch.js";
import { hasCommands, joinCommands } from "../../../lib/node/engine/calls/joined-commands.js";
import { long } from "../../support/long.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { type Member, ThreadedCluster, type ThreadedOptions } from "../../support/threaded-cluster.js";

const wordsOf = (count: number): string[] => Array.from({ length: count }, (_, at) => `w${at}`);

describe.each([true, false])("commands that travel together, with `isolate: %p`", (isolate) => {
  let cluster: ThreadedCluster;
  let [leader, follower] = [] as unknown as [Member, Member];
  let requests: ForwardRequest[];

  async function start(settings?: ThreadedOptions<string, number>["settings"]): Promise<void> {
    cluster = new ThreadedCluster({ isolate, ...(settings && { settings }) });
    [leader, follower] = await cluster.start();
    requests = [];
    cluster.network.intercept((_from, _to, message) => {
      if (message.type === "forwardRequest" && hasCommands(message)) requests.push(message);
      return "deliver";
    });
  }
  const applied = () => cluster.result(leader.node.read("all"));

  it("share a request, whatever their signals and time limits, and each gets its own result", async () => {
    await start();
    const words = wordsOf(100);
    const calls = words.map((word, at) =>
      follower.node.propose(word, { signal: new AbortController().signal, timeoutMs: 1_000 + (at >> 4) }),
    );
    const results = await cluster.result(Promise.all(calls));
    expect(results.map(({ value }) => value)).toEqual(words.map((_, at) => at + 1));
    expect([requests.length, await applied()]).toEqual([1, words]);
    expect(follower.node.metrics.value.counters.proposalsForwarded).toBe(100);
  });

  it("leave out a command that is aborted before they leave, and go on without a caller who aborts later", async () => {
    await start();
    const [early, late] = [new AbortController(), new AbortController()];
    const signals = [undefined, early.signal, late.signal, undefined];
    const outcomes = signals.map((signal, at) =>
      outcomeOf(follower.node.propose(`w${at}`, { ...(signal && { signal }) })),
    );
    early.abort("early");
    cluster.network.setFaults({ delayMs: [5, 5] });
    await cluster.clock.advance(1);
    late.abort("late");
    await cluster.clock.advance(0);
    expect(outcomes[2]?.error).toBeInstanceOf(ProposalIndeterminateError);
    await cluster.clock.advance(100);
    expect(outcomes).toMatchObject([{ value: { value: 1 } }, { error: "early" }, {}, { value: { value: 3 } }]);
    expect(await applied()).toEqual(["w0", "w2", "w3"]);
  });

  it("stop counting towards the limits once all their callers have aborted", async () => {
    await start(() => ({ maxPendingProposals: 2 }));
    cluster.network.setFaults({ delayMs: [40, 40] });
    const controllers = [new AbortController(), new AbortController()];
    const outcomes = controllers.map(({ signal }, at) => outcomeOf(follower.node.propose(`w${at}`, { signal })));
    await cluster.clock.advance(1);
    controllers.forEach((controller, at) => controller.abort(at));
    await cluster.clock.advance(5);
    expect(outcomes.map(({ error }) => error)).toMatchObject([0, 1].map((cause) => ({ reason: "aborted", cause })));
    expect((await cluster.result(follower.node.propose("next"))).value).toBe(3);
  });

  it("never leave the queue for the leader once all their callers have aborted", async () => {
    await start();
    cluster.network.setFaults({ delayMs: [40, 40] });
    const window = wordsOf(3_000).map((word) => follower.node.propose(word));
    await cluster.clock.advance(1);
    const controllers = [new AbortController(), new AbortController()];
    for (const { signal } of controllers) outcomeOf(follower.node.propose("aborted", { signal }));
    await cluster.clock.advance(1);
    for (const controller of controllers) controller.abort();
    await cluster.result(Promise.all(window));
    expect(await applied()).not.toContain("aborted");
  });

  it("take effect as far as the leader has room, and the others are refused", async () => {
    await start(() => ({ maxUncommittedBytes: 200 }));
    const words = wordsOf(200);
    const outcomes = words.map((word, at) => outcomeOf(follower.node.propose(word, { timeoutMs: 1_000 + (at >> 4) })));
    await cluster.clock.advance(100);
    const accepted = words.filter((_, at) => outcomes[at]?.state === "resolved");
    expect(outcomes.slice(accepted.length).every(({ error }) => error instanceof OverloadedError)).toBe(true);
    expect([accepted.length > 1, accepted.length < 200, await applied()]).toEqual([true, true, accepted]);
  });

  it("tell only the caller whose command is too large for the leader; the others may try again", async () => {
    await start((id) => ({ maxCommandBytes: id === "a" ? 1_000 : 2_000 }));
    const [a, b] = cluster.members as [Member, Member];
    await cluster.result(leader.node.transferLeadership("a").catch(() => undefined));
    await cluster.until(() => b.node.metrics.value.leaderId === a.node.id);
    const calls = [b.node.propose("small", { timeoutMs: 500 }), b.node.propose("x".repeat(1_500))].map(outcomeOf);
    await cluster.clock.advance(100);
    expect(calls.map(({ error }) => (error as Error).constructor)).toEqual([
      ProposalRejectedError,
      CommandTooLargeError,
    ]);
  });

  it("travel singly if they are traced", async () => {
    await start();
    const traceparent = `00-${"a".repeat(32)}-${"b".repeat(16)}-01`;
    await cluster.result(Promise.all(wordsOf(3).map((word) => follower.node.propose(word, { traceparent }))));
    expect(requests).toMatchObject(wordsOf(3).map(() => ({ operation: "propose", traceparent })));
  });

  it.each([[[0]], [[0, 0, 0, 0, 9, 1]], [[...joinCommands([Uint8Array.of(0xa0), Uint8Array.of(0xa0)]).payload, 7]]])(
    "are refused whole if their request is malformed: %j",
    async (bytes) => {
      await start();
      const send = cluster.transports.get(follower.node.id);
      const replies: unknown[] = [];
      cluster.network.intercept(
        (_from, _to, message) => (message.type === "forwardReply" && replies.push(message), "deliver"),
      );
      const payload = Uint8Array.from(bytes);
      send?.send(leader.node.id, { type: "forwardRequest", id: 77, operation: "admin", payload, timeoutMs: 100 });
      send?.flush();
      await cluster.clock.advance(10);
      expect(replies).toContainEqual(
        expect.objectContaining({ id: 77, outcome: expect.objectContaining({ ok: false }) }),
      );
      expect(await applied()).toEqual([]);
    },
  );

  it("never give the leader more than a window of a burst at a time", async () => {
    await start();
    cluster.network.setFaults({ delayMs: [50, 50] });
    const before = leader.node.metrics.value.lastLog.index;
    const calls = wordsOf(20_000).map((word) => follower.node.propose(word));
    await cluster.clock.advance(90);
    expect(leader.node.metrics.value.lastLog.index - before).toBeLessThanOrEqual(3 * 1_024);
    expect((await cluster.result(Promise.all(calls))).at(-1)?.value).toBe(20_000);
  });

  it("keep their part of the window when their callers give up, because the leader still has them to handle", async () => {
    await start();
    cluster.network.setFaults({ delayMs: [50, 50] });
    for (let wave = 0; wave < 10; wave += 1) {
      for (const word of wordsOf(1_024)) outcomeOf(follower.node.propose(word, { timeoutMs: 2 }));
      await cluster.clock.advance(4);
    }
    expect(requests.length).toBe(2);
  });

  it("give the window back if their requests are lost", async () => {
    await start();
    cluster.network.intercept((_from, _to, { type }) => (type === "forwardRequest" ? "drop" : "deliver"));
    for (const word of wordsOf(2_048)) outcomeOf(follower.node.propose(word, { timeoutMs: 2 }));
    await cluster.clock.advance(10);
    cluster.network.intercept(() => "deliver");
    expect((await cluster.result(follower.node.propose("next"))).value).toBe(1);
  });
});

long(
  it.each([
    ["joined", {}],
    ["single", { traceparent: `00-${"a".repeat(32)}-${"b".repeat(16)}-01` }],
  ]),
)("bursts of %s commands on both followers cost a slow leader no election", async (_, options) => {
  const cluster = new ThreadedCluster();
  const [leader, ...followers] = await cluster.start();
  const { term } = leader.node.metrics.value;
  // Handled in one go, the commands would hold the leader's thread for two seconds.
  cluster.network.intercept((_from, _to, message) => {
    if (message.type === "forwardRequest" && hasCommands(message))
      leader.worker.block(0.1 + 0.1 * Math.round(message.payload.length / 10));
    return "deliver";
  });
  const propose = ({ node }: Member) =>
    wordsOf(10_000).map(() => node.propose("words", { ...options, timeoutMs: 60_000 }));
  const results = await cluster.result(Promise.all(followers.flatMap(propose)));
  expect(new Set(results.map(({ value }) => value)).size).toBe(20_000);
  expect(cluster.members.map(({ node }) => node.metrics.value.term)).toEqual([term, term, term]);
});

describe("bursts of large commands on both followers, whose slow leader needs 300 ms to send a megabyte,", () => {
  async function burst(timeoutMs: number) {
    const cluster = new ThreadedCluster();
    const [leader, ...followers] = await cluster.start();
    const { term } = leader.node.metrics.value;
    cluster.network.intercept((_from, _to, message) => {
      if (message.type === "append") leader.worker.block(15 * message.entries.length);
      return "deliver";
    });
    const command = "x".repeat(50_000);
    const calls = followers.flatMap(({ node }) => wordsOf(100).map(() => node.propose(command, { timeoutMs })));
    return { cluster, leader, follower: followers[0], term, outcomes: Promise.allSettled(calls) };
  }

  it("cost no election", async () => {
    const { cluster, term, outcomes } = await burst(60_000);
    expect((await cluster.result(outcomes)).filter(({ status }) => status === "rejected")).toEqual([]);
    expect(cluster.members.map(({ node }) => node.metrics.value.term)).toEqual([term, term, term]);
  });

  it("stay out of the log once their callers have given up", async () => {
    const { cluster, leader, outcomes } = await burst(1_000);
    await cluster.result(outcomes);
    await cluster.clock.advance(10_000);
    // The busy leader sees most requests after 360 ms. With their second, that is 46 commands, and a last request of 6.
    expect((await cluster.result(leader.node.read("all"))).length).toBeLessThanOrEqual(52);
  });

  it("get a definite answer from a leader that stops", async () => {
    const { cluster, leader, follower, outcomes } = await burst(60_000);
    await cluster.clock.advance(500);
    await cluster.result(leader.node.stop());
    const results = await cluster.result(outcomes);
    const errors = results.flatMap((result) => (result.status === "rejected" ? [(result.reason as Error).name] : []));
    expect(new Set(errors)).toEqual(new Set(["StoppedError"]));
    await cluster.clock.advance(3_000);
    expect(await cluster.result(follower.node.read("all"))).toHaveLength(200 - errors.length);
  });
});

it("commands from separate tasks share a batch on a node with a thread of its own", async () => {
  const cluster = new ThreadedCluster({ ids: ["a"] });
  const [{ node, application }] = await cluster.start();
  const batches = jest.spyOn(CommandBatch.prototype, "seal");
  const calls: Promise<unknown>[] = [];
  for (const word of wordsOf(10))
    application.yield(() => calls.push(node.propose(word, { signal: new AbortController().signal })));
  await cluster.clock.advance(100);
  expect([(await Promise.all(calls)).length, batches.mock.calls.length]).toEqual([10, 1]);
  batches.mockRestore();
});
