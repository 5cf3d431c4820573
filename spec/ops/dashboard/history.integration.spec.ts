import { configurationOf } from "../../../lib/core/configuration.js";
import { framesOf } from "../../../lib/ops/dashboard/cluster.js";
import { endOf, isEvent, sentenceOf, stateItem } from "../../../lib/ops/dashboard/facts.js";
import { History } from "../../../lib/ops/dashboard/history.js";
import { incidentsOf } from "../../../lib/ops/dashboard/incidents.js";
import { openRecording, saveRecording } from "../../../lib/ops/dashboard/recording.js";
import { seriesOf } from "../../../lib/ops/dashboard/series.js";
import { partsOf, withNames } from "../../../lib/ops/dashboard/words.js";
import { EVENT_TYPES } from "../../../lib/events/text.js";
import { initialMetrics, type RaftEvent, type RaftMetrics, reduceMetrics } from "../../../lib/index.js";
import { defined } from "../../support/defined.js";
import { event } from "../../support/events.js";
import { long } from "../../support/long.js";
import { FAILOVER, ScriptedCluster, START_MS } from "./scripted-cluster.js";

function historyOf(events: readonly RaftEvent[], maxBytes?: number): History {
  const history = new History(maxBytes);
  for (const each of events) history.add(each.nodeId, each, each.wallTime);
  return history;
}

function busyCluster(writes: number, everyMs: number): ScriptedCluster {
  const cluster = new ScriptedCluster();
  for (let i = 0; i < writes; i++, cluster.timeMs += everyMs) cluster.write();
  return cluster;
}

function expectExactMetrics(history: History, events: readonly RaftEvent[], every = 1): void {
  const folded: RaftMetrics[] = [initialMetrics()];
  for (const each of events) if (each.nodeId === "a") folded.push(reduceMetrics(defined(folded.at(-1)), each));
  const facts = history.facts.filter(({ node }) => node === "a").filter((_, i) => i % every === 0);
  expect(facts.length).toBeGreaterThan(5);
  for (const fact of facts) expect(history.metricsAt(fact).get("a")).toEqual(folded[(fact.item as RaftEvent).seq]);
}

const problemsOf = (history: History): string => [...history.problems.values()].join("\n");
const timesOf = ({ facts }: History): number[] =>
  facts.filter(({ item }) => isEvent(item)).map(({ timeMs }) => timeMs - START_MS);
const tick = (seq: number, clockOffsetMs: number): RaftEvent => ({
  ...event(seq, "PeerContacted"),
  wallTime: START_MS + 10 * seq + clockOffsetMs,
});

describe("the history", () => {
  it("gives the fold of the events up to any moment, also within one millisecond", () => {
    const { events } = busyCluster(200, 0);
    expectExactMetrics(historyOf(events), events, 201);
  });

  it("sorts in the events of a node that connects late, and ignores repeated events", () => {
    const { events } = busyCluster(5, 10);
    const history = historyOf(events.filter(({ nodeId }) => nodeId === "a"));
    expect(history.facts.length).toBeLessThan(events.length);
    for (const each of events) history.add(each.nodeId, each, START_MS + 9000);
    expect(history.facts.map(({ timeMs }) => timeMs)).toEqual(events.map(({ wallTime }) => wallTime));
  });

  it.each([
    [10, "keeps its first election"],
    [1000, "moves its beginning"],
  ])("stays within its bytes with a write each %i ms, and %s", (everyMs) => {
    const { events } = busyCluster(100, everyMs);
    const history = historyOf(events, 500_000);
    expect(history.facts.reduce((sum, { bytes }) => sum + bytes, 0)).toBeLessThanOrEqual(500_000);
    expect(history.thinnedUntilMs).toBeGreaterThan(START_MS);
    expectExactMetrics(history, events, 7);
    expect(framesOf(history).at(-1)?.leader).toBe("a");
    expect(incidentsOf(framesOf(history))).toHaveLength(everyMs === 10 ? 1 : 0);
  });

  it("keeps the runs of a node apart", () => {
    const history = historyOf([event(1, "ElectionWon"), { ...event(1, "NodeStarted"), runId: "run-2" }]);
    expect(history.facts.map((fact) => history.metricsAt(fact).get("a")?.counters.electionsWon)).toEqual([1, 0]);
  });

  it("names a gap, unless a snapshot of the metrics bridges it", () => {
    expect(problemsOf(historyOf([tick(8, 0)]))).toContain("Some events of a are missing");
    const history = new History();
    history.add("a", stateItem({ ...initialMetrics("a", "run-1"), seq: 7, term: 5 }), START_MS + 9000);
    history.add("a", tick(8, 0), START_MS + 9000);
    expect(problemsOf(history)).toBe("");
    expect(history.metricsAt(endOf(START_MS + 80)).get("a")).toMatchObject({ seq: 8, term: 5 });
  });

  it.each([
    ["is ahead", 60_000, [60_000, 60_000, 60_000], 0, "60 s ahead"],
    ["jumps forward", 0, [0, 60_000, 60_000], 0, "jumped forward by 60 s"],
    ["jumps back", 0, [0, -60_000, -60_000], 0, "jumped back by 60 s"],
    ["jumped back before the page connected", 0, [60_000, 0, 0], 9000, "jumped back by 60 s"],
  ])("corrects and names a clock that %s", (_, clockOffsetMs, offsets, nowMs, problem) => {
    const history = new History();
    history.add("a", { type: "Connected", clockOffsetMs }, START_MS + nowMs);
    for (const [i, offsetMs] of offsets.entries()) history.add("a", tick(i + 1, offsetMs), START_MS + nowMs);
    expect(timesOf(history)).toEqual([10, 20, 30]);
    expect(problemsOf(history)).toContain(problem);
  });

  it("does not take a pause within a turn for a jump of the clock", () => {
    expect(problemsOf(historyOf([tick(1, 0), tick(2, 4000), { ...tick(3, 4000), at: 4030 }]))).toBe("");
  });

  it.each([
    [1, ""],
    [2, "The page has missed changes of a, so an incident may be missing."],
  ])("warns of dropped events only if they hide a change (term 1 to %i)", (term, problem) => {
    const history = historyOf([tick(1, 0)]);
    const state = stateItem({ ...initialMetrics("a", "run-1"), seq: 7, term });
    for (const item of [{ type: "EventsMissed", from: 2, to: 7 } as const, state, tick(8, 0)])
      history.add("a", item, START_MS + 9000);
    expect(problemsOf(history)).toBe(problem);
    expect(history.thinnedUntilMs).toBe(START_MS + 80);
    expect(incidentsOf(framesOf(history))).toEqual([]);
  });

  long(it)("accepts every kind of event, and can show whatever it accepts of their broken forms", () => {
    for (const type of EVENT_TYPES) {
      const good = event(1, type);
      expect(problemsOf(historyOf([good]))).toBe("");
      for (const field of Object.keys(good))
        for (const value of [null, 1e300, { toString: 1 }, [[]]]) {
          const history = new History();
          history.add("a", { ...good, [field]: value }, null);
          incidentsOf(framesOf(history));
          expect(history.facts.map(sentenceOf).length + history.skipped).toBe(1);
        }
    }
  });

  it("charts each write once, although every node commits it", () => {
    const series = seriesOf(historyOf(busyCluster(40, 100).events), { fromMs: START_MS + 2000, toMs: START_MS + 4000 });
    expect(series).toMatchObject({ writes: [10, 10], reads: [0, 0], commitMs: [4, 4], diskMs: [2, 2] });
  });

  it("charts no writes for the indexes that a new history skips", () => {
    const cluster = busyCluster(20, 100);
    const join = (node: string, history: number, index: number): void => {
      const configuration = { ...configurationOf({ a: "a:1" }), identity: { history, incarnations: {} } };
      const last = { index, term: 1 };
      cluster.emit(node, "SnapshotInstalled", { last, lastLog: last, persisted: last, configuration });
    };
    join("a", 1, 20);
    cluster.timeMs += 500;
    join("b", 2, 2e14);
    const { writes } = seriesOf(historyOf(cluster.events), { fromMs: START_MS + 2000, toMs: START_MS + 4000 });
    expect(writes).toEqual([9, null]); // the writes at 2.1 to 2.9 s
  });
});

describe("a sentence", () => {
  const bracketed = (text: string): string =>
    partsOf(text)
      .map((part, i) => (i % 2 === 0 ? part : `[${part}]`))
      .join("");

  it("marks the node a, but not the article", () => {
    const { facts } = historyOf([
      new ScriptedCluster().emit("b", "SnapshotSent", { peer: "a", outcome: "acknowledged", ms: 20 }),
    ]);
    expect(facts.map(sentenceOf).map(bracketed)).toEqual(["[a] got a snapshot from [b] in 20 ms"]);
    expect(bracketed(withNames("a was added as a learner; ask a.", ["a"]))).toBe(
      "[a] was added as a learner; ask [a].",
    );
  });

  it("marks the peers in every kind of event", () => {
    for (const each of EVENT_TYPES.map((type) => event(1, type)).filter((some) => !("message" in some)))
      expect(bracketed(sentenceOf(defined(historyOf([each]).facts[0])))).not.toMatch(/(^| )[bcd]\b|undefined/);
  });
});

describe("a recording", () => {
  it("names clocks that differ in a file of events", async () => {
    const cluster = new ScriptedCluster();
    for (const each of cluster.events) if (each.nodeId === "b") Object.assign(each, { wallTime: each.wallTime - 5000 });
    const { history } = await openRecording(new Blob([cluster.lines]));
    expect(problemsOf(history)).toContain("The clock of a is at least 5 s ahead of the clock of b.");
  });

  it.each([
    [0, { type: "EventsMissed", from: 1, to: 9 }],
    [1, { ...event(99, "EventLoopStalled"), stalledMs: "100" }],
    [1, { ...event(99, "PeerUnreachable"), peer: "__proto__", error: 1 }],
    [1, { ...event(99, "StorageFreed"), at: 9e15 }],
  ])("counts %i broken lines for %j", async (skipped, line) => {
    const { history } = await openRecording(new Blob([new ScriptedCluster().lines, JSON.stringify(line)]));
    expect(history.skipped).toBe(skipped);
  });

  it("keeps the metrics, the incidents and the cursor of a thinned history", async () => {
    const { events, timeMs } = busyCluster(100, 30).failOver();
    const history = historyOf(events, 245 * JSON.stringify(initialMetrics()).length); // checkpoints grow with the metrics
    expect(history.thinnedUntilMs).not.toBeNull();
    const cursor = defined(history.facts.at(-30));
    const opened = await openRecording(await saveRecording({ history, endMs: timeMs, cursor }));
    expect(problemsOf(opened.history)).toBe("");
    expectExactMetrics(opened.history, events, 7);
    expect(opened.history.metricsAt(defined(opened.cursor ?? undefined))).toEqual(history.metricsAt(cursor));
    expect(incidentsOf(framesOf(opened.history)).map(({ text }) => partsOf(text).join(""))).toEqual([
      "a won the election for term 1.",
      FAILOVER,
    ]);
  });

  it("opens as far as it goes if it is cut off", async () => {
    const { events, timeMs } = busyCluster(5, 10);
    const file = await saveRecording({ history: historyOf(events), endMs: timeMs, cursor: null });
    expect(problemsOf((await openRecording(file.slice(0, 3000))).history)).toContain("is cut off");
  });

  it.each([
    ["has no events", new Blob([])],
    ["another version", new Blob(['{"format":"rxraft-recording","version":3,"eventSchema":1}'])],
    ["lines are broken", new Blob(["1\n".repeat(5000)])],
    ["too long", new Blob(["[".repeat(1e7)])],
    ["the limit is 256 MiB", { size: 2 ** 30 } as Blob],
  ])("is refused with the words %j", async (words, file) => {
    await expect(openRecording(file)).rejects.toThrow(words);
  });
});
