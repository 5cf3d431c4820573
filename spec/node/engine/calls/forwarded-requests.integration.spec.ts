import type { ForwardReply, ForwardRequest, PeerMessage } from "../../../../lib/base/ports.js";
import { SeenRequests } from "../../../../lib/node/engine/calls/forwarded-requests.js";
import { defined } from "../../../support/defined.js";
import { MemoryCluster, type NodeRun, type NodeSettings, outcomeOf } from "../../../support/memory-cluster.js";

describe("forwarding", () => {
  let cluster: MemoryCluster;
  let leader: NodeRun;
  let follower: NodeRun;
  const open = async (settings: NodeSettings = {}): Promise<void> => {
    cluster = await MemoryCluster.started({ settings });
    leader = await cluster.leader();
    follower = defined(cluster.others(leader)[0], "a follower");
    await cluster.until(() => follower.node.metrics.value.leaderId === leader.id);
  };
  afterEach(() => cluster.stop());

  /** Drops all messages of one type that `from` sends, and collects them in the returned array. */
  const holdBack = (type: PeerMessage["type"], from: string): PeerMessage[] => {
    const held: PeerMessage[] = [];
    cluster.network.intercept((sender, _to, message) => {
      if (sender !== from || message.type !== type) return "deliver";
      held.push(message);
      return "drop";
    });
    return held;
  };

  const bytesOf = (content: unknown): Uint8Array =>
    new TextEncoder().encode(typeof content === "string" ? content : JSON.stringify(content));
  const CHANGE = { type: "changeMembership", change: {}, expected: null, force: false, timeoutMs: 1_000 };

  test.each([
    ["is empty", "", "JSON"],
    ["is not JSON", "{", "JSON"],
    ["is null", null, "wrong type"],
    ["names another input of the core", { ...CHANGE, type: "halt" }, "wrong type"],
    ["has a negative time limit", { ...CHANGE, timeoutMs: -1 }, "wrong type"],
    ["has a text in `force`", { ...CHANGE, force: "no" }, "wrong type"],
    ["has a text in `expected`", { ...CHANGE, expected: "1" }, "wrong type"],
    ["has a number as the target of a transfer", { type: "transfer", to: 7, timeoutMs: 1_000 }, "wrong type"],
    ["has no change", { ...CHANGE, change: undefined }, "a membership change must be an object"],
    ["adds a node without an address", { ...CHANGE, change: { add: { d: null } } }, "the address must be a string"],
    ["is too large", " ".repeat(262_145), "the request has 262145 bytes"],
  ])("the leader refuses an administrative request that %s, and goes on leading", async (_, content, reason) => {
    await open();
    const held = holdBack("forwardRequest", follower.id);
    const call = outcomeOf(follower.node.changeMembership({}));
    await cluster.settle();
    cluster.network.intercept(null);
    follower.options.transport.send(leader.id, { ...(held[0] as ForwardRequest), payload: bytesOf(content) });
    await cluster.settle();
    expect(call.error).toMatchObject({ outcome: "refused", reason: expect.stringContaining(reason) });
    expect(cluster.eventsOf(leader.id, "MembershipAppended", "LeadershipLost")).toEqual([]);
    await expect(follower.node.propose("x")).resolves.toMatchObject({ value: 1 });
  });

  test.each([
    ["is not JSON", "{"],
    ["has no fields", {}],
    ["has an invalid configuration", { index: 3, refusal: null, configuration: {} }],
  ])("a forwarded change is indeterminate if the leader's answer %s", async (_, content) => {
    await open();
    const held = holdBack("forwardReply", leader.id);
    const call = outcomeOf(follower.node.changeMembership({}));
    await cluster.settle();
    cluster.network.intercept(null);
    const outcome = { ok: true, index: 0, term: 2, value: bytesOf(content) } as const;
    leader.options.transport.send(follower.id, { ...(held[0] as ForwardReply), outcome });
    await cluster.settle();
    expect(call.error).toMatchObject({ name: "MembershipChangeError", outcome: "indeterminate" });
  });

  test("a follower's proposal returns its place in the log and its result", async () => {
    await open();
    await leader.node.propose("one");
    await expect(follower.node.propose("two")).resolves.toEqual({
      index: 4,
      term: leader.node.metrics.value.term,
      value: 2,
    });
    await expect(follower.node.read("")).resolves.toEqual(["one", "two"]);
  });

  test("forwarded commands need no pause while a test holds its clock still", async () => {
    await open();
    await follower.node.propose("first");
    const pause = jest.spyOn(cluster.clock, "yield").mockImplementation(() => undefined);
    const calls = Array.from({ length: 20 }, () => outcomeOf(follower.node.propose("x".repeat(50_000))));
    await new Promise((resolve) => setImmediate(resolve));
    pause.mockRestore();
    expect(new Set(calls.map(({ state }) => state))).toEqual(new Set(["resolved"]));
  });

  test("a follower applies its forwarded command at once, without waiting for the next entry or a timer", async () => {
    await open({ commitNoticeDelayMs: 1000 });
    const { index } = await follower.node.propose("one");
    await cluster.settle();
    expect(follower.node.metrics.value.applied.index).toBe(index);
    const own = await leader.node.propose("two"); // no other node waits for it
    await cluster.settle();
    expect(follower.node.metrics.value.applied.index).toBe(index);
    await expect(follower.node.read("")).resolves.toEqual(["one", "two"]);
    expect(follower.node.metrics.value.applied.index).toBe(own.index);
  });

  test("S59 a follower's proposal returns the leader's error: overloaded", async () => {
    await open({ maxUncommittedBytes: 1 });
    for (const { id } of cluster.others(leader)) cluster.disk(id).holdSync();
    const first = outcomeOf(leader.node.propose("x".repeat(100)));
    await cluster.settle();
    await expect(follower.node.propose("y")).rejects.toMatchObject({ name: "OverloadedError" });
    for (const { id } of cluster.others(leader)) cluster.disk(id).releaseSync();
    await cluster.settle();
    expect(first.state).toBe("resolved");
  });

  test("S59 a forwarded call is never forwarded again", async () => {
    await open();
    const other = defined(cluster.others(leader)[1], "the other follower");
    let hops = 0;
    cluster.network.intercept((_from, to, message) => {
      if (message.type === "forwardRequest") hops += 1;
      return to === leader.id && message.type === "forwardRequest" ? "drop" : "deliver";
    });
    // The follower's transport sends forwarded calls to the other follower instead of the leader.
    const send = follower.options.transport.send.bind(follower.options.transport);
    const mistake = jest.spyOn(other.options.transport, "send");
    follower.options.transport.send = (to, message) => send(message.type === "forwardRequest" ? other.id : to, message);
    const outcome = outcomeOf(follower.node.propose("x", { timeoutMs: 300 }));
    await cluster.settle();
    expect(hops).toBe(1);
    const replies = mistake.mock.calls
      .map(([, message]) => message)
      .filter((message): message is ForwardReply => message.type === "forwardReply");
    expect(replies).toMatchObject([{ outcome: { ok: false, code: "notLeader", leaderId: leader.id } }]);
    // The call ignores the reply of the other follower, because the call was meant for the leader.
    expect(outcome.state).toBe("pending");
    await cluster.advance(300);
    expect(outcome).toMatchObject({
      state: "rejected",
      error: { name: "ProposalIndeterminateError", reason: "timeout" },
    });
  });

  test("a call to an isolated leader is indeterminate, and the old leader forwards new calls to its successor", async () => {
    await open();
    const held = holdBack("forwardRequest", follower.id);
    const outcome = outcomeOf(follower.node.propose("x", { timeoutMs: 60_000 }));
    await cluster.settle();
    cluster.network.isolate(leader.id);
    const next = await cluster.leader(cluster.others(leader).map(({ id }) => id));
    cluster.network.intercept(null);
    cluster.network.heal();
    await cluster.until(() => leader.node.metrics.value.leaderId === next.id);
    expect(held).toHaveLength(1);
    // The connection broke, so the caller was told at once that the outcome is unknown.
    expect(outcome).toMatchObject({
      state: "rejected",
      error: { name: "ProposalIndeterminateError", reason: "connectionLost" },
    });
    await expect(leader.node.propose("through the new leader")).resolves.toMatchObject({ value: 1 });
  });

  test.each(["propose", "read"] as const)(
    "a pending %s is rejected at once when the connection to the leader breaks",
    async (operation) => {
      await open();
      holdBack("forwardRequest", follower.id);
      const outcome = outcomeOf<unknown>(operation === "propose" ? follower.node.propose("x") : follower.node.read(""));
      await cluster.settle();
      expect(outcome.state).toBe("pending");
      cluster.network.intercept(null);
      cluster.network.isolate(leader.id);
      await cluster.settle();
      const expected =
        operation === "propose"
          ? { name: "ProposalIndeterminateError", reason: "connectionLost" }
          : { name: "NotLeaderError", leaderId: null };
      expect(outcome).toMatchObject({ state: "rejected", error: expected });
    },
  );

  test.each(["propose", "read"] as const)(
    "a %s is rejected at once while the leader can't be reached, and succeeds afterwards",
    async (operation) => {
      await open();
      const call = (): Promise<unknown> =>
        operation === "propose" ? follower.node.propose("x") : follower.node.read("");
      cluster.network.isolate(leader.id);
      await cluster.settle();
      const outcome = outcomeOf<unknown>(call());
      await cluster.settle();
      expect(outcome).toMatchObject({ state: "rejected", error: { name: "NotLeaderError", leaderId: null } });
      cluster.network.heal();
      await cluster.settle();
      const again = outcomeOf<unknown>(call());
      await cluster.settle();
      expect(again.state).toBe("resolved");
    },
  );

  test("a call to a silent leader ends when another leader is known", async () => {
    await open();
    const others = ["a", "b", "c"].filter((id) => id !== leader.id);
    const silent = (from: string, to: string): boolean => from === leader.id || to === leader.id;
    cluster.network.intercept((from, to) => (silent(from, to) ? "drop" : "deliver"));
    const outcome = outcomeOf<unknown>(follower.node.propose("x", { timeoutMs: 60_000 }));
    await cluster.settle();
    expect(outcome.state).toBe("pending");
    while (others.every((id) => follower.node.metrics.value.leaderId !== id)) await cluster.advance(50);
    expect(outcome).toMatchObject({ state: "rejected", error: { name: "ProposalIndeterminateError" } });
  });

  test.each([
    ["propose", { name: "ProposalIndeterminateError", reason: "timeout" }],
    ["read", { name: "TimeoutError", timeoutMs: 400 }],
  ] as const)("a %s without a reply ends at its own time limit", async (operation, expected) => {
    await open();
    holdBack("forwardReply", leader.id);
    const outcome = outcomeOf<unknown>(
      operation === "propose"
        ? follower.node.propose("x", { timeoutMs: 400 })
        : follower.node.read("", { timeoutMs: 400 }),
    );
    await cluster.advance(399);
    expect(outcome.state).toBe("pending");
    await cluster.advance(1);
    expect(outcome).toMatchObject({ state: "rejected", error: expected });
  });

  test("a late reply to an earlier run of the node is ignored, even if both runs have the same seed", async () => {
    await open({ seed: 7 });
    const held = holdBack("forwardReply", leader.id);
    void outcomeOf(follower.node.propose("of the earlier run"));
    await cluster.settle();
    const late = defined(held[0], "the reply");
    follower = await cluster.restart(follower.id);
    await cluster.until(() => follower.node.metrics.value.leaderId === leader.id);
    held.length = 0;
    const outcome = outcomeOf(follower.node.propose("of this run"));
    await cluster.settle();
    cluster.network.intercept(null);
    leader.options.transport.send(follower.id, late);
    await cluster.settle();
    expect(outcome.state).toBe("pending");
    leader.options.transport.send(follower.id, defined(held[0], "the reply to this run"));
    await cluster.settle();
    expect(outcome).toMatchObject({ state: "resolved", value: { value: 2 } });
  });

  test("duplicates of requests and replies are ignored", async () => {
    await open();
    cluster.network.setFaults({ duplicateRate: 1 });
    await expect(follower.node.propose("x")).resolves.toMatchObject({ value: expect.any(Number) });
    await cluster.settle();
  });

  test("queries and results are never encoded, because they stay on the node that was called", async () => {
    await open();
    const unencodable = new Map() as never;
    jest.spyOn(follower.machine, "apply").mockReturnValue([unencodable]);
    expect((await follower.node.propose("x")).value).toBe(unencodable);
    await expect(follower.node.read(unencodable)).resolves.toEqual([]);
  });

  test("a follower does not forward a command that it can't decode", async () => {
    const decode = (): string => {
      throw new Error("poison");
    };
    await open({ commandCodec: { encode: () => new Uint8Array(1), decode } });
    const held = holdBack("forwardRequest", follower.id);
    await expect(follower.node.propose("x")).rejects.toThrow("poison");
    expect(held).toEqual([]);
  });

  test("a forwarded proposal counts in the metrics of its caller's node", async () => {
    await open();
    await follower.node.propose("x");
    await cluster.settle();
    expect([follower, leader].map(({ node }) => node.metrics.value)).toMatchObject([
      { pendingProposals: 0, counters: { proposalsAccepted: 1, proposalsCommitted: 1 } },
      { pendingProposals: 0, counters: { proposalsAccepted: 0, proposalsCommitted: 0 } },
    ]);
  });

  test("a proposal gets its result if the leader crashes after it has sent the entry", async () => {
    await open();
    holdBack("heartbeat", leader.id); // the follower does not learn of the commit
    const outcome = outcomeOf(follower.node.propose("x"));
    await cluster.settle();
    expect(outcome.state).toBe("pending");
    cluster.crash(leader.id);
    await cluster.until(() => outcome.state !== "pending");
    expect(outcome.value).toMatchObject({ value: 1 });
  });

  test("the result is lost if the leader's reply comes long after the command was applied", async () => {
    await open();
    const held = holdBack("forwardReply", leader.id);
    const outcome = outcomeOf(follower.node.propose("x"));
    await cluster.settle();
    await leader.node.proposeBatch(["y".repeat(300_000), "z"]);
    await cluster.advance(10);
    cluster.network.intercept(null);
    leader.options.transport.send(follower.id, defined(held[0]));
    await cluster.settle();
    expect(outcome.error).toMatchObject({ name: "ProposalIndeterminateError", reason: "resultLost" });
    expect(follower.node.metrics.value.pendingProposals).toBe(0);
  });

  test("a follower sends about 8 MiB of commands, and further commands when replies arrive", async () => {
    await open();
    const held = holdBack("forwardRequest", follower.id);
    const all = outcomeOf(follower.node.proposeBatch(["a", "b", "c"].map((letter) => letter.repeat(4 << 20))));
    await cluster.settle();
    expect(held).toHaveLength(2);
    cluster.network.intercept(null);
    for (const request of held) follower.options.transport.send(leader.id, request);
    await cluster.until(() => all.state !== "pending");
    expect(all.value?.map(({ value }) => value)).toEqual([1, 2, 3]);
  });

  test("a forwarded command that the leader can't decode is rejected and not logged", async () => {
    await open();
    const before = leader.node.metrics.value.lastLog.index;
    cluster.network.intercept((from, _to, message) => {
      // No MessagePack value begins with this byte.
      if (from === follower.id && message.type === "forwardRequest") message.payload.fill(0xc1);
      return "deliver";
    });
    await expect(follower.node.propose("x")).rejects.toMatchObject({ name: "ProposalRejectedError" });
    expect(leader.node.metrics.value).toMatchObject({ runningState: "running", lastLog: { index: before } });
  });

  test("a command that is too large only for the leader is rejected with CommandTooLargeError", async () => {
    cluster = await MemoryCluster.started({ settings: (id) => ({ maxCommandBytes: id === "a" ? 1000 : 100 }) });
    leader = await cluster.leader();
    if (leader.id === "a") {
      const moved = leader.node.transferLeadership("b");
      await cluster.advance(1000);
      await moved;
    }
    await expect(cluster.node("a").propose("x".repeat(200))).rejects.toMatchObject({
      name: "CommandTooLargeError",
      bytes: 202,
      maxCommandBytes: 100,
    });
  });

  test("without a leader a call is rejected at once with NotLeaderError", async () => {
    cluster = await MemoryCluster.started();
    await expect(cluster.node("a").propose("x")).rejects.toMatchObject({ name: "NotLeaderError", leaderId: null });
    await expect(cluster.node("a").read("")).rejects.toMatchObject({ name: "NotLeaderError", leaderId: null });
  });

  test("the reads of one turn share one request, and a later read does not join it", async () => {
    await open();
    const held = holdBack("forwardReply", leader.id);
    const early = Promise.all(Array.from({ length: 100 }, () => follower.node.read("")));
    await cluster.settle();
    expect(held).toHaveLength(1);
    await leader.node.propose("x");
    const late = outcomeOf(follower.node.read(""));
    await cluster.settle();
    cluster.network.intercept(null);
    leader.options.transport.send(follower.id, defined(held[0]));
    expect(await early).toHaveLength(100);
    await cluster.settle();
    expect(late.state).toBe("pending");
    leader.options.transport.send(follower.id, defined(held[1]));
    await cluster.settle();
    expect(late.value).toEqual(["x"]);
  });

  test("reads that share a request keep their own time limits and signals", async () => {
    await open();
    const held = holdBack("forwardReply", leader.id);
    const controller = new AbortController();
    const [short, aborted, long] = [{ timeoutMs: 100 }, { signal: controller.signal }, { timeoutMs: 300 }].map(
      (options) => outcomeOf(follower.node.read("", options)),
    );
    await cluster.settle();
    controller.abort(new Error("enough"));
    await cluster.clock.advance(200);
    expect(short?.error).toMatchObject({ name: "TimeoutError", timeoutMs: 100 });
    expect(aborted?.error).toEqual(new Error("enough"));
    cluster.network.intercept(null);
    leader.options.transport.send(follower.id, defined(held[0]));
    await cluster.settle();
    expect(long?.value).toEqual([]);
  });

  test("a request whose reads were all aborted does not delay the stop of its node", async () => {
    await open();
    holdBack("forwardRequest", follower.id);
    const controller = new AbortController();
    for (let i = 0; i < 2; i += 1) outcomeOf(follower.node.read("", { signal: controller.signal }));
    await cluster.settle();
    controller.abort();
    const stopped = outcomeOf(follower.node.stop());
    await cluster.settle();
    expect(stopped.state).toBe("resolved");
  });

  test("an aborted forwarded call no longer counts as pending", async () => {
    await open({ maxPendingProposals: 1 });
    holdBack("forwardRequest", follower.id);
    const controller = new AbortController();
    const outcome = outcomeOf(follower.node.propose("x", { signal: controller.signal, timeoutMs: 1_000_000 }));
    await cluster.settle();
    await expect(follower.node.propose("y")).rejects.toMatchObject({ name: "OverloadedError" });
    controller.abort(new Error("enough"));
    await cluster.settle();
    expect(outcome).toMatchObject({
      state: "rejected",
      error: { name: "ProposalIndeterminateError", reason: "aborted", cause: new Error("enough") },
    });
    cluster.network.intercept(null);
    await expect(follower.node.propose("z")).resolves.toMatchObject({ value: 1 });
  });
});

describe("SeenRequests", () => {
  test("a request is new once for each peer", () => {
    const seen = new SeenRequests();
    expect([seen.isNew("a", 1), seen.isNew("a", 1), seen.isNew("b", 1), seen.isNew("b", 1)]).toEqual([
      true,
      false,
      true,
      false,
    ]);
  });

  test("a request is remembered during thousands of later ones", () => {
    const seen = new SeenRequests();
    for (let id = 0; id < 4096; id += 1) seen.isNew("a", id);
    expect(seen.isNew("a", 0)).toBe(false);
    for (let id = 5000; id < 9000; id += 1) seen.isNew("a", id);
    expect(seen.isNew("a", 0)).toBe(false);
  });

  test("very old requests are forgotten, so that memory is bounded", () => {
    const seen = new SeenRequests();
    for (let id = 0; id < 3 * 4096; id += 1) seen.isNew("a", id);
    expect(seen.isNew("a", 0)).toBe(true);
  });
});
