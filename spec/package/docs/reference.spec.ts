import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { CLIENT_COMMANDS } from "../../../lib/cli/program.js";
import { EXIT } from "../../../lib/cli/terminal.js";
import { DEFAULT_CORE_OPTIONS } from "../../../lib/core/options.js";
import * as errors from "../../../lib/base/errors.js";
import { DEFAULT_LIMITS, DEFAULT_SNAPSHOT_POLICY } from "../../../lib/node/engine/options.js";
import { ESSENTIAL_EVENTS, EVENT_TYPES } from "../../../lib/events/text.js";
import { HttpFixture } from "../../support/http-fixture.js";
import { optionsOf, wordsOf } from "./command-line.js";
import { EVENT_REFERENCE, eventReference, WRITE_COMMAND } from "./event-reference.js";
import { readDocuments, ROOT, rowsUnder } from "./markdown.js";

const documents = readDocuments();
const allText = documents.map(({ text }) => text).join("\n");
const rowsOf = (header: string): string[][] => rowsUnder(documents, header);

/** The texts between backquotes. */
function codeIn(cell = ""): string[] {
  return [...cell.matchAll(/`([^`]+)`/g)].map((match) => match[1] ?? "");
}

describe("the table of commands", () => {
  const rows = rowsOf("| command | what it does | options |").map(([command, , options]) => ({
    command: (codeIn(command)[0] ?? "").replace("rxraft ", ""),
    options: codeIn(options),
  }));
  /** Options that the page describes once for all commands. */
  const COMMON = ["--endpoint", "--timeout-s", "--json", "--ca", "--token-file", "--help"];

  it("has every command", () => {
    expect(rows.map(({ command }) => command).toSorted()).toEqual(
      [
        "cluster",
        "serve",
        "recover",
        "restore",
        "import",
        "export",
        ...CLIENT_COMMANDS.map(({ name }) => name),
      ].toSorted(),
    );
    for (const option of COMMON.slice(0, -1)) expect(allText).toMatch(new RegExp(`\`${option}[ \`]`));
  });

  it.each(rows)("has exactly the options of $command", async ({ command, options }) => {
    expect(options.toSorted()).toEqual(
      (await optionsOf(command)).filter((option) => !COMMON.includes(option)).toSorted(),
    );
  });

  it("has every exit code", () => {
    expect(rowsOf("| exit code | meaning |").map(([code]) => Number(code))).toEqual(Object.values(EXIT));
  });
});

describe("the tables of requests", () => {
  let http: HttpFixture;
  beforeAll(async () => (http = await HttpFixture.open()));
  afterAll(() => http.close());
  const requests = [
    ...rowsOf("| request | what it does | answers |"),
    ...rowsOf("| request | what it returns | answers |"),
    ...rowsOf("| request | body | answers |"),
  ].map(([request]) => wordsOf(codeIn(request)[0] ?? ""));

  it.each(requests)("has only requests that the service knows: %s %s", async (method = "", path = "") => {
    // A stream would not end, so the test checks that the resource refuses another method.
    const reply =
      path === "/events"
        ? await http.send("PUT", path)
        : await http.send(method, path.replace("<key>", "k"), { body: method === "PUT" ? "v" : "{}" });
    if (path === "/events") expect(reply.headers.allow).toBe(method);
    else expect([404, 405]).not.toContain(reply.status);
  });

  it("has every resource that the service lists", async () => {
    const { resources } = (await http.json("/")) as { resources: Readonly<Record<string, string>> };
    const paths = requests.map(([, path]) => path);
    const isListed = (path: string): boolean =>
      paths.some((each = "") => (path.endsWith("<key>") ? each.startsWith(path.replace("<key>", "")) : each === path));
    expect(Object.keys(resources).filter((path) => !isListed(path))).toEqual([]);
  });
});

describe("the table of options", () => {
  const rows = rowsOf("| option | default | what it is |");
  const numbers: Readonly<Record<string, number>> = { ...DEFAULT_CORE_OPTIONS, ...DEFAULT_LIMITS };
  const shown = (text: string): number => {
    const [amount = "", unit = ""] = text.split(" ");
    return Number(amount.replaceAll(",", "")) * ({ KiB: 2 ** 10, MiB: 2 ** 20 }[unit] ?? 1);
  };

  it.each(Object.keys(numbers).filter((name) => name !== "stallThresholdMs"))("has %s with its default", (name) => {
    const row = rows.find(([option]) => option === `\`${name}\``);
    expect(shown(row?.[1] ?? "missing")).toBe(numbers[name]);
    expect(row?.[1]?.endsWith(" ms")).toBe(name.endsWith("Ms"));
  });

  it("has the default snapshot policy", () => {
    const text = rows.find(([option]) => option === "`snapshotPolicy`")?.[1] ?? "";
    const policy = Object.fromEntries(
      [...text.matchAll(/`(\w+)` ([\d,]+(?: MiB)?)/g)].map(([, name, value]) => [name, shown(value ?? "")]),
    );
    expect(policy).toEqual(DEFAULT_SNAPSHOT_POLICY);
  });
});

describe("the event reference", () => {
  const page = readFileSync(join(ROOT, EVENT_REFERENCE), "utf8");

  it(`is up to date; if not, run \`${WRITE_COMMAND}\``, () => {
    expect(page).toBe(eventReference(ROOT));
  });

  it(`has every kind that \`ofType\` accepts; if not, run \`${WRITE_COMMAND}\``, () => {
    const kinds = page.slice(0, page.indexOf("## Types of fields")).matchAll(/^### `(\w+)`$/gm);
    expect([...kinds].map(([, kind]) => kind).toSorted()).toEqual(EVENT_TYPES.toSorted());
  });

  it("says of every kind what it means", () => {
    const kinds = page.slice(0, page.indexOf("## Types of fields"));
    expect(kinds.match(/^### .+(?=\n\n(- |No fields))/gm)).toBeNull();
  });

  it("shows a kind with its comment and its fields, and explains the types of the fields", () => {
    expect(page).toMatch(
      /^### `LogTruncated`\n\nUncommitted entries .+\n\n- `after`: `LogId`\n- `removed`: `number`$/m,
    );
    expect(page).toMatch(/^- `seq`: `number`\. The number of this event/m);
    expect(page).toMatch(/^### `VoteRejection`\n\n.+\n\n- `staleTerm`: /m);
  });
});

describe("the reference", () => {
  it("names every entry point", () => {
    const { exports } = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8")) as {
      readonly exports: Readonly<Record<string, unknown>>;
    };
    const entryPoints = Object.keys(exports)
      .filter((key) => key !== "./package.json")
      .map((key) => `rxraft${key.slice(1)}`);
    expect(
      rowsOf("| import | what it has |")
        .flatMap(([names]) => codeIn(names))
        .toSorted(),
    ).toEqual(entryPoints.toSorted());
  });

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

  it("lists every error that rxraft throws, with its code", () => {
    const classes = Object.entries(errors).filter(([name]) => name.endsWith("Error") && name !== "RaftError");
    // Empty arrays satisfy every constructor.
    const codeOf = (type: unknown): string => new (type as new (...args: unknown[]) => errors.RaftError)([], []).code;
    expect(
      rowsOf("| thrown | code | when | did it take effect? |")
        .map(([name, code]) => [...codeIn(name), ...codeIn(code)])
        .toSorted(),
    ).toEqual(classes.map(([name, type]) => [name, codeOf(type)]).toSorted());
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
  const sourcesIn = (folder: string): string[] =>
    readdirSync(join(ROOT, folder), { recursive: true, encoding: "utf8" })
      .filter((path) => path.endsWith(".ts"))
      .map((path) => readFileSync(join(ROOT, folder, path), "utf8"));
  const comments = sourcesIn("lib")
    .flatMap((source) => source.match(/@example[^]*?\*\//g) ?? [])
    .filter((example) => !example.includes("FakeNode")); // in a test, an error should be thrown
  const calls = [allText, ...sourcesIn("examples"), ...comments].flatMap(
    (text) => text.match(/\.subscribe\([^]*?\);$/gm) ?? [],
  );
  expect(calls.length).toBeGreaterThan(0);
  // A Subject passes the error on to its own subscribers.
  const subjects = [...allText.matchAll(/const (\w+) = new (?:\w*Subject|Broadcast)\b/g)].map(([, name]) => name);
  const isHandled = (call: string): boolean =>
    call.includes("error:") || subjects.some((name) => call === `.subscribe(${name});`);
  expect(calls.filter((call) => !isHandled(call))).toEqual([]);
});

it("the map of the source lists every registered symbol", () => {
  const files = readdirSync(join(ROOT, "lib"), { recursive: true, encoding: "utf8" }).filter((file) =>
    /\.tsx?$/.test(file),
  );
  const source = files.map((file) => readFileSync(join(ROOT, "lib", file), "utf8")).join("\n");
  const used = new Set([...source.matchAll(/Symbol\.for\("rxraft\.(\w+)"\)/g)].map(([, name]) => name));
  const listed = rowsOf("| symbol | hangs on | leads to | file |").flatMap(([names]) => codeIn(names));
  expect(listed.toSorted()).toEqual([...used].toSorted());
});
