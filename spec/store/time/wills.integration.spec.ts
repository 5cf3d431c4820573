import { CoordinationService } from "../../../lib/store/coordination/coordination-service.js";
import { BehaviorSubject } from "rxjs";
import { AccessError, ActionRefusedError, ofType } from "../../../lib/index.js";
import { defined } from "../../support/defined.js";
import { long } from "../../support/long.js";
import type { Script } from "./support.js";
import { started } from "./support.js";

const HERE: Script = { note: "here", whenGone: ["tab", { note: "gone" }] };

describe("a will", () => {
  test("stays while its client is in touch, and fires once when that stops", async () => {
    const { cluster, connect, notesOf, textsOf, events } = await started();
    const { store } = await connect({ presence: HERE });
    await cluster.clock.advance(60_000);
    expect(textsOf("a")).toEqual(["here"]);
    await cluster.run(store.stop());
    expect(await cluster.until(() => textsOf("a").length > 1)).toBeLessThan(250);
    await cluster.clock.advance(20_000);
    expect(textsOf("b")).toEqual(["here", "gone"]);
    const gone = { clients: [defined(notesOf("a")[0]).client] };
    expect(events.filter(({ type }) => type === "ClientsGone")).toMatchObject([gone, gone, gone]);
  });

  test("fires within 11 s if the client's network vanishes silently, and `presence` follows its return", async () => {
    const { cluster, connect, notesOf, textsOf } = await started();
    const { network } = await connect({ presence: HERE });
    // The worst case: the last renewal has just missed an entry.
    await cluster.clock.advance(2_990);
    await connect({ presence: { whenGone: ["other", {}] } });
    await cluster.clock.advance(3_020);
    network.isUp = false;
    const goneMs = await cluster.until(() => textsOf("a").includes("gone"));
    expect([goneMs > 10_000, goneMs < 11_000]).toEqual([true, true]);
    network.isUp = true;
    await cluster.clock.advance(30_000);
    expect(textsOf("a")).toEqual(["here", "gone", "here"]);
    expect(defined(notesOf("a")[2]).client).toBe(defined(notesOf("a")[0]).client);
  });

  test("fires within 15 s if the client dies with its member, and a client that moves stays", async () => {
    const { cluster, connect, textsOf } = await started();
    const [leader, other] = [await cluster.leader(), await cluster.follower()];
    const members = [leader.id, other.id];
    const dying = await connect({ members, presence: HERE });
    await connect({ members, presence: { whenGone: ["moving", { note: "wrongly gone" }] } });
    await cluster.clock.advance(6_500);
    cluster.kill(dying);
    cluster.crash(leader.id);
    expect(await cluster.until(() => textsOf(other.id).includes("gone"))).toBeLessThan(15_000);
    await cluster.clock.advance(30_000);
    expect(textsOf(other.id)).toEqual(["here", "gone"]);
  });

  test("stays if the client's member takes its renewals, but can't pass them on", async () => {
    const { cluster, connect, textsOf } = await started();
    const [leader, mute] = [await cluster.leader(), await cluster.follower()];
    await connect({ members: [mute.id, leader.id], presence: HERE });
    cluster.network.intercept((from, _to, { type }) =>
      from === mute.id && type === "forwardRequest" ? "drop" : "deliver",
    );
    await cluster.clock.advance(40_000);
    expect(textsOf(leader.id)).toEqual(["here"]);
  });

  test("stays if the disk of the client's member is full", async () => {
    const { cluster, connect, textsOf } = await started();
    const [leader, member] = [await cluster.leader(), await cluster.follower()];
    await connect({ members: [member.id, leader.id], presence: HERE });
    await cluster.clock.advance(500);
    member.full.next("ENOSPC");
    await cluster.clock.advance(20_000);
    expect(textsOf(leader.id)).toEqual(["here"]);
  });

  test.each([8_700, 14_000])(
    "stays although a majority's disks are full for %d ms, and still fires later",
    async (ms) => {
      const { cluster, connect, textsOf } = await started();
      const members = [await cluster.follower(), await cluster.leader()];
      const client = await connect({ presence: HERE });
      await cluster.clock.advance(500);
      for (const { full } of members) full.next("ENOSPC");
      await cluster.clock.advance(ms);
      for (const { full } of members) full.next(null);
      await cluster.clock.advance(15_000);
      expect(textsOf("a")).toEqual(["here"]);
      cluster.kill(client);
      expect(await cluster.until(() => textsOf("a").includes("gone"))).toBeLessThan(11_000);
    },
  );

  test("keeps its `client` through a long outage in which that dispatches, and fires at `stop()`", async () => {
    const { cluster, connect, notesOf, textsOf } = await started({ sessions: { sessionTimeoutMs: 40_000 } });
    const { store } = await connect({ presence: HERE });
    await cluster.clock.advance(500);
    for (const id of cluster.ids) cluster.crash(id);
    await cluster.clock.advance(30_000);
    const dispatching = store.dispatch({ note: "later" } as never);
    for (const id of cluster.ids) await cluster.start(id);
    await cluster.run(dispatching);
    await cluster.run(store.stop());
    await cluster.clock.advance(500);
    expect(textsOf("a")).toEqual(["here", "later", "gone"]);
    expect(defined(notesOf("a")[1]).client).toBe(defined(notesOf("a")[0]).client);
  });

  test("of a member stays although one renewal is lost, while its clients renew too", async () => {
    const { cluster, connect, dispatch, textsOf } = await started();
    const [leader, member] = [await cluster.leader(), await cluster.follower()];
    for (let i = 0; i < 15; i += 1) {
      await connect({ members: [member.id, leader.id], presence: { whenGone: [`${i}`, {}] } });
      await cluster.clock.advance(190);
    }
    await dispatch(member, HERE);
    const { node } = member.store;
    const propose = node.propose.bind(node);
    let own = 0;
    jest.spyOn(node, "propose").mockImplementation((command, options) => {
      const { sessions = [] } = command as { sessions?: unknown[][] };
      if (sessions.some(([, secret]) => secret === null) && (own += 1) === 3) isLost = true;
      return propose(command, options);
    });
    let isLost = false;
    cluster.network.intercept((from, _to, message) => {
      if (!isLost || from !== member.id || message.type !== "forwardRequest" || message.operation === "admin")
        return "deliver";
      isLost = false;
      return "drop";
    });
    await cluster.clock.advance(25_000);
    expect([own > 3, textsOf(leader.id)]).toEqual([true, ["here"]]);
  });

  test("stays through an outage of all members, and still fires later", async () => {
    const { cluster, connect, textsOf } = await started();
    const client = await connect({ presence: HERE });
    await cluster.clock.advance(1_000);
    await cluster.run(cluster.member("a").store.node.takeSnapshot());
    for (const id of cluster.ids) cluster.crash(id);
    await cluster.clock.advance(60_000);
    for (const id of cluster.ids) await cluster.start(id);
    await cluster.clock.advance(30_000);
    expect(textsOf("a")).toEqual(["here"]);
    cluster.kill(client);
    await cluster.clock.advance(11_000);
    expect([textsOf("a"), textsOf("b")]).toEqual([
      ["here", "gone"],
      ["here", "gone"],
    ]);
  });

  test("stays through an outage in which two members are silent, although only one returns", async () => {
    const { cluster, connect, textsOf } = await started();
    let silent: string[] = [];
    for (let i = 0; i < 12; i += 1) {
      const { network } = await connect({ presence: { whenGone: [`${i}`, { note: "gone" }] } });
      network.fateOf = (_, member) => (silent.includes(member) ? "loseCall" : "deliver");
      await cluster.clock.advance(250);
    }
    for (const id of (silent = ["b", "c"])) cluster.crash(id);
    await cluster.clock.advance(11_000);
    await cluster.start("b");
    silent = ["c"];
    await cluster.clock.advance(16_000);
    expect(textsOf("a")).toEqual([]);
  });

  long(test)("of a hidden tab fires once, and the tab returns when it is shown", async () => {
    const { cluster, connect, textsOf } = await started();
    const isShown = new BehaviorSubject(true);
    await connect({ isShown, presence: HERE });
    isShown.next(false);
    await cluster.clock.advance(400_000); // its session ends, too
    expect(textsOf("a")).toEqual(["here", "gone"]);
    isShown.next(true);
    expect(await cluster.until(() => textsOf("a").length > 2)).toBeLessThan(500);
    await cluster.clock.advance(30_000);
    expect(textsOf("a")).toEqual(["here", "gone", "here"]);
  });

  test("of a hidden tab stays while that holds a lock", async () => {
    const { cluster, connect, textsOf } = await started();
    const isShown = new BehaviorSubject(true);
    const { store } = await connect({ isShown, presence: HERE });
    await cluster.run(store.lock("door"));
    isShown.next(false);
    await cluster.clock.advance(30_000);
    expect(textsOf("a")).toEqual(["here"]);
  });

  test("that is cancelled or taken over needs no renewal, and brings no new `presence`", async () => {
    const { cluster, connect, dispatch, textsOf, lastIndex } = await started();
    const clients = [await connect({ presence: HERE }), await connect({ presence: HERE })];
    await dispatch(defined(clients[1]), { cancel: "tab" });
    await cluster.clock.advance(4_000);
    const before = [await lastIndex(), ...clients.map(({ network }) => network.calls.length)];
    await cluster.clock.advance(30_000);
    expect([await lastIndex(), ...clients.map(({ network }) => network.calls.length)]).toEqual(before);
    expect(textsOf("a")).toEqual(["here", "here"]);
  });

  test("stays although the answer to its action was lost", async () => {
    const { cluster, connect, textsOf } = await started();
    const { store, network } = await connect();
    network.fateOf = ({ type }) => (type === "dispatch" ? "loseAnswer" : "deliver");
    await expect(cluster.run(store.dispatch(HERE as never, { timeoutMs: 1_000 }))).rejects.toMatchObject({
      reason: "timeout",
    });
    await cluster.clock.advance(30_000);
    expect(textsOf("a")).toEqual(["here"]);
  });

  test("keeps its session, however short the sessions' timeout is", async () => {
    const { cluster, connect, textsOf } = await started({ sessions: { sessionTimeoutMs: 500 } });
    await connect({ presence: HERE });
    await cluster.clock.advance(30_000);
    expect(textsOf("a")).toEqual(["here"]);
  });

  test("lets no action overtake one that waits for news of the session", async () => {
    const { cluster, connect, textsOf } = await started({ sessions: { sessionTimeoutMs: 500 } });
    const { store, network } = await connect({ presence: HERE });
    await cluster.clock.advance(2_800);
    network.fateOf = () => "answerLate";
    const first = store.dispatch({ note: "first" } as never);
    await cluster.clock.advance(10);
    network.fateOf = () => "deliver";
    await cluster.clock.advance(300); // the routine renewal is answered
    await cluster.run(Promise.all([first, store.dispatch({ note: "second" } as never)]));
    expect(textsOf("a")).toEqual(["here", "first", "second"]);
  });

  test("that was logged for a client of an earlier release fires when its session ends", async () => {
    const { cluster, connect, dispatch, textsOf } = await started({ sessions: { sessionTimeoutMs: 40_000 } });
    const old = await connect();
    old.network.fateOf = (call) => (call.type === "stay" ? "loseCall" : "deliver");
    // Such a client didn't renew its wills, and its entries say so.
    const { propose } = CoordinationService.prototype;
    const spy = jest.spyOn(CoordinationService.prototype, "propose");
    spy.mockImplementation(function (this: CoordinationService, command: { terms?: { isRenewing?: true } }, ...rest) {
      delete command.terms?.isRenewing;
      return propose.call(this, command, ...rest);
    });
    await dispatch(old, HERE).finally(() => spy.mockRestore());
    expect(await cluster.until(() => textsOf("a").includes("gone"))).toBeGreaterThanOrEqual(40_000);
  });

  test.each(["stops", "crashes"])("of a member stays until that %s", async (end) => {
    const { cluster, dispatch, textsOf } = await started();
    const [leader, member] = [await cluster.leader(), await cluster.follower()];
    await dispatch(member, HERE);
    await cluster.clock.advance(40_000);
    expect(textsOf(leader.id)).toEqual(["here"]);
    if (end === "stops") await cluster.run(member.store.stop());
    else cluster.crash(member.id);
    expect(await cluster.until(() => textsOf(leader.id).includes("gone"))).toBeLessThan(end === "stops" ? 250 : 10_000);
  });
});

describe("`presence`", () => {
  test("fails `connect` if it is forbidden or refused", async () => {
    const { connect } = await started();
    await expect(connect({ presence: HERE, grant: "read" })).rejects.toThrow(AccessError);
    await expect(connect({ presence: { refuse: "no" } })).rejects.toThrow(ActionRefusedError);
  });

  test.each([
    ["allowed", []],
    ["forbidden", [{ type: "PresenceLost", cause: "refused", error: expect.stringMatching(/^AccessError/) }]],
    [
      "refused by the reducer",
      [{ type: "PresenceLost", cause: "refused", error: "ActionRefusedError: the reducer refused the action: no" }],
    ],
  ])("reports a lapse once, and blames no listener, if it is then %s", async (outcome, refusals) => {
    const { cluster, connect } = await started();
    const presence: object = { ...HERE };
    let isAllowed = true;
    const { store, network } = await connect({ grant: { user: "ann", allow: () => isAllowed }, presence });
    const events: unknown[] = [];
    store.events.pipe(ofType("PresenceLost", "SubscriberFailed")).subscribe((event) => events.push(event));
    network.isUp = false;
    isAllowed = outcome !== "forbidden";
    if (outcome === "refused by the reducer") Object.assign(presence, { refuse: "no" });
    await cluster.clock.advance(12_000);
    network.isUp = true;
    await cluster.clock.advance(30_000);
    expect(events).toMatchObject([{ type: "PresenceLost", cause: "silent", error: null }, ...refusals]);
  });

  test("reports no loss for an outage that its wills outlast, or for `stop()`", async () => {
    const { cluster, connect } = await started();
    const { store, network } = await connect({ presence: HERE });
    const events: unknown[] = [];
    store.events.pipe(ofType("PresenceLost")).subscribe((event) => events.push(event));
    network.isUp = false;
    await cluster.clock.advance(4_000);
    network.isUp = true;
    await cluster.clock.advance(12_000);
    await cluster.run(store.stop());
    expect(events).toEqual([]);
  });
});

describe("renewals", () => {
  long(test)("of all locks and wills of a client leave together, but a long TTL keeps its own pace", async () => {
    const { cluster, connect } = await started();
    const { store, network } = await connect({ presence: HERE });
    const lasting = await cluster.run(store.lock("long", { ttlMs: 60_000 }));
    for (let i = 0; i < 20; i += 1) await Promise.all([store.lock(`${i}`), cluster.clock.advance(170)]);
    await cluster.clock.advance(4_000);
    const moments: number[] = [];
    network.calls.length = 0;
    network.fateOf = () => (moments.push(cluster.clock.now()), "deliver");
    await cluster.clock.advance(60_000);
    expect(new Set(moments).size).toBe(20);
    expect(
      network.calls.filter(({ call }) => call.type === "claim" && call.name === "long").length,
    ).toBeLessThanOrEqual(4);
    expect(lasting.held).toBe(true);
  });

  long(test)("of many idle clients take one entry a second on each member", async () => {
    const { cluster, connect, lastIndex, textsOf } = await started();
    for (let i = 0; i < 90; i += 1) {
      await connect({ members: [cluster.ids[i % 3]], presence: { whenGone: [`${i}`, { note: "gone" }] } });
      await cluster.clock.advance(33);
    }
    const before = await lastIndex();
    await cluster.clock.advance(30_000);
    expect((await lastIndex()) - before).toBeLessThanOrEqual(90);
    expect(textsOf("a")).toEqual([]);
  });

  test("count although a stalled leader wakes, deposed", async () => {
    const { cluster, connect, textsOf } = await started();
    const [leader, other] = [await cluster.leader(), await cluster.follower()];
    const { store } = await connect({ members: [other.id], presence: HERE });
    const lock = await cluster.run(store.lock("door"));
    await cluster.clock.advance(2_900);
    const wake = leader.clock.pause();
    cluster.network.isolate(leader.id);
    await cluster.clock.advance(30_000);
    wake();
    cluster.network.heal();
    await cluster.clock.advance(15_000);
    expect([lock.held, textsOf(leader.id)]).toEqual([true, ["here"]]);
  });
});
