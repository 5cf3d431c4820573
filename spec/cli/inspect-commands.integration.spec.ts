import type { ClientFlags } from "../../lib/cli/client-command.js";
import { opsHandler } from "../../lib/ops/http/index.js";
import { NOTES, ServedCluster } from "../ops/http/served-cluster.js";
import { ClientFixture } from "../support/client-fixture.js";
import { useFakeTimers } from "../support/fake-timers.js";
import type { Program } from "../support/rollout-cluster.js";

const PROGRAM = { ...NOTES, queries: { echo: (_: unknown, argument: unknown) => ({ argument }) } } as Program;

let served: ServedCluster;
let command: ClientFixture;
beforeEach(() => (command = new ClientFixture()));
afterEach(() => {
  jest.useRealTimers();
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
    expect(notes).toEqual([expect.stringContaining("reading from b"), expect.stringContaining("cut off")]);
  });

  describe("rxraft transitions", () => {
    const follow = (ids: string[], count: number) =>
      command.run(
        "transitions",
        [],
        ids.map((id) => served.url(id)),
        { since: "start", count },
      );
    const nextOutput = () => new Promise((resolve) => (command.onOutput = resolve));
    /** A member's transitions begin with its handler, so this is how it looks after a restart. */
    const handlerOf = (id: string) => opsHandler(served.stores.store(id), { authorize: () => "admin", inspect: true });
    const dispatch = async (key: string) => {
      await served.stores.dispatch([key, "1"]);
      await served.stores.settle(200);
    };

    it("leaves a member that is cut off, for one that has all it has missed", async () => {
      await dispatch("first");
      await served.serve("restarted", handlerOf("a"));
      const running = follow(["restarted", "b", "c"], 2);
      await nextOutput();
      served.stores.network.isolate("b");
      await dispatch("second");
      served.servers.get("restarted")?.removeAllListeners("request").on("request", handlerOf("a"));
      await served.stores.settle();
      const { out, notes } = await running;
      expect(out.match(/state\.\w+/g)).toEqual(["state.first", "state.second"]);
      expect(notes).toEqual([expect.stringContaining("reading from b"), expect.stringMatching(/cut off: .*leader/)]);
    });

    it("leaves a member that has sent no pulse for 5 s", async () => {
      useFakeTimers();
      await dispatch("first");
      const freezes: (() => void)[] = [];
      served.servers.get("b")?.on("request", ({ url }, response) => {
        if (url?.startsWith("/transitions")) freezes.push(() => jest.spyOn(response, "write").mockReturnValue(true));
      });
      const running = follow(["b", "c", "a"], 2);
      await nextOutput();
      for (const freeze of freezes) freeze();
      await dispatch("second");
      await jest.advanceTimersByTimeAsync(5_000);
      const { out, notes } = await running;
      expect(out).toContain("state.second");
      expect(notes.at(-1)).toContain("no data for 5000 ms");
    });

    it("returns to the only member that has the next actions after its stream was cut", async () => {
      await dispatch("first");
      const streams: { write: () => boolean; destroy(): unknown }[] = [];
      served.servers
        .get("b")
        ?.on("request", ({ url }, response) => url?.startsWith("/transitions") && streams.push(response as never));
      served.servers.get("c")?.removeAllListeners("request").on("request", handlerOf("c"));
      const running = follow(["b", "c"], 2);
      await nextOutput();
      for (const stream of streams) stream.write = () => true;
      await dispatch("second");
      served.servers.get("c")?.removeAllListeners("request").on("request", handlerOf("c"));
      await dispatch("third");
      for (const stream of streams) stream.destroy();
      expect((await running).out).toContain("state.second");
    });

    it("prints past actions while there is no leader", async () => {
      await dispatch("first");
      for (const id of "ab") served.stores.network.isolate(id);
      await served.stores.settle();
      expect((await follow(["a", "b", "c"], 1)).out).toContain("state.first");
    });

    it("finds the member that reaches back furthest behind a load balancer", async () => {
      const oldest = handlerOf("c");
      await dispatch("first");
      const handlers = [handlerOf("a"), handlerOf("b"), oldest];
      await dispatch("second");
      let turn = 0;
      const balancer = served.servers.get("a")?.removeAllListeners("request");
      balancer?.on("request", (request, response) => handlers[turn++ % 3]?.(request, response));
      const { out, notes } = await follow(["a"], 1);
      expect(out).toContain("state.first");
      expect(notes).toEqual([expect.stringMatching(/^reading from c, which keeps the actions after entry \d+$/)]);
    });

    it("says which members it can't ask for earlier actions", async () => {
      await dispatch("first");
      expect((await follow(["a", "b"], 1)).notes).toEqual([expect.stringContaining("can't ask c for earlier ones")]);
    });

    it("gives no time to an action that a member has caught up on, and prefers a member that has it", async () => {
      await served.stores.settle(200);
      served.stores.network.isolate("b");
      await dispatch("old");
      await served.stores.settle(3_000);
      served.stores.network.heal();
      await served.stores.settle();
      await dispatch("new");
      expect((await follow(["b"], 2)).out).toMatch(/^- +\d+ {2}\["old".*\n.*\n\S+Z {2}\d+ {2}\["new"/);
      expect((await follow(["b", "c", "a"], 1)).out).toMatch(/^\S+Z {2}\d+ {2}\["old"/);
    });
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
