import { readFileSync } from "node:fs";
import { register, Registry } from "@prometheus-io/client";
import * as earlier from "prom-client";
import { ConfigError, NotLeaderError, severityOf, whileHolding } from "../../../lib/index.js";
import { HttpService } from "../../../lib/cli/kv-service/http.js";
import { Quota } from "../../../lib/cli/kv-service/quota.js";
import { NO_APPLICATION_METRICS } from "../../../lib/events/application-metrics.js";
import { metricsText } from "../../../lib/ops/telemetry/metrics-text.js";
import { registerMetrics } from "../../../lib/ops/telemetry/prometheus.js";
import * as loader from "../../../lib/ops/telemetry/prometheus-clients.js";
import { NOTES, SHOUTED_NOTES } from "../http/served-cluster.js";
import { defined } from "../../support/defined.js";
import { FakeKvNode } from "../../support/fake-kv-node.js";
import { MemoryCluster, type NodeRun, outcomeOf } from "../../support/memory-cluster.js";
import { pipeStatus, waitingPipe } from "../../support/pipe-status.js";
import { RolloutCluster } from "../../support/rollout-cluster.js";
import { StoreCluster } from "../../support/store-cluster.js";
import { started as startedWithTimers } from "../../store/time/support.js";
import { CODES } from "../../../lib/events/problems/rules.js";
import { catchWarnings } from "../../support/warnings.js";

let cluster: MemoryCluster;
let leader: NodeRun;
let follower: NodeRun;
let registry: Registry;
beforeEach(async () => {
  cluster = await MemoryCluster.started();
  leader = await cluster.leader();
  follower = defined(cluster.others(leader)[0]);
  registry = new Registry();
  await cluster.advance(300);
});
afterEach(() => cluster.stop());
afterEach(() => jest.restoreAllMocks());

const linesOf = (text: string): string[] => text.split("\n").filter((line) => line !== "");

it("a new leader reports no lag for a peer that has not answered it", async () => {
  cluster.network.isolate(leader.id);
  await cluster.advance(3_000);
  const next = defined(cluster.others(leader).find(({ node }) => node.metrics.value.role === "leader"));
  const lags = linesOf(metricsText(next.node)()).filter((line) => line.startsWith("rxraft_peer_lag_entries"));
  expect(lags).toEqual([expect.not.stringContaining(`peer="${leader.id}"`)]);
});

it("a stopped leader has no role, and says nothing of its peers or of the cluster's data", async () => {
  const stores = await StoreCluster.started();
  const { store } = await stores.leader();
  await stores.run(store.lock("x"));
  await stores.clock.advance(2_000);
  const series = (): string[] =>
    linesOf(metricsText(store.node)()).filter((line) =>
      /^rxraft_(peer_|table_|comparison_|role|\w+_leader)/.test(line),
    );
  expect(series()).toContain(`rxraft_table_locks{node_id="${store.node.id}"} 1`);
  await stores.run(store.node.stop());
  expect(series().filter((line) => !/^rxraft_(role|\w+_leader).* 0$/.test(line))).toEqual([]);
});

it("refuses each label that would replace one of its own series, except `reason`", () => {
  const node = new FakeKvNode();
  node.set({ application: { ...NO_APPLICATION_METRICS, pipes: [pipeStatus("hook")] } });
  const text = metricsText(node)() + metricsText(leader.node)();
  const names = new Set(Array.from(text.matchAll(/[{,](\w+)="/g), ([, name]) => defined(name)));
  expect([names.delete("reason"), names.has("severity")]).toEqual([true, true]);
  for (const name of names)
    expect(() => registerMetrics(leader.node, { registry, labels: { [name]: "x" } })).toThrow(ConfigError);
});

describe("the comparison of states", () => {
  const comparisonLines = (node: Parameters<typeof metricsText>[0]): string[] =>
    linesOf(metricsText(node)()).flatMap((line) => /^rxraft_comparison_(.*)/.exec(line)?.[1] ?? []);

  it("shows a difference, the outvoted member and the last equal entry, but no path", async () => {
    const stores = await RolloutCluster.started(NOTES, { c: SHOUTED_NOTES });
    await stores.settle();
    let { index } = stores.store("a").metrics.value.applied;
    const expected = (id: string, differs: number, outvoted: number, unchecked: number) =>
      Object.entries({ differs, outvoted, equal_index: index, unchecked_members: unchecked }).map(
        ([name, value]) => `${name}{node_id="${id}"} ${value}`,
      );
    expect(comparisonLines(stores.store("c").node)).toEqual(expected("c", 0, 0, 0));
    await stores.dispatch(["ann", "hi"]);
    await stores.settle();
    index += 1; // the session was opened before the action
    expect(comparisonLines(stores.store("c").node)).toEqual(expected("c", 1, 1, 0));
    await stores.stop("c");
    await stores.dispatch(["bob", "hi"]);
    await stores.settle();
    expect(comparisonLines(stores.store("a").node)).toEqual(expected("a", 1, 0, 1));
  });

  it("has no series on a node that compares nothing, so that no alert calls it unchecked", () => {
    expect(comparisonLines(leader.node)).toEqual([]);
  });
});

describe("forwarded proposals", () => {
  it("writes through a follower count as forwarded, with their latency, and not as rejected", async () => {
    const text = metricsText(follower.node);
    cluster.network.setFaults({ delayMs: [4, 4] });
    const written = follower.node.proposeBatch(["x", "y", "z"]);
    await cluster.advance(100);
    await written;
    const { counters, latencies } = follower.node.metrics.value;
    expect(counters).toMatchObject({ proposalsForwarded: 3, proposalsCommitted: 3, proposalsRejected: 0 });
    expect(latencies.forward).toEqual({ count: 3, sumMs: 24, maxMs: 8, lastMs: 8 });
    expect(latencies.commit.maxMs).toBeGreaterThan(8);
    const id = `node_id="${follower.id}"`;
    expect(linesOf(text())).toEqual(
      expect.arrayContaining([
        `rxraft_proposals_forwarded_total{${id}} 3`,
        `rxraft_proposal_forward_duration_seconds_bucket{le="0.005",${id}} 0`,
        `rxraft_proposal_forward_duration_seconds_bucket{le="0.01",${id}} 3`,
        `rxraft_proposal_duration_seconds_count{${id}} 3`,
      ]),
    );
  });

  it("a write that can't be forwarded counts as rejected", async () => {
    cluster.network.isolate(follower.id);
    await cluster.advance(2_000);
    await expect(follower.node.propose("x")).rejects.toThrow(NotLeaderError);
    await cluster.settle();
    expect(follower.node.metrics.value.counters).toMatchObject({ proposalsForwarded: 0, proposalsRejected: 1 });
  });

  it("a write whose answer comes too late counts once", async () => {
    cluster.network.setFaults({ delayMs: [4, 4] });
    outcomeOf(follower.node.propose("x", { timeoutMs: 5 }));
    await cluster.advance(100);
    expect(cluster.eventsOf(follower.id, "ProposalForwarded")).toMatchObject([{ outcome: "unanswered", ms: 5 }]);
  });
});

describe("registerMetrics", () => {
  it.each([
    ["@prometheus-io/client", Registry],
    ["prom-client", earlier.Registry],
  ])("gives a registry of %s the same lines as /metrics, at every scrape", async (_, AnyRegistry) => {
    const registry = new AnyRegistry();
    const text = metricsText(leader.node);
    registerMetrics(leader.node, { registry });
    for (const word of ["x", "y"]) {
      await leader.node.propose(word);
      await cluster.settle();
      expect(linesOf(await registry.metrics())).toEqual(linesOf(text()));
    }
  });

  it("uses the global registries of both packages by default, or neither", async () => {
    const registration = registerMetrics(leader.node);
    for (const each of [register, earlier.register])
      expect(await each.metrics()).toContain(`rxraft_running{node_id="${leader.id}"} 1`);
    registration.unsubscribe();
    expect([register.getMetricsAsArray(), earlier.register.getMetricsAsArray()]).toEqual([[], []]);

    const taken = registerMetrics(leader.node, { registry: earlier.register });
    expect(() => registerMetrics(leader.node)).toThrow(ConfigError);
    expect(register.getMetricsAsArray()).toEqual([]);
    taken.unsubscribe();
  });

  it("says what to install if neither package loads", () => {
    const errors = [new Error("Cannot find module 'x'\nRequire stack: …")];
    jest.spyOn(loader, "loadClients").mockReturnValue({ clients: [], errors });
    expect(() => registerMetrics(leader.node)).toThrow(ConfigError);
    expect(() => registerMetrics(leader.node)).toThrow(
      "(Cannot find module 'x'); run `npm install @prometheus-io/client`",
    );
  });

  it("shares a registry between nodes, and removes each node's series when asked to", async () => {
    const [a, b] = ["a", "b"].map((id) => registerMetrics(cluster.node(id), { registry }));
    const ids = async () => [...new Set((await registry.metrics()).match(/(?<=node_id=")\w/g))];
    expect(await ids()).toEqual(["a", "b"]);
    a?.unsubscribe();
    await leader.node.propose("x");
    expect(await ids()).toEqual(["b"]);
    b?.unsubscribe();
    expect(registry.getMetricsAsArray()).toEqual([]);
  });

  it("drops the series of a removed peer", async () => {
    registerMetrics(leader.node, { registry });
    expect(await registry.metrics()).toContain(`peer="${follower.id}"`);
    await leader.node.changeMembership({ remove: [follower.id] });
    await cluster.advance(1_000);
    expect(await registry.metrics()).not.toContain(`peer="${follower.id}"`);
  });

  it("shows a failed node until its successor is registered", async () => {
    const old = registerMetrics(follower.node, { registry });
    cluster.disk(follower.id).failNextSync();
    await leader.node.propose("x");
    await cluster.advance(100);
    expect(await registry.metrics()).toContain(`rxraft_running{node_id="${follower.id}"} 0`);
    registerMetrics((await cluster.restart(follower.id)).node, { registry });
    old.unsubscribe();
    expect(await registry.metrics()).toContain(`rxraft_running{node_id="${follower.id}"} 1`);
  });

  it("needs labels to tell equal ids apart, and refuses wrong options", async () => {
    const add = (labels: Record<string, string>) => registerMetrics(cluster.node("a"), { registry, labels });
    add({ shard: "1" });
    add({ shard: "2" });
    expect(await registry.metrics()).toContain('rxraft_running{node_id="a",shard="2"} 1');
    for (const labels of [{ shard: "1" }, { zone: "1" }, { peer: "1" }]) expect(() => add(labels)).toThrow(ConfigError);
    expect(() => registerMetrics(leader.node, registry as object)).toThrow("{ registry }");
    registry.clear();
    add({ zone: "1" });
    expect(await registry.metrics()).toContain('rxraft_running{node_id="a",zone="1"} 1');
  });
});

describe("the numbers of the application", () => {
  const values = async (id: string): Promise<Record<string, number>> => {
    const lines = (await registry.metrics()).matchAll(new RegExp(`^rxraft_(\\w+)\\{node_id="${id}"(.*)\\} (.+)`, "gm"));
    return Object.fromEntries([...lines].map(([, name, labels, value]) => [`${name}${labels}`, Number(value)]));
  };

  it("show a member's tables, streams, dead holders and denied calls", async () => {
    const stores = await StoreCluster.started();
    registerMetrics(stores.member("a").store, { registry });
    const [dead, reader] = [await stores.connect({ hasState: false }), await stores.connect({ grant: "read" })];
    await stores.run(Promise.all([dead.store.lock("x"), stores.member("a").store.lock("y")]));
    await expect(stores.run(reader.store.dispatch("word"))).rejects.toMatchObject({ reason: "forbidden" });
    dead.clock.kill();
    await stores.clock.advance(11_000);
    expect(await values("a")).toMatchObject({
      table_locks: 1,
      table_claims: 1,
      table_fullness: 0.0001,
      locks_granted_total: 2,
      locks_expired_total: 1,
      locks_held: 1,
      streams: 1,
      store_live: 1,
      'requests_denied_total,reason="forbidden"': 1,
      'requests_denied_total,reason="unauthorized"': 0,
    });
  });

  it("show the timers that wait, have fired and have failed", async () => {
    using _warnings = catchWarnings(/RXRAFT_TIMER_DROPPED/);
    const { cluster: stores, dispatch } = await startedWithTimers();
    registerMetrics(stores.member("a").store, { registry });
    const at = [
      ["good", 100, {}],
      ["bad", 100, { refuse: "on purpose" }],
      ["late", 60_000, {}],
    ];
    await dispatch(stores.member("a"), { at });
    await stores.clock.advance(2_000);
    expect(await values("a")).toMatchObject({ table_timers: 1, timers_fired_total: 2, timers_failed_total: 1 });
  });

  it("show the jobs of a remote store, and nothing of a node", async () => {
    const stores = await StoreCluster.started();
    const { store } = await stores.connect();
    registerMetrics(store, { registry });
    whileHolding(store, "outbox", () => Promise.reject(new Error("no")), { onError: () => undefined });
    await stores.clock.advance(4_000);
    const series = Object.entries(await values(store.metrics.value.nodeId));
    expect(Object.fromEntries(series.filter(([name]) => !name.startsWith("calls_")))).toEqual({
      subscriber_errors_total: 0,
      store_live: 1,
      locks_held: 1,
      locks_lost_total: 0,
      jobs_started_total: 3,
      jobs_finished_total: 0,
      jobs_failed_total: 3,
    });
    expect(() => registerMetrics(store, { registry })).toThrow("give other `labels`");
    await stores.run(store.stop());
    registerMetrics(store, { registry });
  });

  it.each(["member", "client"])("show the calls of a %s, also those before it was registered", async (kind) => {
    const stores = await StoreCluster.started();
    stores.network.setFaults({ delayMs: [2, 2] });
    const { store } = kind === "member" ? stores.member("a") : await stores.connect();
    await stores.run(Promise.all([store.dispatch("one"), store.dispatch("two"), store.read()]));
    await expect(store.dispatch("three", { timeoutMs: 0 })).rejects.toThrow(ConfigError);
    await stores.clock.advance(250);
    registerMetrics(store, { registry });
    expect(await values(store.metrics.value.nodeId)).toMatchObject({
      'calls_write_ended_total,outcome="done"': 2,
      'calls_write_ended_total,outcome="failed"': 1,
      'calls_write_ended_total,outcome="unknown"': 0,
      'calls_write_answered_total,within_seconds="0.001"': 0,
      'calls_write_answered_total,within_seconds="5"': 2,
      'calls_read_ended_total,outcome="done"': 1,
      calls_write_wait_seconds_total: store.metrics.value.application.calls.write.totalMs / 1000,
    });
  });

  it("show each pipe until it is retired, and no backlog of one that waits", async () => {
    const node = new FakeKvNode();
    registerMetrics(node, { registry });
    const series = async () => Object.entries(await values(node.id)).filter(([name]) => name.startsWith("pipe_"));
    const pipes = [pipeStatus("hook", { backlog: 2, backlogBytes: 300, ageMs: 1500, missed: 7 }), waitingPipe('"\n')];
    node.set({ application: { ...NO_APPLICATION_METRICS, pipes } });
    expect(await series()).toEqual([
      ['pipe_waiting,pipe="hook"', 0],
      ['pipe_waiting,pipe="\\"\\n"', 1],
      ['pipe_backlog_transitions,pipe="hook"', 2],
      ['pipe_backlog_size_bytes,pipe="hook"', 300],
      ['pipe_backlog_limit_bytes,pipe="hook"', 4096],
      ['pipe_backlog_age_seconds,pipe="hook"', 1.5],
      ['pipe_missed_transitions,pipe="hook"', 7],
    ]);
    node.set({ application: { ...NO_APPLICATION_METRICS, pipes: [] } });
    expect(await series()).toEqual([]);
  });

  it("leave an application its own label `reason`", async () => {
    registerMetrics(leader.node, { registry, labels: { reason: "test" } });
    expect(await values(leader.id)).toMatchObject({ 'running,reason="test"': 1 });
  });
});

describe("the files for operators", () => {
  /** `/metrics` of `rxraft serve`, which has every metric if its node reports a database and a pipe. */
  async function served(): Promise<string> {
    const node = new FakeKvNode();
    node.set({
      storage: { logBytes: 1, snapshotBytes: 1, stateBytes: 1, databaseBytes: 1, freeBytes: 1, marginBytes: 1 },
    });
    node.set({ application: { ...NO_APPLICATION_METRICS, pipes: [pipeStatus("hook")] } });
    const { ops } = new HttpService(node, { quota: new Quota(node.machine) });
    ops.close();
    return ops.registry.metrics();
  }

  it.each(["grafana-dashboard.json", "alerts.yml"])("%s queries only metrics that exist", async (file) => {
    const queried = defined(readFileSync(`examples/monitoring/${file}`, "utf8").match(/rxraft_\w+/g));
    const store = (await RolloutCluster.started(NOTES)).store("a");
    const text = metricsText(leader.node)() + metricsText(store.node)() + (await served());
    expect(text.match(/^\w+/gm)).toEqual(expect.arrayContaining([...queried]));
  });

  it("the alerts name only codes that exist", () => {
    const selectors = defined(readFileSync("examples/monitoring/alerts.yml", "utf8").match(/(?<=code[=!]~?")[^"]+/g));
    expect(CODES).toEqual(expect.arrayContaining(selectors.flatMap((each) => each.split("|"))));
  });
});

describe("the log", () => {
  it.each([false, true])(
    "has no warning when nodes start one by one (with data: %p), but when a peer is lost",
    async (isFounded) => {
      const fresh = new MemoryCluster({ isFounded });
      const warnings = () =>
        fresh.ids.flatMap((id) => fresh.events(id)).filter((event) => /warn|error/.test(severityOf(event)));
      for (const id of fresh.ids) {
        await fresh.start(id);
        await fresh.advance(2_000);
      }
      const first = await fresh.leader();
      expect(warnings()).toEqual([]);
      fresh.crash(defined(fresh.others(first)[0]).id);
      await fresh.advance(500);
      expect(warnings().map(({ type }) => type)).toContain("PeerUnreachable");
      await fresh.stop();
    },
  );
});
