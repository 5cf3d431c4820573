import { concat, NEVER } from "rxjs";
import { identifier } from "../../../lib/remote/client/credentials.js";
import { openRemoteStore } from "../../../lib/remote/client/remote-store.js";
import { msgpackCodec } from "../../../lib/base/codec/index.js";
import * as rx from "../../../lib/index.js";
import { rightsOf } from "../../../lib/remote/member/rights.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { StoreCluster, type Words } from "../../support/store-cluster.js";

const CALLER = { id: "i".repeat(16), owner: "x" };

describe("an async `allow`", () => {
  test("keeps the order of a client's actions, whichever verdict comes first", async () => {
    const cluster = await StoreCluster.started();
    const allow = (word: string): Promise<boolean> | boolean =>
      word === "at once" ||
      new Promise((resolve) => cluster.clock.schedule(parseInt(word), () => resolve(!word.endsWith("no"))));
    const { store } = await cluster.connect({ grant: { user: "u", allow, view: (words) => words } });
    await cluster.run(Promise.allSettled(["300", "10 no", "100", "at once"].map((word) => store.dispatch(word))));
    expect(store.state.value).toEqual(["300", "100", "at once"]);
  });

  test("that never answers is given up at the time limit, and holds up no later action", async () => {
    const cluster = await StoreCluster.started();
    const rights = rightsOf({ user: "u", allow: (word: string) => word !== "hangs" || new Promise(() => undefined) });
    const ask = (word: string, timeoutMs: number) => {
      const numbers = {
        session: 1,
        sequence: 1,
        ackedThrough: 0,
        isRenewing: true,
        limitMs: 10_000,
        leftMs: 10_000,
        version: 0,
        timeoutMs,
      };
      const call = { type: "dispatch", secret: "s".repeat(16), action: msgpackCodec().encode(word), ...numbers };
      return cluster.member("a").service.answer(call, CALLER, rights);
    };
    expect(await cluster.run(Promise.all([ask("hangs", 1_000), ask("next", 2_000)]), 1_500)).toMatchObject([
      { error: { message: "`allow` has not answered" } },
      { value: { reason: "noSession" } },
    ]);
  });
});

describe("an action", () => {
  test("that is forbidden fails without doubt, although another member is silent", async () => {
    const cluster = await StoreCluster.started();
    const { store, network } = await cluster.connect({ grant: { user: "u", allow: () => false }, hasState: false });
    network.fateOf = (_, member) => (member === "b" ? "loseCall" : "deliver");
    await expect(cluster.run(store.dispatch("no"))).rejects.toThrow(rx.AccessError);
  });

  const upper = (word: string): Uint8Array => new TextEncoder().encode(word.toUpperCase());
  test.each([
    ["`versionOf`", { versionOf: (word: string) => word.length * 0 }],
    ["the codec", { node: { commandCodec: { encode: upper, decode: (bytes: Uint8Array) => String(bytes) } } }],
  ])("for which %s throws is refused at once, and reported once", async (_, options) => {
    const cluster = await StoreCluster.started(options);
    const { store } = await cluster.connect();
    for (const conditions of [{}, { key: "k" }])
      await expect(cluster.run(store.dispatch(null as never, conditions), 500)).rejects.toThrow(rx.EncodingError);
    expect(cluster.errors.map((error) => (error as Error).name)).toEqual(["TypeError", "TypeError"]);
  });

  test("that the reducer has refused with a long message is refused again by its key", async () => {
    const reducer = (): never => {
      throw new Error("€".repeat(5_000));
    };
    const { store, cluster } = await connected({ reducer });
    for (const each of [store, store, cluster.member("a").store])
      await expect(cluster.run(each.dispatch("x", { key: "k" }))).rejects.toMatchObject({
        name: "ActionRefusedError",
        message: expect.stringContaining("€€€"),
      });
  });
});

test("a state that has shown a passing value of `read` goes on to the newest one", async () => {
  const { store, cluster } = await connected({ reducer: (_, word) => [word] });
  const member = cluster.member("a").store;
  await cluster.run(member.dispatch("off"));
  await cluster.until(() => store.state.value[0] === "off");
  // Both changes fall between two rounds of the stream, which so sees no difference.
  await cluster.run(member.dispatch("on"));
  expect(await cluster.run(store.read())).toEqual(["on"]);
  await cluster.run(member.dispatch("off"));
  await cluster.clock.advance(2_100);
  expect(store.state.value).toEqual(["off"]);
});

test("the role `read` can't release the lock of a role, although it knows the claim", async () => {
  const cluster = await StoreCluster.started();
  const claim = { name: "deploy", id: CALLER.id, ttlMs: 10_000, timeoutMs: 1_000 };
  const ask = (type: string, role: string) =>
    cluster.run(cluster.member("a").service.answer({ type, ...claim }, CALLER, rightsOf(role)));
  await ask("claim", "write");
  expect(await ask("release", "read")).toMatchObject({ error: { name: "AccessError" } });
  expect(await cluster.queueOf("deploy")).toEqual(["x"]);
});

test("a user has no more reads at once than streams, because each answer is a whole view", async () => {
  const cluster = await StoreCluster.started({ limits: { maxStreamsPerUser: 2 } });
  const read = (user: string) => {
    const rights = rightsOf({ user, view: (words: Words) => words });
    return cluster.member("a").service.answer({ type: "read", timeoutMs: 1_000 }, CALLER, rights);
  };
  const answers = await cluster.run(Promise.all(["ann", "ann", "ann", "bob"].map(read)));
  expect(answers.map((answer) => "value" in answer)).toEqual([true, true, false, true]);
  expect(await cluster.run(read("ann"))).toHaveProperty("value");
});

test("a state arrives through a proxy that passes on only the first part of a stream", async () => {
  const cluster = await StoreCluster.started();
  await cluster.run(cluster.member("a").store.dispatch("one"));
  const call = (request: unknown) => cluster.member("a").service.answer(request, CALLER, rightsOf("read"));
  const link = { name: "proxy", call, frames: () => concat(Promise.resolve(null), NEVER) };
  const settings = { clock: cluster.clock, random: () => 0, hasState: true, version: 0, requestTimeoutMs: 10_000 };
  expect((await cluster.run(openRemoteStore([link], settings))).state.value).toEqual(["one"]);
});

test("a function `token` that hangs fails its request, for which later ones would wait for ever", async () => {
  jest.useFakeTimers();
  try {
    const call = outcomeOf(
      Promise.resolve(identifier({ token: () => new Promise(() => undefined) })("caller", 10_000, [])),
    );
    await jest.advanceTimersByTimeAsync(5_100);
    expect(String(call.error)).toMatch(/the function `token` has failed: no answer within 5000 ms/);
  } finally {
    jest.useRealTimers();
  }
});

async function connected(options: Parameters<typeof StoreCluster.started>[0]) {
  const cluster = await StoreCluster.started(options);
  return { cluster, store: (await cluster.connect()).store };
}
