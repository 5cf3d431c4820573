import { StoreCluster, type Words } from "../../support/store-cluster.js";
import { catchWarnings } from "../../support/warnings.js";
import { UNEXPECTED } from "../../support/bugs.js";

describe("a client gets a view", () => {
  test("of more than a million values, if it is within maxViewBytes", async () => {
    const cluster = await StoreCluster.started();
    const zeros = new Array<number>(1_100_000).fill(0);
    const { store } = await cluster.connect({ grant: { user: "ann", view: () => zeros } });
    expect(store.state.value.length).toBe(1_100_000);
  });

  test("that wraps the deepest state that a store takes", async () => {
    using warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
    const nested = (depth: number): Words => (depth === 1 ? [] : ([nested(depth - 1)] as never));
    const cluster = await StoreCluster.started({ reducer: (_, depth) => nested(Number(depth)) });
    const { store } = await cluster.connect({ grant: { user: "ann", allow: true, view: (all) => ({ all }) } });
    await expect(cluster.run(store.dispatch("65"))).rejects.toThrow(UNEXPECTED);
    expect(warnings[0]).toContain("nested deeper than 64");
    await cluster.run(store.dispatch("64"));
    expect([store.state.value, await cluster.run(store.read())]).toEqual([{ all: nested(64) }, { all: nested(64) }]);
  });

  test("whose keys are the words of users, even __proto__, and no prototype changes", async () => {
    const cluster = await StoreCluster.started();
    const view = (words: Words): object => Object.fromEntries(words.map((word, at) => [word, { at }]));
    const grant = { user: "ann", allow: true, view };
    const early = await cluster.connect({ grant });
    for (const word of ["constructor", "__proto__", "more", "__proto__"]) await cluster.run(early.store.dispatch(word));
    for (const { store } of [early, await cluster.connect({ grant })])
      for (const shown of [store.state.value, await cluster.run(store.read())]) {
        expect(JSON.stringify(shown)).toBe('{"constructor":{"at":0},"__proto__":{"at":3},"more":{"at":2}}');
        expect(Object.getPrototypeOf(shown)).toBe(Object.prototype);
      }
  });
});
