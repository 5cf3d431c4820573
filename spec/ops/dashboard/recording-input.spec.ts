import fc from "fast-check";
import { framesOf } from "../../../lib/ops/dashboard/cluster.js";
import { sentenceOf } from "../../../lib/ops/dashboard/facts.js";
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
  recording = await (await saveRecording(history, { fromMs: START_MS, toMs: cluster.timeMs }, null)).text();
});

it.each(ENCODINGS)("a recording and the output of rxraft events open in %s", async (_, encode) => {
  for (const text of [recording, cluster.lines]) {
    const [plain, encoded] = [await open(text), await open(encode(text))];
    expect(encoded.history.facts).toEqual(plain.history.facts);
    expect([encoded.history.problems, encoded.endMs]).toEqual([plain.history.problems, plain.endMs]);
  }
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
    fc.asyncProperty(fc.boolean(), fc.nat(), fc.nat(), value, async (isSaved, line, field, wrong) => {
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
