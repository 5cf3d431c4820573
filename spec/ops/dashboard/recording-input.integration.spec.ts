import * as fc from "fast-check";
import { problemOf } from "../../../lib/events/problems/rules.js";
import { initialMetrics, type RaftMetrics } from "../../../lib/index.js";
import { framesOf } from "../../../lib/ops/dashboard/cluster.js";
import { endOf, sentenceOf } from "../../../lib/ops/dashboard/facts.js";
import { incidentsOf } from "../../../lib/ops/dashboard/incidents.js";
import { openRecording, type Recording, saveRecording } from "../../../lib/ops/dashboard/recording.js";
import { ENCODINGS } from "../../support/encodings.js";
import { fuzz, seeded } from "../../support/fuzz.js";
import { ScriptedCluster, START_MS } from "./scripted-cluster.js";

const cluster = new ScriptedCluster().failOver();
const open = (content: string | Uint8Array): Promise<Recording> =>
  openRecording(new Blob([typeof content === "string" ? content : new Uint8Array(content)]));
let recording: string;
beforeAll(async () => {
  const { history } = await open(cluster.lines);
  recording = await (await saveRecording({ history, endMs: cluster.timeMs, cursor: null })).text();
});

it.each(ENCODINGS)("a recording and the output of rxraft events open in %s", async (_, encode) => {
  for (const text of [recording, cluster.lines]) {
    const [plain, encoded] = [await open(text), await open(encode(text))];
    expect(encoded.history.facts).toEqual(plain.history.facts);
    expect([encoded.history.problems, encoded.endMs]).toEqual([plain.history.problems, plain.endMs]);
  }
});

it("a recording in UTF-16 without a byte order mark is refused, with the encodings that work", async () => {
  await expect(open(Buffer.from(recording, "utf16le"))).rejects.toThrow("UTF-8, or UTF-16 with a byte order mark");
});

describe("the metrics in a recording of an earlier release", () => {
  const fields =
    "seq nodeId runId fatalError role term votedFor persistedTerm leaderId electionsPaused leadership lastLog persisted committed applied snapshot compacted membership replication unreachable lastQuorumAckAt counters latencies pendingProposals eventLoopStallMaxMs";
  const initial = initialMetrics("a", "run");
  const ofEveryRelease = Object.fromEntries(
    Object.entries(initial).filter(([name]) => fields.split(" ").includes(name)),
  );
  const storage = { logBytes: 1, snapshotBytes: 0, stateBytes: 0, databaseBytes: 1, freeBytes: 0 };

  /** Opens a recording with these metrics in each place that a line has for them. */
  async function read(recorded: object): Promise<RaftMetrics[]> {
    const metrics = { ...ofEveryRelease, runningState: "running", leaderId: "a", ...recorded };
    const lines = [
      { timeMs: START_MS, node: "a", item: { type: "CurrentState", seq: 0, metrics } },
      { timeMs: START_MS, node: "b", item: { type: "EventsMissed", from: 1, to: 2 }, metrics },
    ];
    const { history } = await open(lines.map((line) => JSON.stringify(line)).join("\n"));
    expect(history.skipped).toBe(0);
    return [...history.metricsAt(endOf(START_MS)).values()];
  }

  it("get the fields that they lack", async () => {
    const { writesShed: _shed, actionsRefused: _refused, ...application } = initial.application;
    const running = { ...initial, runningState: "running", leaderId: "a" };
    expect(await read({})).toEqual([running, running]);
    const withLocks = { ...running, application: { ...initial.application, locks: 3 } };
    expect(await read({ application: { ...application, locks: 3 } })).toEqual([withLocks, withLocks]);
  });

  it.each([
    [false, "diskLow"],
    [true, "diskFull"],
  ])("get the problems that their other fields show: with isLogFull %s, %s", async (isLogFull, code) => {
    const expected = { problems: [{ code, subject: "a", sinceTime: 0 }] };
    expect(await read({ isStorageFull: true, storage: { ...storage, isLogFull } })).toMatchObject([expected, expected]);
  });

  it("keep their own list of problems", async () => {
    const problems = [problemOf("overloaded", "a")];
    expect(await read({ isStorageFull: true, problems })).toMatchObject([{ problems }, { problems }]);
  });
});

/** Opens a file, and computes what the page shows of it. */
async function show(content: string | Uint8Array): Promise<void> {
  const { history } = await open(content);
  incidentsOf(framesOf(history));
  for (const fact of history.facts) sentenceOf(fact);
}

const isRefusal = (error: unknown): boolean => /; open (a file from|it in)/.test((error as Error).message);

it("any bytes give a recording or a refusal", () => fuzz(Buffer.from(recording), show, isRefusal, 60));

it("any value in any field gives a recording or a refusal", async () => {
  const value = fc.oneof(fc.constantFrom(null, -1, 1e300, "", "__proto__", "constructor", [], {}), fc.jsonValue());
  await fc.assert(
    fc.property(fc.boolean(), fc.nat(), fc.nat(), value, async (isSaved, line, field, wrong) => {
      const lines = (isSaved ? recording : cluster.lines).trim().split("\n");
      const at = line % lines.length;
      let count = 0;
      const parsed: unknown = JSON.parse(lines[at] ?? "", (_, each: unknown) => (count++, each));
      let left = field % count;
      lines[at] = JSON.stringify(parsed, (_, each: unknown) => (left-- === 0 ? wrong : each));
      await show(lines.join("\n")).catch((error: unknown) => {
        if (!isRefusal(error)) throw error;
      });
    }),
    seeded(150),
  );
});
