import { type CallOptions, OverloadedError, TimeoutError } from "../../../lib/index.js";
import { defined } from "../../support/defined.js";
import { ListMachine } from "../../support/list-machine.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { listen, type Member, ThreadedCluster } from "../../support/threaded-cluster.js";
import { catchWarnings } from "../../support/warnings.js";

describe("a node whose thread is silent", () => {
  let cluster: ThreadedCluster;
  let member: Member;
  let node: Member["node"];

  beforeEach(async () => {
    cluster = new ThreadedCluster({ ids: ["a"] });
    [member] = await cluster.start();
    node = member.node;
    await cluster.result(node.propose("one"));
  });

  /** Returns the error of the call, and how long the call took. */
  async function failure(call: Promise<unknown>): Promise<{ readonly error: unknown; readonly ms: number }> {
    const startedAt = cluster.clock.now();
    const outcome = outcomeOf(call);
    await cluster.until(() => outcome.state === "rejected");
    return { error: outcome.error, ms: cluster.clock.now() - startedAt };
  }

  it.each<[string, (options: CallOptions) => Promise<unknown>, object]>([
    ["propose", (options) => node.propose("x", options), { name: "ProposalIndeterminateError", reason: "timeout" }],
    ["read", (options) => node.read("all", options), { name: "TimeoutError" }],
    ["changeMembership", (options) => node.changeMembership({ voters: ["a"] }, options), { outcome: "indeterminate" }],
    ["transferLeadership", (options) => node.transferLeadership(null, options), { outcome: "timedOut" }],
    ["takeSnapshot", (options) => node.takeSnapshot(options), { name: "TimeoutError" }],
    ["exportSnapshot", (options) => node.exportSnapshot(options), { name: "TimeoutError" }],
  ])("ends %s soon after its time limit", async (_, call, expected) => {
    member.worker.freeze();
    const { error, ms } = await failure(call({ timeoutMs: 3000 }));
    expect(error).toMatchObject(expected);
    expect(ms).toBeGreaterThanOrEqual(3000);
    expect(ms).toBeLessThanOrEqual(4500);
  });

  it("refuses further calls at once, and works again when the thread answers", async () => {
    member.worker.freeze();
    const { error } = await failure(node.propose("two", { timeoutMs: 100 }));
    expect(String(error)).toContain("the node's thread does not answer");
    expect(await failure(node.propose("refused"))).toEqual({ error: expect.any(OverloadedError) as Error, ms: 0 });
    expect(await failure(node.read("all"))).toEqual({ error: expect.any(OverloadedError) as Error, ms: 0 });
    member.worker.thaw();
    await cluster.clock.advance(10);
    await cluster.result(node.propose("three"));
    expect(await cluster.result(node.read("all"))).toEqual(["one", "two", "three"]);
  });

  it("is not taken for silent if the application was blocked past the time limit", async () => {
    const calls = Promise.all([node.propose("two", { timeoutMs: 100 }), node.read("all", { timeoutMs: 100 })]);
    member.application.block(5000);
    expect(await cluster.result(calls)).toMatchObject([{ value: 2 }, expect.arrayContaining(["one"])]);
  });

  it("ends an aborted read at once", async () => {
    member.worker.freeze();
    const aborter = new AbortController();
    const read = node.read("all", { signal: aborter.signal });
    aborter.abort(new TimeoutError("read", 1));
    expect(await failure(read)).toEqual({ error: aborter.signal.reason as Error, ms: 0 });
  });

  it("works again as soon as the thread answers, even if the thread still works on a call that was given up", async () => {
    member.worker.freeze();
    await failure(node.changeMembership({ voters: ["a", "b"], nodes: { b: "b:1" } }, { timeoutMs: 20_000 }));
    member.worker.thaw();
    await cluster.clock.advance(10);
    await expect(cluster.result(node.propose("two"))).resolves.toMatchObject({ value: 2 });
  });

  it("gives the signal's reason to a proposal that is aborted before it has left, which has no effect", async () => {
    const aborter = new AbortController();
    const proposal = node.propose("two", { signal: aborter.signal });
    aborter.abort("enough");
    expect(await failure(proposal)).toEqual({ error: "enough", ms: 0 });
    await expect(cluster.result(node.propose("three"))).resolves.toMatchObject({ value: 2 });
  });

  it("ends an aborted proposal without waiting for its time limit", async () => {
    member.worker.freeze();
    const aborter = new AbortController();
    const proposal = node.propose("two", { signal: aborter.signal, timeoutMs: 50_000 });
    await cluster.clock.advance(0); // the batch leaves
    aborter.abort("enough");
    const { error, ms } = await failure(proposal);
    expect(error).toMatchObject({ name: "ProposalIndeterminateError", reason: "aborted", cause: "enough" });
    expect(ms).toBeLessThanOrEqual(1000);
  });

  it("ends `stop()` with an error, terminates the thread, and ends its calls and streams", async () => {
    const events = listen(member);
    member.worker.freeze();
    const proposal = outcomeOf(node.propose("two", { timeoutMs: 600_000 }));
    const { error, ms } = await failure(node.stop());
    expect(String(error)).toContain("the node's thread has not answered for 10000 ms");
    expect(ms).toBeGreaterThanOrEqual(10_000);
    expect(ms).toBeLessThanOrEqual(11_000);
    expect(member.isTerminated).toBe(true);
    expect(proposal.error).toMatchObject({ name: "ProposalIndeterminateError" });
    expect(events.slice(-3).map(({ type }) => type)).toEqual(["FatalErrorRaised", "CallsEnded", "NodeStopped"]);
    expect(node.metrics.value).toMatchObject({ runningState: "failed", leadership: null });
  });

  it("ends `stop()` and `start()` if the thread never began", async () => {
    cluster = new ThreadedCluster({ ids: ["a"] });
    const { node: late, worker } = defined(cluster.members[0]);
    worker.freeze();
    const start = outcomeOf(late.start());
    expect((await failure(late.stop())).ms).toBeLessThanOrEqual(11_000);
    expect(start.error).toMatchObject({ name: "FatalError" });
  });

  it("lets `stop()` take its time while the thread answers, or while the application is blocked", async () => {
    using warnings = catchWarnings(/RXRAFT_STILL_RUNNING/);
    const stateMachine = new ListMachine();
    stateMachine.apply = () => new Promise(() => undefined);
    cluster = new ThreadedCluster({ ids: ["a"], settings: () => ({ stateMachine, drainTimeoutMs: 40_000 }) });
    [member] = await cluster.start();
    outcomeOf(member.node.propose("x", { timeoutMs: 600_000 }));
    const stopped = outcomeOf(member.node.stop());
    await cluster.clock.advance(15_000);
    member.application.block(20_000);
    await cluster.clock.advance(24_000);
    expect(stopped.state).toBe("pending");
    await cluster.clock.advance(1100);
    expect([stopped.state, member.node.metrics.value.runningState]).toEqual(["resolved", "stopped"]);
    expect(warnings).toHaveLength(1);
  });
});
