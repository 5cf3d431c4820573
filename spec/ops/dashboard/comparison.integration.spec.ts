import { comparisonOf, framesOf } from "../../../lib/ops/dashboard/cluster.js";
import { endOf, stateItem } from "../../../lib/ops/dashboard/facts.js";
import { History } from "../../../lib/ops/dashboard/history.js";
import { incidentsOf } from "../../../lib/ops/dashboard/incidents.js";
import { verdictLine } from "../../../lib/ops/status/verdict.js";
import { partsOf } from "../../../lib/ops/dashboard/words.js";
import { initialMetrics, type RaftEvent } from "../../../lib/index.js";
import { NOTES, SHOUTED_NOTES } from "../http/served-cluster.js";
import { defined } from "../../support/defined.js";
import { event } from "../../support/events.js";
import { RolloutCluster } from "../../support/rollout-cluster.js";
import { healthOf } from "../../../lib/ops/dashboard/health.js";

afterEach(() => jest.restoreAllMocks());

/** What the page says 3 s after the last event. */
function accountOf(events: readonly RaftEvent[], history = new History()) {
  for (const each of events) history.add(each.nodeId, each, null);
  const frames = framesOf(history);
  const cluster = defined(frames.at(-1));
  const nowMs = defined(history.facts.findLast(({ item }) => item.type === "ComparisonChanged")).timeMs + 3_000;
  const metrics = history.metricsAt(endOf(defined(history.facts.at(-1)).timeMs));
  const { tone, headline } = healthOf(cluster, metrics);
  expect(history.skipped).toBe(0);
  return {
    frames: frames.length,
    headline: `${tone}: ${partsOf(headline).join("")}`,
    verdict: verdictLine(defined(comparisonOf(cluster, metrics, history)), nowMs),
    incidents: incidentsOf(frames)
      .map(({ tone, text }) => `${tone}: ${partsOf(text).join("")}`)
      .filter((text) => /state|migration/i.test(text)),
  };
}

describe("the page", () => {
  it("gives the verdicts of a healthy cluster a line, but no incident and no frame", async () => {
    const cluster = await RolloutCluster.started(NOTES);
    await cluster.settle();
    const { frames } = accountOf(cluster.events);
    for (const text of "12345") await cluster.dispatch(["ann", text]).then(() => cluster.settle(2_000));
    expect(accountOf(cluster.events)).toEqual({
      frames,
      headline: expect.stringMatching(/^good: Healthy/),
      verdict: `The states are equal at entry ${cluster.store("a").metrics.value.applied.index}. Checked 3 s ago.`,
      incidents: [],
    });
  });

  it("neither vouches for members that it can't see, nor calls them down", async () => {
    const cluster = await RolloutCluster.started(NOTES);
    await cluster.lead("a");
    await cluster.settle();
    expect(accountOf(cluster.events.filter(({ nodeId }) => nodeId === "a")).headline).toBe("info: Node a leads");
  });

  it("tells of a difference once, although all members report it, and then of its end", async () => {
    const cluster = await RolloutCluster.started(NOTES, { c: SHOUTED_NOTES });
    await cluster.dispatch(["ann", "hi"]);
    await cluster.settle();
    const unfit = expect.stringMatching(/^warn: c is unfit, because a majority has another state\./);
    const difference = expect.stringMatching(/^error: The members' states differ at state.ann: a, b against c \(entry/);
    expect(accountOf(cluster.events)).toMatchObject({
      headline: expect.stringMatching(/^error: Node c is suspended: node . leads$/),
      verdict: "The states differ at state.ann: a, b against c; outvoted: c. Checked 3 s ago.",
      incidents: [difference, unfit],
    });
    await cluster.start("c", NOTES);
    await cluster.settle();
    expect(accountOf(cluster.events)).toMatchObject({
      headline: expect.stringMatching(/^good: Healthy/),
      incidents: [difference, unfit, expect.stringMatching(/^good: The states are equal again at entry \d+\.$/)],
    });
  });

  it("tells of a failed migration, and once of the corrected one", async () => {
    const migrating = (up: (old: object) => object) => ({
      ...NOTES,
      version: 1,
      versionOf: () => 0,
      migrations: { 1: { before: NOTES.reducer, up } },
    });
    const cluster = await RolloutCluster.started(NOTES);
    await cluster.dispatch(["ann", "hi"]);
    for (const id of cluster.ids)
      await cluster.start(
        id,
        migrating((old) => ({ ...old, by: id })),
      );
    await cluster.settle();
    await cluster.rollOut(migrating((old) => ({ ...old, by: "all" })));
    await cluster.settle();
    const { incidents } = accountOf(cluster.events);
    expect(incidents[0]).toMatch(/^error: Migration 1 has changed nothing: its results differ at state.by/);
    expect(incidents.filter((text) => !text.startsWith("error: Migration 1"))).toEqual([
      expect.stringMatching(/^info: The state was migrated to version 1 at entry \d+\.$/),
    ]);
  });

  it("measures the age of a verdict on its own clock", async () => {
    const cluster = await RolloutCluster.started(NOTES);
    await cluster.settle();
    const history = new History();
    for (const id of cluster.ids) history.add(id, { type: "Connected", clockOffsetMs: -60_000 }, 0);
    expect(accountOf(cluster.events, history).verdict).toContain("Checked 3 s ago");
  });

  it("skips a malformed verdict or difference", () => {
    const history = new History();
    const verdict = event(1, "ComparisonChanged");
    history.add("a", { ...verdict, comparison: { ...verdict.comparison, outvoted: 7 } } as never, 0);
    history.add("a", stateItem({ ...initialMetrics("a"), comparison: {} as never }), 0);
    history.add("a", { ...event(1, "StatesDiffer"), groups: [[{}]] } as never, 0);
    expect([history.skipped, history.facts]).toEqual([3, []]);
  });
});
