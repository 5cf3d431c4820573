import { lastValueFrom } from "rxjs";
import { openRemoteStore } from "../../../lib/remote/client/remote-store.js";
import { msgpackCodec } from "../../../lib/base/codec/index.js";
import { AccessError } from "../../../lib/index.js";
import type { Call, Link } from "../../../lib/remote/member/protocol.js";
import { type Rights, rightsOf } from "../../../lib/remote/member/rights.js";
import { MemoryLink } from "../../../lib/testing/memory-link.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { StoreCluster, type Words } from "../../support/store-cluster.js";

const CALLER = { id: "i".repeat(16), owner: "x" };
const whole = (words: Words): Words => words;

let cluster: StoreCluster;
/** What `authorize` says now. */
let rights: Rights;
beforeEach(async () => {
  cluster = await StoreCluster.started();
  rights = rightsOf({ user: "ann", view: whole });
});

function linkTo(id: string): Link {
  return new MemoryLink(id, { service: () => cluster.member(id).service, isUp: () => true }, CALLER, rights);
}

/** A client whose stream comes from a, and whose calls go the given way. */
async function follow(call: Link["call"] = (request, signal) => linkTo("a").call(request, signal)) {
  const calls: Call[] = [];
  const link: Link = {
    name: "a",
    call: (request, signal) => (calls.push(request), call(request, signal)),
    frames: () => linkTo("a").frames(),
  };
  const settings = { clock: cluster.clock, random: () => 0, hasState: true, version: 0, requestTimeoutMs: 10_000 };
  const store = await cluster.run(openRemoteStore<Words, string>([link], settings));
  const connections: string[] = [];
  store.connection.subscribe((connection) => connections.push(connection));
  return { store, calls, connections, ended: outcomeOf(lastValueFrom(store.state)) };
}

describe("a stream", () => {
  test("stays live with one renewal every 15 s, and none after stop()", async () => {
    const { store, calls, connections } = await follow();
    await cluster.clock.advance(61_000);
    expect([calls.length, connections]).toEqual([4, ["live"]]);
    await store.stop();
    await cluster.clock.advance(20_000);
    expect(calls).toHaveLength(4);
  });

  test("stays live behind a balancer that passes each call to the next member", async () => {
    let turn = 0;
    const { connections } = await follow((call, signal) => linkTo("abc".charAt(++turn % 3)).call(call, signal));
    await cluster.clock.advance(61_000);
    expect(connections).toEqual(["live"]);
  });

  test("stays live if a renewal is lost", async () => {
    let turn = 0;
    const { connections } = await follow((call, signal) =>
      turn++ === 0 ? new Promise(() => undefined) : linkTo("a").call(call, signal),
    );
    await cluster.clock.advance(40_000);
    expect(connections).toEqual(["live"]);
  });

  test("is not ended by a member that doesn't know renewals, and asks it no more often", async () => {
    const { calls, connections } = await follow((call, signal) =>
      linkTo("a").call({ ...call, type: "unknown" } as never, signal),
    );
    await cluster.clock.advance(29_000);
    expect([calls.length, connections]).toEqual([1, ["live"]]);
  });

  test("that can't be renewed is replaced before its member ends it", async () => {
    const { store, connections } = await follow(() => new Promise(() => undefined));
    await cluster.clock.advance(29_900);
    expect(connections).toEqual(["live"]);
    await cluster.clock.advance(500);
    await cluster.run(cluster.member("a").store.dispatch("one"));
    await cluster.until(() => store.state.value.length === 1, 200);
    expect(connections).toEqual(["live"]);
  });

  test("finishes the frame that is on its way at that time, and begins no other", async () => {
    const [frames, ends]: [unknown[], boolean[]] = [[], []];
    let callbacks: ((() => void) | undefined)[] = [];
    cluster.member("a").service.openStream(CALLER, rights, {
      write: (frame, ...given) => void (frames.push(msgpackCodec().decode(frame)), (callbacks = given)),
      end: (isStuck) => void ends.push(isStuck),
    });
    for (const word of ["one", "two", "three", "four"]) {
      await cluster.clock.advance(10_000);
      await cluster.run(cluster.member("a").store.dispatch(word));
      callbacks[1]?.();
    }
    expect(ends).toEqual([]);
    callbacks[0]?.();
    await cluster.clock.advance(300);
    expect([frames, ends]).toMatchObject([
      [{ type: "greeting" }, { type: "view", view: [] }, { type: "end" }],
      [false],
    ]);
  });

  test("gets a narrower view within 15 s", async () => {
    for (const word of ["public", "secret"]) await cluster.run(cluster.member("a").store.dispatch(word));
    const { store, connections } = await follow();
    rights = rightsOf({ user: "ann", view: (words: Words) => words.slice(0, 1) });
    await cluster.clock.advance(15_100);
    expect([store.state.value, connections]).toEqual([["public"], ["live"]]);
  });

  test("whose grant has lost its view ends the state", async () => {
    const { store, ended } = await follow();
    rights = rightsOf({ user: "ann" });
    await cluster.clock.advance(15_100);
    expect(store.connection.value).toBe("stale");
    await cluster.until(() => ended.state !== "pending");
    expect(ended.error).toMatchObject({ name: "AccessError" });
  });

  test("is not renewed by another user", async () => {
    await follow();
    const renew = (user: string) =>
      cluster.member("a").service.answer({ type: "renew", timeoutMs: 1 }, CALLER, rightsOf({ user, view: whole }));
    expect([await renew("eve"), await renew("ann")]).toEqual([
      { value: false, user: "eve" },
      { value: true, user: "ann" },
    ]);
  });

  test("takes no call that is meant for another stream of its client", async () => {
    await follow();
    for (const type of ["renew", "follow"]) {
      const call = { type, timeoutMs: 1, stream: "another", edition: 9, queries: [] };
      expect(await cluster.member("a").service.answer(call, CALLER, rights)).toMatchObject({ value: false });
    }
  });

  test("stays live although a CSRF middleware refuses its renewals", async () => {
    const { calls, connections } = await follow(() => Promise.reject(new AccessError("forbidden", "no CSRF token")));
    await cluster.clock.advance(61_000);
    expect([calls.length, connections]).toEqual([4, ["live"]]);
  });
});
