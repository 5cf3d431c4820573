import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { ClusterClient } from "../../../lib/cli/cluster-client.js";
import { HttpClient } from "../../../lib/cli/http-client.js";
import { survey } from "../../../lib/cli/survey.js";
import { unanswered } from "../../../lib/events/problems/unreachable.js";
import { joinProblems } from "../../../lib/events/problems/join.js";
import { problemOf } from "../../../lib/events/problems/rules.js";
import type { RaftMetrics } from "../../../lib/index.js";
import { ClientFixture } from "../../support/client-fixture.js";
import { defined } from "../../support/defined.js";
import { MemoryCluster, outcomeOf } from "../../support/memory-cluster.js";
import { reservePorts } from "../../support/ports.js";
import { statusOf, statusRowsOf, summaryOf, textOf } from "./views.js";

const isUnavailable = (answers: readonly RaftMetrics[], silent: readonly string[] = []) =>
  joinProblems(answers, silent).some(({ code }) => code === "clusterUnavailable");

test("with apply hanging on all members, status and the dashboard have a critical problem, until one goes on", async () => {
  const cluster = await MemoryCluster.started();
  const leader = await cluster.leader();
  const finishers = cluster.runs.map(({ machine }) => {
    let finish = (): void => undefined;
    jest.spyOn(machine, "apply").mockReturnValueOnce(new Promise((resolve) => (finish = () => resolve([1]))));
    return finish;
  });
  const metrics = () => cluster.runs.map(({ node }) => node.metrics.value);
  outcomeOf(leader.node.propose("x"));
  await cluster.advance(50_000);
  expect(summaryOf(metrics())).toMatchObject({
    tone: "error",
    headline: expect.stringContaining("No member serves calls"),
  });
  expect((await statusOf(metrics())).text).toMatch(/Critical: .*\(clusterUnavailable\)/);
  const rows = await statusRowsOf(metrics());
  const row = { problems: [{ code: "applyStalled" }], clusterProblems: summaryOf(metrics()).problems };
  expect(rows).toMatchObject([row, row, row]);
  expect(metrics().map((each) => textOf(each).includes(`rxraft_calls_stopped{node_id="${each.nodeId}"} 1`))).toEqual([
    true,
    true,
    true,
  ]);
  defined(finishers[0])();
  await cluster.advance(1_000);
  expect(summaryOf(metrics()).problems.map(({ code }) => code)).toEqual(["applyStalled", "applyStalled"]);
});

test("status lists it if no member answers", async () => {
  const [port] = await reservePorts(1);
  const fixture = new ClientFixture();
  const { notes } = await fixture.run("status", [], [`http://127.0.0.1:${port}`], {}).finally(() => fixture.close());
  expect(notes.join("\n")).toMatch(/Critical: .*\(clusterUnavailable\)/);
});

test("every member must be down or failing, also one that nobody has asked", async () => {
  const cluster = await MemoryCluster.started();
  await cluster.leader();
  await cluster.advance(1_000);
  const [a, b, c] = ["a", "b", "c"].map((id) => cluster.node(id).metrics.value) as [
    RaftMetrics,
    RaftMetrics,
    RaftMetrics,
  ];
  const failing = (metrics: RaftMetrics) => ({ ...metrics, problems: [problemOf("callsFailing", metrics.nodeId)] });
  const missingC = (metrics: RaftMetrics) => ({
    ...metrics,
    unreachable: { c: "down" },
    problems: [...metrics.problems, problemOf("memberUnreachable", metrics.nodeId, { member: "c" })],
  });
  expect({
    allFail: isUnavailable([a, b, c].map(failing)),
    oneFailsOnlySome: isUnavailable([
      failing(a),
      failing(b),
      { ...c, problems: [{ ...problemOf("callsFailing", "c"), isPartial: true }] },
    ]),
    oneServes: isUnavailable([failing(a), failing(b), c]),
    oneIsSilent: isUnavailable([failing(a), failing(b)], ["c"]),
    oneIsStopped: isUnavailable([failing(a), failing(b), { ...c, runningState: "stopped" }]),
    oneIsNotAsked: isUnavailable([failing(a), failing(b)]),
    othersMissIt: isUnavailable([a, b].map(failing).map(missingC)),
    onlyRemovedServes: isUnavailable([{ ...c, isRemoved: true }], ["a", "b"]),
    nobodyIsAsked: isUnavailable([]),
  }).toEqual({
    allFail: true,
    oneFailsOnlySome: false,
    oneServes: false,
    oneIsSilent: true,
    oneIsStopped: true,
    oneIsNotAsked: false,
    othersMissIt: true,
    onlyRemovedServes: true,
    nobodyIsAsked: false,
  });
});

test("a member that was cut off and removed accuses nobody, and doesn't count as one that serves", async () => {
  const cluster = await MemoryCluster.started();
  const leader = await cluster.leader();
  const [gone, other] = cluster.others(leader).map(({ node }) => node.id) as [string, string];
  const metrics = () => cluster.runs.map(({ node }) => node.metrics.value);
  const names = () => joinProblems(metrics(), []).map(({ code, subject }) => `${code} ${subject}`);
  cluster.network.isolate(gone);
  await cluster.advance(20_000);
  expect(names()).toEqual([`noLeader ${gone}`, `memberUnreachable ${gone}`]);
  expect(summaryOf(metrics()).headline).toBe(`Node ${gone} can't reach the leader: node ${leader.node.id} leads`);
  await Promise.all([leader.node.changeMembership({ remove: [gone] }), cluster.advance(5_000)]);
  expect(names()).toEqual([`removed ${gone}`]);
  const failing = (each: RaftMetrics) =>
    [leader.node.id, other].includes(each.nodeId)
      ? { ...each, problems: [problemOf("callsFailing", each.nodeId)] }
      : each;
  expect(isUnavailable(metrics().map(failing))).toBe(true);
});

test.each([
  [401, /^Remove that cause/],
  [500, /^Restart/],
])("status has the reason of an answer with status %i, without the token", async (status, step) => {
  const secret = "read-0123456789abcdef";
  const cluster = await MemoryCluster.started();
  const { node } = await cluster.leader();
  const servers = [createServer(), createServer()] as const;
  await Promise.all(servers.map((server) => once(server.listen(0, "127.0.0.1"), "listening")));
  const urls = servers.map((server) => `http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  servers[0].on("request", (_, response) => response.end(JSON.stringify(node.metrics.value)));
  servers[1].on("request", ({ headers }, response) =>
    response
      .writeHead(status)
      .end(JSON.stringify({ error: { code: "internal", message: `no ${headers.authorization}` } })),
  );
  const http = new HttpClient(1, 5_000, { token: { secret, urls } });
  const { errors } = await survey(
    new ClusterClient({ http, endpoints: urls, timeoutMs: 5_000, now: Date.now }),
  ).finally(() => {
    http.close();
    for (const server of servers) server.close();
  });
  expect(unanswered("b", errors.get(defined(urls[1])))).toMatchObject({
    message: expect.stringContaining("no Bearer (hidden)"),
    nextStep: expect.stringMatching(step),
  });
});
