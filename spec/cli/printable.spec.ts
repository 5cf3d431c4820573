import { PassThrough } from "node:stream";
import { format } from "node:util";
import * as fc from "fast-check";
import { printable, printableLines, shellWord } from "../../lib/base/printable.js";
import { createLog } from "../../lib/cli/serve-log.js";
import { createTerminal } from "../../lib/cli/terminal.js";
import { configurationOf, type NodeInfo } from "../../lib/core/configuration.js";
import { describeEvent, ProposalIndeterminateError, type RaftEvent, whileHolding } from "../../lib/index.js";
import { openTestStores } from "../../lib/testing/index.js";
import { ClientFixture } from "../support/client-fixture.js";
import { seeded } from "../support/fuzz.js";
import { HttpFixture } from "../support/http-fixture.js";

const RAW = "\u001b[2J\u001b[31m\nz\u009b\u202e";
const ESCAPED = String.raw`\u001b[2J\u001b[31m\nz\u009b\u202e`;

describe("users' text", () => {
  it("keeps its letters, and loses its control characters", () => {
    expect(printable(`é 日本 👩‍👧 C:\\x${RAW}`)).toBe(`é 日本 👩‍👧 C:\\x${ESCAPED}`);
    expect(printableLines("a\tb\r\nc\u0007")).toBe("a\tb\\r\nc\\u0007");
  });

  it.each([
    ["10.0.0.1:7101", "10.0.0.1:7101"],
    ["[::1]:7101", "'[::1]:7101'"],
    ["it's $(x)", String.raw`'it'\''s $(x)'`],
    ["", "''"],
  ])("%j is one word for a shell", (text, word) => expect(shellWord(text)).toBe(word));

  it("can't clear a terminal or begin a line, while rxraft's own colours pass", () => {
    let written = "";
    const terminal = createTerminal({ isTTY: true, write: (text) => ((written += String(text)), true) }, {});
    terminal.line(`${terminal.style("bold", RAW)}\u001b[2J\n`);
    terminal.progress(RAW);
    expect(written).toBe(`\u001b[1m${ESCAPED}\u001b[22m\\u001b[2J\\n\n${ESCAPED}`);
  });

  it.each(["text", "json"] as const)("stays on its line in a log of format %s", (format) => {
    const output = new PassThrough();
    createLog(output, format, () => 0).warn("failed", { reason: RAW });
    expect(String(output.read()).split("\n")).toEqual([expect.stringContaining(ESCAPED), ""]);
  });

  it("is escaped in the description of an event", () => {
    const event = { type: "PeerUnreachable", nodeId: "a", peer: "b", error: RAW } as RaftEvent;
    expect(describeEvent(event)).toContain(ESCAPED);
  });
});

describe("users' text in an error that nobody handles", () => {
  const open = () => openTestStores({ ids: ["a"], reducer: (sum: number, by: number) => sum + by, initial: 0 });
  let cluster: Awaited<ReturnType<typeof open>>;
  let print: jest.SpyInstance<void, unknown[]>;
  beforeAll(async () => {
    cluster = await open();
    print = jest.spyOn(console, "error").mockReturnValue();
  });
  afterAll(() => (print.mockRestore(), cluster.close()));

  async function printedByJob(name: string, error: unknown): Promise<string> {
    print.mockClear();
    const job = whileHolding(cluster.member("a"), name, jest.fn().mockRejectedValue(error) as () => Promise<void>);
    await cluster.advance(200);
    await job.stop();
    return print.mock.calls.map((call) => format(...call)).join("\n");
  }

  it.each(["mail/10%discount", "%s", "%c%o", "100%%"])("leaves the job's name %s as it is", async (name) => {
    const printed = await printedByJob(name, new Error("the login is refused"));
    expect(printed).toContain(`rxraft: error in the job "${name}": Error: the login is refused\n    at `);
  });

  it("never commands a terminal or begins a line, wherever the error has it", async () => {
    const text = fc.string({ unit: fc.constantFrom(..."\u001b\u009b\u202e\u2028\r\n\b%sd[a"), maxLength: 8 });
    const places: ((text: string) => unknown)[] = [
      (text) => text,
      (text) => new Error(text),
      (text) => new Error("outer", { cause: new Error("middle", { cause: new Error(text) }) }),
      (text) => new AggregateError([new Error(text)]),
      (text) => Object.assign(new Error(), { stack: text }),
      (text) => Object.assign(new Error(), { fields: { [text]: text } }),
    ];
    await fc.assert(
      fc.property(text, fc.constantFrom(...places), async (text, place) => {
        const printed = await printedByJob("mail", place(`${text}marker`));
        expect(printed).toContain("marker");
        expect(printed).not.toMatch(/(?!\n)[\p{Cc}\u202e\u2028]|\n(?! )/u);
      }),
      seeded(60),
    );
  });

  it("is escaped in the exception of a subscriber, which keeps its cause", async () => {
    print.mockClear();
    cluster.member("a").transitions.subscribe(() => {
      throw new Error("no order", { cause: new Error("%d\u001b[2J") });
    });
    await cluster.member("a").dispatch(1);
    await cluster.advance(50);
    expect(print.mock.calls.map((call) => format(...call))).toEqual([
      expect.stringMatching(/^rxraft: a listener threw.*no order.*\[cause\]: Error: %d\\u001b\[2J\n/s),
    ]);
  });
});

describe("users' text in the output of a command", () => {
  let http: HttpFixture;
  let command: ClientFixture;
  beforeEach(async () => ([http, command] = [await HttpFixture.open(), new ClientFixture()]));
  afterEach(() => (command.close(), http.close()));

  const run = (name: string, args: string[] = [], flags = {}) => command.run(name, args, [http.url("")], flags);
  function addMember(b: NodeInfo): void {
    const effective = { ...configurationOf({ a: "h:1", b: "h:2" }), nodes: { a: { address: "h:1" }, b } };
    http.node.set({ membership: { ...http.node.metrics.value.membership, effective } });
  }

  it.each(["status", "member list"])("is escaped in the table of `%s`, and exact with --json", async (name) => {
    addMember({ address: RAW });
    command.isTerminal = true;
    expect((await run(name)).out).toContain(ESCAPED);
    const { out } = await run(name, [], { json: true });
    expect(out).toContain(`"address":"${ESCAPED}"`);
    expect(JSON.parse(`"${ESCAPED}"`)).toBe(RAW);
  });

  it("is quoted in suggested commands", async () => {
    addMember({ address: "h:2; echo" });
    expect((await run("status")).notes.join()).toContain("rxraft member set-address b 'h:2; echo' --http");
    for (const key of ["a b", "c"]) await run("put", [key, "v"]);
    expect((await run("list", [], { limit: 1 })).out).toContain("--after 'a b'");
  });

  it("is escaped in a node's error", async () => {
    http.node.failure = Object.assign(new ProposalIndeterminateError("timeout"), { message: RAW });
    expect((await run("put", ["k", "v"])).error).toContain(ESCAPED);
  });

  it("is escaped by `get` on a terminal only", async () => {
    await run("put", ["k", "a\n\u001b[2J"]);
    expect((await run("get", ["k"])).out).toBe("a\n\u001b[2J");
    command.isTerminal = true;
    expect((await run("get", ["k"])).out).toBe("a\n\\u001b[2J\n");
  });
});
