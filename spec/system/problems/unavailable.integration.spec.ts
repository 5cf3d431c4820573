import { joinProblems } from "../../../lib/events/problems/join.js";
import { problemOf } from "../../../lib/events/problems/rules.js";
import type { RaftMetrics } from "../../../lib/index.js";
import { ClientFixture } from "../../support/client-fixture.js";
import { defined } from "../../support/defined.js";
import { MemoryCluster, outcomeOf } from "../../support/memory-cluster.js";
import { reservePorts } from "../../support/ports.js";
import { statusOf, summaryOf } from "./views.js";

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
  expect({
    allFail: isUnavailable([a, b, c].map(failing)),
    oneServes: isUnavailable([failing(a), failing(b), c]),
    oneIsSilent: isUnavailable([failing(a), failing(b)], ["c"]),
    oneIsStopped: isUnavailable([failing(a), failing(b), { ...c, runningState: "stopped" }]),
    oneIsNotAsked: isUnavailable([failing(a), failing(b)]),
    othersMissIt: isUnavailable([a, b].map((each) => ({ ...failing(each), unreachable: { c: "down" } }))),
    onlyRemovedServes: isUnavailable([{ ...c, isRemoved: true }], ["a", "b"]),
    nobodyIsAsked: isUnavailable([]),
  }).toEqual({
    allFail: true,
    oneServes: false,
    oneIsSilent: true,
    oneIsStopped: true,
    oneIsNotAsked: false,
    othersMissIt: true,
    onlyRemovedServes: true,
    nobodyIsAsked: false,
  });
});
