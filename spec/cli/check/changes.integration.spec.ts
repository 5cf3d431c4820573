import { MembershipChangeError, TransferError } from "../../../lib/base/errors.js";
import { Changes, type ChangesParts } from "../../../lib/cli/check/changes.js";
import type { NodePlan } from "../../../lib/cli/cluster.js";
import { HttpClient } from "../../../lib/cli/http-client.js";
import { configurationOf } from "../../../lib/core/configuration.js";
import type { MembershipChange } from "../../../lib/core/membership.js";
import { HttpFixture } from "../../support/http-fixture.js";

type Id = "a" | "b" | "d";

/** Node a leads b, and d can join. Each membership change that a receives is applied to all nodes at once. */
describe("Changes", () => {
  let nodes: Record<Id, HttpFixture>;
  let log: string[];
  let stopped: { code: number | null; signal: NodeJS.Signals | null; wasKilled: boolean };
  const client = new HttpClient(4, 5000);
  const stop = new AbortController();
  afterAll(() => client.close());

  beforeEach(async () => {
    log = [];
    stopped = { code: 0, signal: null, wasKilled: false };
    const [a, b, d] = await Promise.all([
      HttpFixture.open({}, "a"),
      HttpFixture.open({}, "b"),
      HttpFixture.open({}, "d"),
    ]);
    nodes = { a, b, d };
    vote(["a", "b"]);
    const leadership = { term: 1, sinceAt: 1, noopIndex: 1, established: true, leaseValid: true };
    a.node.set({ role: "leader", leaderId: "a", leadership, compacted: { index: 40, term: 1 } });
    b.node.set({ nodeId: "b", role: "follower", leaderId: "a" });
    const { counters } = d.node.metrics.value;
    d.node.set({ nodeId: "d", role: "follower", leaderId: null, counters: { ...counters, snapshotsReceived: 1 } });
    whenAsked(obey);
  });
  afterEach(() => Promise.all(Object.values(nodes).map((node) => node.close())));

  /** Gives all nodes these voters as the committed configuration. */
  const vote = (voters: readonly Id[]): void => {
    const effective = configurationOf(Object.fromEntries(voters.map((id) => [id, `h:${id}`])));
    const index = nodes.a.node.metrics.value.membership.effectiveIndex + 1;
    const membership = { effective, effectiveIndex: index, committed: effective, committedIndex: index };
    for (const { node } of Object.values(nodes)) node.set({ membership });
  };
  const obey = (change: MembershipChange): void => {
    const { add = {}, remove = [] } = "voters" in change ? {} : change;
    const voters = Object.keys(nodes.a.node.metrics.value.membership.effective.nodes);
    vote([...voters, ...Object.keys(add)].filter((id) => !remove.includes(id)) as Id[]);
  };
  /** Called when a change reaches the leader. */
  const whenAsked = (act: (change: MembershipChange) => void): void => {
    let seen = 0;
    nodes.a.node.onCall = () => {
      for (const change of nodes.a.node.changes.slice(seen)) act(change);
      seen = nodes.a.node.changes.length;
    };
  };
  const member = (id: Id): NodePlan => ({
    id,
    url: new URL(nodes[id].url("/")).origin,
    raftPort: 7000,
    httpPort: 0,
    args: [],
    dataDir: "",
    logFile: "",
  });
  const changes = (): Changes => {
    const parts: ChangesParts = {
      cluster: {
        startMember: async ({ id }) => void log.push(`start ${id}`),
        processOf: (id) => ({
          stop: async () => {
            log.push(`stop ${id}`);
            return stopped;
          },
        }),
      },
      client,
      signal: stop.signal,
      now: () => log.length * 10,
      onJoined: ({ id }) => log.push(`joined ${id}`),
      onRemoved: ({ id }) => log.push(`removed ${id}`),
    };
    return new Changes(parts);
  };
  const replace = (): ReturnType<Changes["replace"]> => changes().replace([member("a"), member("b")], member("d"));

  it("transfers leadership through any node", async () => {
    expect(await changes().transfer([member("b"), member("a")])).toMatchObject({ from: "a", to: "b", attempts: 1 });
    expect([nodes.a.node.transfers, nodes.b.node.transfers]).toEqual([[], [null]]); // a real node b forwards the call
  });

  it("repeats a failed transfer, and counts the attempts", async () => {
    nodes.a.node.onCall = () =>
      (nodes.a.node.failure = nodes.a.node.transfers.length < 3 ? new TransferError("timedOut", "") : null);
    expect(await changes().transfer([member("a")])).toMatchObject({ attempts: 3 });
  });

  it("fails after five transfers, with the reason", async () => {
    nodes.a.node.failure = new TransferError("timedOut", "b lags");
    await expect(changes().transfer([member("a")])).rejects.toThrow("leadership was not transferred (b lags)");
    expect(nodes.a.node.transfers).toHaveLength(5);
  });

  it("replaces a follower: starts the new node, adds it, waits for its vote, removes the old one and stops it", async () => {
    const done = await replace();
    expect(log).toEqual(["start d", "joined d", "removed b", "stop b"]);
    const http = member("d").url.replace("http://", "");
    expect(nodes.a.node.changes).toEqual([
      { add: { d: { address: "127.0.0.1:7000", metadata: { http } } } },
      { remove: ["b"] },
    ]);
    expect(done).toMatchObject({
      joined: { id: "d" },
      removed: { id: "b" },
      compactedThrough: 40,
      voters: ["a", "d"],
      promotedMs: 0,
      removedMs: 0,
    });
  });

  it("waits until the log is compacted, so that the new node needs a snapshot", async () => {
    nodes.a.node.set({ compacted: { index: 0, term: 0 } });
    const replacing = replace();
    await client.send("GET", `${member("a").url}/metrics.json`);
    expect(log).toEqual([]);
    nodes.a.node.set({ compacted: { index: 7, term: 1 } });
    expect((await replacing).compactedThrough).toBe(7);
  });

  it("does not repeat a change that was made although its request failed", async () => {
    whenAsked((change) => {
      obey(change);
      nodes.a.node.failure = new MembershipChangeError(
        "it did not commit in time",
        configurationOf({}),
        "indeterminate",
      );
    });
    const done = await replace();
    expect([done.voters, nodes.a.node.changes.length]).toEqual([["a", "d"], 2]);
  });

  it("repeats a change that was not made", async () => {
    let refusals = 2;
    whenAsked((change) => {
      nodes.a.node.failure =
        refusals > 0 ? new MembershipChangeError("a change is under way", configurationOf({})) : null;
      if (refusals === 0) obey(change);
      refusals = Math.max(0, refusals - 1);
    });
    await replace();
    expect(nodes.a.node.changes).toHaveLength(4);
  });

  it("fails if the new node joined without a snapshot", async () => {
    const { counters } = nodes.d.node.metrics.value;
    nodes.d.node.set({ counters: { ...counters, snapshotsReceived: 0 } });
    await expect(replace()).rejects.toThrow("node d joined after the log was compacted, but received no snapshot");
    expect(log).not.toContain("stop b");
  });

  it.each([
    [
      { code: 1, signal: null, wasKilled: false },
      "the removed node b ended with code 1 instead of stopping with code 0",
    ],
    [
      { code: null, signal: "SIGKILL" as const, wasKilled: true },
      "the removed node b was ended by SIGKILL instead of stopping with code 0",
    ],
  ])("fails if the removed node ends with %j", async (exit, message) => {
    stopped = exit;
    await expect(replace()).rejects.toThrow(message);
  });

  it("fails if there is no follower to remove", async () => {
    await expect(changes().replace([member("a")], member("d"))).rejects.toThrow("there is no follower to remove");
  });

  it("ends when its signal is aborted", async () => {
    nodes.a.node.set({ leadership: null });
    const replacing = replace();
    stop.abort(new Error("time is up"));
    await expect(replacing).rejects.toThrow("gave up waiting for a leader");
  });
});
