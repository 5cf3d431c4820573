/** The references of events and metrics, and lists outside docs/reference. The other pages have files `reference-*.spec.ts`. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { initialMetrics } from "../../../lib/index.js";
import { ESSENTIAL_EVENTS, EVENT_TYPES } from "../../../lib/events/text.js";
import { EVENT_REFERENCE, eventReference, WRITE_COMMAND } from "./event-reference.js";
import { readDocuments, ROOT, rowsUnder } from "./markdown.js";
import { METRICS_REFERENCE, metricsReference } from "./metrics-reference.js";
import { codeIn } from "./reference-page.js";
import { sourcesIn } from "./sources.js";
import { PROBLEM_REFERENCE, problemReference } from "./problem-reference.js";
import { CODES } from "../../../lib/events/problems/rules.js";

const documents = readDocuments();
const allText = documents.map(({ text }) => text).join("\n");
const rowsOf = (header: string): string[][] => rowsUnder(documents, header);

describe("the event reference", () => {
  const page = readFileSync(join(ROOT, EVENT_REFERENCE), "utf8");

  it(`is up to date; if not, run \`${WRITE_COMMAND}\``, () => {
    expect(page).toBe(eventReference(ROOT));
  });

  it(`has every kind that \`ofType\` accepts; if not, run \`${WRITE_COMMAND}\``, () => {
    const kinds = page.slice(0, page.indexOf("## Types of fields")).matchAll(/^### (\w+)$/gm);
    expect([...kinds].map(([, kind]) => kind).toSorted()).toEqual(EVENT_TYPES.toSorted());
  });

  it("cites no source file, because the package has none", () => {
    expect(page.slice(page.indexOf("\n")).match(/\S+\.ts\b/g)).toBeNull();
  });

  it("says of every kind what it means", () => {
    const kinds = page.slice(0, page.indexOf("## Types of fields"));
    expect(kinds.match(/^### .+(?=\n\n(- |No fields))/gm)).toBeNull();
  });

  it("shows a kind with its comment and its fields, and explains the types of the fields", () => {
    expect(page).toMatch(/^### LogTruncated\n\nUncommitted entries .+\n\n- `after`: `LogId`\n- `removed`: `number`$/m);
    expect(page).toMatch(/^- `seq`: `number`\. The number of this event/m);
    expect(page).toMatch(/^### VoteRejection\n\n.+\n\n- `staleTerm`: /m);
  });
});

describe("the reference of metrics.value", () => {
  const page = readFileSync(join(ROOT, METRICS_REFERENCE), "utf8");
  const namesIn = (value: unknown): string[] =>
    Object.entries(typeof value === "object" ? (value ?? {}) : {}).flatMap(([name, part]) => [name, ...namesIn(part)]);

  it(`is up to date; if not, run \`${WRITE_COMMAND}\``, () => {
    expect(page).toBe(metricsReference(ROOT));
  });

  it("has every field, or leaves its type to the reference of events", () => {
    const { application, ...metrics } = initialMetrics();
    const calls = { ...application.calls.write, answeredWithinMs: {} };
    const listed = [...page.matchAll(/^- `(\w+)/gm)].map(([, name]) => name);
    const missing = namesIn({ ...metrics, ...application, requestsDenied: {}, calls }).filter(
      (name) => !listed.includes(name),
    );
    const ofLogIdConfigurationAndVersions = [
      "index",
      "voters",
      "votersOutgoing",
      "learners",
      "nodes",
      "machine",
      "format",
    ];
    expect(new Set(missing)).toEqual(new Set(ofLogIdConfigurationAndVersions));
  });

  it("says of every field what it means", () => {
    expect(page.match(/^- `\S+`: `[^`]+`$/gm)).toBeNull();
  });
});

describe("the reference", () => {
  it("lists every script for contributors", () => {
    const { scripts } = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8")) as {
      readonly scripts: Readonly<Record<string, string>>;
    };
    const listed = rowsOf("| command | what it does |")
      .flatMap(([command]) => codeIn(command))
      .map((command) => command.replace(/^npm (run )?/, ""));
    const internal = ["build:tools", "prepare"];
    expect(Object.keys(scripts).filter((name) => !listed.includes(name) && !internal.includes(name))).toEqual([]);
  });

  it("shows events as `npm start` prints them", () => {
    const lines = documents
      .flatMap(({ blocks }) => blocks)
      .flatMap(({ code }) => code.split("\n"))
      .filter((line) => /^\d\d:/.test(line));
    expect(lines.length).toBeGreaterThan(0);
    for (const line of lines) {
      const kind = /^\d\d:\d\d:\d\d\.\d{3} {2}[abc] {2}(\w+) +term \d+ {2}\S/.exec(line)?.[1];
      expect(ESSENTIAL_EVENTS).toContain(kind);
    }
  });
});

it("every example that subscribes has an error handler, so that a failed node does not end the process", () => {
  const textsIn = (folder: string): string[] => sourcesIn(folder).map(({ text }) => text);
  const comments = textsIn("lib")
    .flatMap((source) => source.match(/@example[^]*?\*\//g) ?? [])
    .filter((example) => !example.includes("FakeNode")); // in a test, an error should be thrown
  const calls = [allText, ...textsIn("examples"), ...comments].flatMap(
    (text) => text.match(/\.subscribe\([^]*?\);$/gm) ?? [],
  );
  expect(calls.length).toBeGreaterThan(0);
  // A Subject passes the error on to its own subscribers.
  const subjects = [...allText.matchAll(/const (\w+) = new \w*(?:Subject|Broadcast)\b/g)].map(([, name]) => name);
  const isHandled = (call: string): boolean =>
    call.includes("error:") || subjects.some((name) => call === `.subscribe(${name});`);
  expect(calls.filter((call) => !isHandled(call))).toEqual([]);
});

it("the map of the source lists every registered symbol", () => {
  const source = sourcesIn("lib")
    .map(({ text }) => text)
    .join("\n");
  const used = new Set([...source.matchAll(/Symbol\.for\("rxraft\.(\w+)"\)/g)].map(([, name]) => name));
  const listed = rowsOf("| symbol | hangs on | leads to | file |").flatMap(([names]) => codeIn(names));
  expect(listed.toSorted()).toEqual([...used].toSorted());
});

it(`the reference of problems is up to date, and has every code; if not, run \`${WRITE_COMMAND}\``, () => {
  const page = readFileSync(join(ROOT, PROBLEM_REFERENCE), "utf8");
  expect(page).toBe(problemReference());
  expect(page.match(/(?<=^### )\w+/gm)?.toSorted()).toEqual(CODES.toSorted());
});
