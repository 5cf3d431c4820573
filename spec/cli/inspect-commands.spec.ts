import type { ClientFlags } from "../../lib/cli/client-command.js";
import { NOTES, ServedCluster } from "../ops/http/served-cluster.js";
import { ClientFixture } from "../support/client-fixture.js";
import type { Program } from "../support/rollout-cluster.js";

const PROGRAM = { ...NOTES, queries: { echo: (_: unknown, argument: unknown) => ({ argument }) } } as Program;

let served: ServedCluster;
let command: ClientFixture;
beforeEach(() => (command = new ClientFixture()));
afterEach(() => {
  command.close();
  served.close();
});

const start = (name: string, args: string[], flags: ClientFlags = {}) =>
  command.run(name, args, [served.url("b"), served.url("c")], flags);
const run = (...call: Parameters<typeof start>) => served.during(start(...call));

describe("with inspect", () => {
  beforeEach(async () => (served = await ServedCluster.open(PROGRAM, {}, { inspect: true })));

  it("rxraft transitions prints the actions that have all words, with their changes", async () => {
    await served.stores.dispatch(["7", "unpaid"], ["17", "cancelled"], ["7", "cancelled"]);
    const { code, out } = await run("transitions", ["cancel", "7"], { since: "start", count: 1 });
    expect(code).toBe(0);
    expect(out).toMatch(/^\S+Z {2}\d+ {2}\["7","cancelled"\]\n {4}state\.7: "unpaid" → "cancelled"\n$/);
  });

  it("rxraft transitions goes on at another member, and prints each action once", async () => {
    await served.stores.dispatch(["first", "1"]);
    const printed = new Promise((resolve) => (command.onOutput = resolve));
    const running = start("transitions", [], { since: "start", count: 3, json: true });
    await served.during(printed);
    served.servers.get("b")?.close().closeAllConnections();
    await served.stores.dispatch(["second", "2"], ["third", "3"]);
    const { out, notes } = await served.during(running);
    const actions = out.split("\n", 3).map((line) => (JSON.parse(line) as { action: string }).action);
    expect(actions).toEqual(['["first","1"]', '["second","2"]', '["third","3"]']);
    expect(notes).toEqual([expect.stringContaining("cut off")]);
  });

  it("rxraft state prints a page, and says how to go on", async () => {
    await served.stores.dispatch(["ann", "hi"], ["bob", "ho"]);
    expect(await run("state", [], { limit: 1 })).toMatchObject({
      out: 'path       value\nstate.ann  "hi"\n',
      notes: ["1 more; go on with --offset 1"],
    });
    expect(await run("state", ["state.bob"])).toMatchObject({ code: 0, out: '"ho"\n' });
    expect(await run("state", ["state.eve"])).toMatchObject({ code: 1, error: 'state has no "eve"' });
    expect(await run("state", ["bob"])).toMatchObject({ code: 2, error: expect.stringContaining("like state.") });
  });

  it.each([
    ["7", "7"],
    ['"7"', '"7"'],
    ["ann & bob", '"ann & bob"'],
  ])("rxraft query takes %s as %s", async (argument, value) => {
    expect(await run("query", ["echo", argument], { path: "answer.argument" })).toMatchObject({ out: `${value}\n` });
  });

  it.each([{}, { json: true }])("users' text can't command the terminal with %j", async (flags) => {
    await served.stores.dispatch(["k\u009b\u202e", "\u001b[31m\u009b\u202e\n"]);
    command.isTerminal = true;
    for (const name of ["state", "transitions"]) {
      const { out } = await run(name, [], { ...flags, since: "start", count: 1 });
      expect(out).toContain("\\u009b\\u202e");
      for (const raw of ["\u009b", "\u202e", "\u001b[31m"]) expect(out).not.toContain(raw);
    }
  });
});

it.each(["transitions", "state", "query"])("rxraft %s names the option that a node lacks", async (name) => {
  served = await ServedCluster.open(PROGRAM);
  expect(await run(name, ["state"])).toMatchObject({ code: 1, error: expect.stringContaining("`inspect: true`") });
});
