import type { ClientFlags } from "../../lib/cli/client-command.js";
import { opsHandler } from "../../lib/ops/http/index.js";
import { NOTES, ServedCluster, SHOUTED_NOTES } from "../ops/http/served-cluster.js";
import { ClientFixture } from "../support/client-fixture.js";
import { long } from "../support/long.js";
import { MemoryCluster } from "../support/memory-cluster.js";

let served: ServedCluster;
let command: ClientFixture;
beforeEach(() => (command = new ClientFixture()));
afterEach(() => {
  command.close();
  served.close();
});

const run = (name: string, ids = ["b"], flags: ClientFlags = {}) =>
  served.during(
    command.run(
      name,
      [],
      ids.map((id) => served.url(id)),
      flags,
    ),
  );
const appliedIndex = () => served.stores.store("a").metrics.value.applied.index;

describe("rxraft compare", () => {
  it("ends with 0 if the states are equal", async () => {
    served = await ServedCluster.open(NOTES);
    await served.stores.dispatch(["ann", "hi"]);
    expect(await run("compare")).toMatchObject({ code: 0, out: `the states are equal at entry ${appliedIndex()}\n` });
  });

  it("ends with 5 and shows the values if they differ", async () => {
    served = await ServedCluster.open(NOTES, { c: SHOUTED_NOTES });
    await served.stores.settle();
    await served.stores.dispatch(["ann", "hi"]);
    const { code, out } = await run("compare");
    expect([code, out.split("\n")]).toEqual([
      5,
      [
        "the states differ at state.ann: a, b against c; outvoted: c",
        "members  value",
        'a, b     "hi"',
        'c        "hi!"',
        `found at entry ${appliedIndex()}; all were equal at entry ${appliedIndex() - 1}`,
        "",
      ],
    ]);
    const json = await run("compare", ["a", "b"], { json: true });
    expect([json.code, JSON.parse(json.out)]).toMatchObject([5, { node: "a", values: { a: '"hi"', c: '"hi!"' } }]);
  });

  it.each([{}, { json: true }])("escapes keys and values for the terminal with %j", async (flags) => {
    served = await ServedCluster.open(NOTES, { c: SHOUTED_NOTES });
    await served.stores.dispatch(["k\u009b\u202e", "\u001b[31m\u009b\u202e\n"]);
    command.isTerminal = true;
    const { out } = await run("compare", ["b"], flags);
    expect(out.match(/\\u009b\\u202e/g)).toHaveLength(3);
    expect(out).not.toMatch(/[\u009b\u202e]/);
    expect(out).not.toContain('"\u001b');
  });

  it("ends with 6 if a member is down", async () => {
    served = await ServedCluster.open(NOTES);
    await served.stores.stop("c");
    expect(await run("compare")).toMatchObject({ code: 6, out: expect.stringMatching(/^not compared: c \(no answer/) });
  });

  it("still ends with 5, but shows no values, while the differing member is down", async () => {
    served = await ServedCluster.open(NOTES, { c: SHOUTED_NOTES });
    await served.stores.dispatch(["ann", "hi"]);
    await served.stores.settle();
    await served.stores.stop("c");
    const { code, out } = await run("compare");
    expect([code, out]).toEqual([5, expect.stringMatching(/^the states differ .* not compared: c .*\nfound at .*\n$/)]);
  });

  it("ends with 6 if the node compares nothing", async () => {
    served = await ServedCluster.open(NOTES);
    const lists = await MemoryCluster.started();
    await served.serve("list", opsHandler((await lists.leader()).node, { authorize: () => "admin" }));
    expect(await run("compare", ["list"])).toMatchObject({ code: 6, error: expect.stringContaining("comparable()") });
    await lists.stop();
  });

  long(it)("ends with 3 after ten seconds without a leader or a node, although its time limit is longer", async () => {
    served = await ServedCluster.open(NOTES);
    served.stores.network.isolate("b");
    await served.stores.settle();
    command.now = () => command.pauses.reduce((sum, ms) => sum + ms, 0);
    expect(await run("compare")).toMatchObject({ code: 3, error: expect.stringContaining("no leader") });
    expect(command.now()).toBe(9_800);
    const gone = served.url("b");
    served.close();
    expect(await command.run("compare", [], [gone])).toMatchObject({
      code: 3,
      error: expect.stringMatching(/^No node/),
    });
  });

  it.each([15_000, 1])("ends with 3 at its time limit, with a heartbeat every %i ms", async (heartbeatMs) => {
    served = await ServedCluster.open(NOTES, {}, { limits: { heartbeatMs } });
    served.stores.network.setFaults({ delayMs: [100, 100] });
    const times = [0, 0, 599_950];
    command.now = () => times.shift() ?? 599_950;
    expect(await run("compare")).toMatchObject({ code: 3, error: expect.stringContaining("within 50 ms") });
  });
});

describe("rxraft status", () => {
  const noteAfter = async (ms: number): Promise<string | undefined> => {
    const times = served.stores.ids.map((id) => served.stores.comparisonOf(id)?.time ?? 0);
    jest.spyOn(Date, "now").mockReturnValue(Math.max(...times) + ms);
    const { code, notes } = await run("status", ["a", "b", "c"]);
    expect(code).toBe(0);
    return notes[0];
  };

  it("has the verdict and its age", async () => {
    served = await ServedCluster.open(NOTES, { c: SHOUTED_NOTES });
    await served.stores.settle();
    expect(await noteAfter(180_000)).toBe(`The states are equal at entry ${appliedIndex()}. Checked 3 min ago.`);
    await served.stores.dispatch(["ann", "hi"]);
    await served.stores.settle();
    expect(await noteAfter(2_000)).toBe(
      "The states differ at state.ann: a, b against c; outvoted: c. Checked 2 s ago.",
    );
    const { out, notes } = await run("status", ["a"], { json: true });
    expect([JSON.parse(out), notes]).toMatchObject([
      [{ comparison: { verdict: "differ" } }, { comparison: null }, { comparison: null }],
      [],
    ]);
  });

  it("calls an outvoted strict member unfit", async () => {
    served = await ServedCluster.open(NOTES, { c: { ...SHOUTED_NOTES, node: { compare: { strict: true } } } });
    await served.stores.dispatch(["ann", "hi"]);
    await served.stores.settle();
    expect((await run("status", ["c"])).out).toMatch(/^c .* unfit, because a majority has another state$/m);
  });

  it("has no such line if the nodes compare nothing", async () => {
    served = await ServedCluster.open({ ...NOTES, node: { compare: false } });
    await served.stores.settle();
    expect(await noteAfter(0)).toBeUndefined();
  });
});
