import { filter, from, map } from "rxjs";
import { pipeTransitions } from "../../../lib/index.js";
import { openTestStores } from "../../../lib/testing/index.js";
import { RolloutCluster } from "../../support/rollout-cluster.js";

const SUM = { initial: 0, reducer: (sum: number, add: number) => sum + add };

describe("a pipe of a reducer", () => {
  afterEach(() => jest.restoreAllMocks());

  it("keeps the types of the actions, and gets each as it was before the reducer changed it", async () => {
    type Action = { type: "add"; items: string[] } | { type: "clear" };
    const reducer = (count: number, action: Action) =>
      action.type === "add" ? count + action.items.splice(0).length : 0;
    await using cluster = await openTestStores({ initial: 0, reducer });
    const seen: string[][] = [];
    pipeTransitions(cluster.member("a"), "hook", (batch) =>
      from(batch).pipe(
        filter((each) => each.origin === "dispatch"),
        map(({ action }) => action),
        filter((action) => action.type === "add"),
        map(({ items }) => seen.push(items)),
      ),
    );
    await cluster.member("a").dispatch({ type: "add", items: ["tea"] });
    await cluster.advance(100);
    expect(seen).toEqual([["tea"]]);
  });

  it("decodes the logged bytes with a codec that can't encode what it has decoded", async () => {
    const commandCodec = {
      encode: (set: Set<number>) => Uint8Array.from(set),
      decode: (bytes: Uint8Array) => new Set(bytes),
    };
    const encode = jest.spyOn(commandCodec, "encode");
    await using cluster = await openTestStores({
      initial: 0,
      reducer: (sum, { size }: Set<number>) => sum + size,
      node: { commandCodec },
    });
    const seen: unknown[] = [];
    await pipeTransitions(cluster.member("a"), "hook", ([value]) => seen.push(value?.action)).started;
    await cluster.member("a").dispatch(new Set([1, 2]));
    await cluster.member("b").dispatch(new Set());
    expect(encode).toHaveBeenCalledTimes(2);
    await cluster.member("a").dispatch(new Set([3]), { user: "ann" });
    await cluster.advance(100);
    expect(seen).toEqual([undefined, new Set([1, 2]), new Set(), new Set([3])]);
  });

  it("gets the first action of a new cluster, although that was dispatched before there was a leader", async () => {
    const cluster = new RolloutCluster();
    const seen: unknown[] = [];
    const store = await cluster.start("c", SUM);
    pipeTransitions(store, "hook", ([value]) => seen.push(value?.action ?? value?.reason));
    const dispatched = store.dispatch(7);
    for (const id of "ab") await cluster.start(id, SUM);
    await cluster.run(dispatched);
    await cluster.clock.advance(1_000);
    expect([seen, cluster.warnings]).toEqual([["start", 7], []]);
  });

  it("delivers many segments in one turn of the event loop, and saves early if its journal is small", async () => {
    const cluster = new RolloutCluster(["a"]);
    const store = await cluster.start("a", { initial: 0, reducer: (count: number) => count + 1 });
    let [delivered, inFirstTurn] = [0, 0];
    const consume = () => (delivered += 1) === 2 && cluster.clock.yield(() => (inFirstTurn = delivered - 1));
    await cluster.run(pipeTransitions(store, "hook", consume, { maxBacklogBytes: 1 << 20 }).started);
    await cluster.clock.advance(900);
    await cluster.run(Promise.all(Array.from({ length: 15 }, () => store.dispatch("x".repeat(40_000)))));
    await cluster.clock.advance(2_000);
    expect([inFirstTurn, cluster.warnings]).toEqual([15, []]);
  });

  it("keeps waiting actions in their old shape through a migration, and knows their age without a context", async () => {
    await using cluster = await openTestStores(SUM);
    const pipe = pipeTransitions(cluster.member("a"), "hook", () => undefined);
    await cluster.advance(100).then(() => pipe.stop());
    await cluster.member("a").dispatch(1);
    await cluster.advance(20_000);
    const next = {
      version: 1,
      initial: "",
      reducer: (text: string, word: string) => text + word,
      migrations: { 1: { before: SUM.reducer, up: String } },
    };
    for (const id of "ab") await cluster.restart(id, next);
    const member = await cluster.restart("c", next);
    await cluster.advance(5_000);
    await member.dispatch("tea");
    expect(member.metrics.value.application?.pipes?.[0]?.ageMs).toBeGreaterThan(20_000);
    const seen: unknown[] = [];
    pipeTransitions(member, "hook", ([value]) => seen.push([value?.origin, value?.action, value?.now]));
    await cluster.advance(100);
    expect(seen).toEqual([
      ["dispatch", 1, undefined],
      ["migration", undefined, undefined],
      ["dispatch", "tea", undefined],
    ]);
  });

  it("counts a refusal alike on members whose texts differ, and cuts a long one between characters", async () => {
    const refusing = (text: string) => ({
      initial: 0,
      reducer(): number {
        throw new Error(text);
      },
    });
    const cluster = await RolloutCluster.started(refusing("no"));
    const store = await cluster.start("a", refusing("☕".repeat(2_000)));
    const seen: unknown[] = [];
    pipeTransitions(store, "hook", ([value]) => value?.refusal && new Promise(() => seen.push(value.refusal)), {
      includeRefusals: true,
    });
    await expect(cluster.run(store.dispatch(1))).rejects.toMatchObject({ name: "ActionRefusedError" });
    await cluster.clock.advance(15_000);
    const latest = cluster.events.flatMap((event) => (event.type === "PipesMeasured" ? event.pipes : [])).slice(-3);
    expect(latest.map(({ backlogBytes }) => backlogBytes)).toEqual([1_049, 1_049, 1_049]);
    expect([seen, cluster.warnings, store.metrics.value.comparison?.verdict]).toEqual([
      ["☕".repeat(333)],
      [],
      "equal",
    ]);
  });
});
