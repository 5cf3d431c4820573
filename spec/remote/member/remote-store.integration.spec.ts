import { BehaviorSubject } from "rxjs";
import { NoStoreError } from "../../../lib/remote/client/link-errors.js";
import { msgpackCodec } from "../../../lib/base/codec/index.js";
import { applicationOf } from "../../../lib/store/coordination/overview.js";
import * as rx from "../../../lib/index.js";
import { rightsOf } from "../../../lib/remote/member/rights.js";
import { KeyTable } from "../../../lib/store/sessions/keys/key-table.js";
import { openTestStores } from "../../../lib/testing/index.js";
import { defined } from "../../support/defined.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { StoreCluster, type Words } from "../../support/store-cluster.js";

const grantOf = (user: string) => ({
  user,
  view: (words: Words) => words.filter((word) => word.startsWith(user)),
  allow: (word: string) => word.startsWith(user),
});

describe("a remote dispatch", () => {
  test("takes effect once, although every member but the last loses the answer", async () => {
    const cluster = await StoreCluster.started();
    const { store, network } = await cluster.connect();
    network.fateOf = ({ type }, member) => (type === "dispatch" && member !== "c" ? "loseAnswer" : "deliver");
    expect(await cluster.run(store.dispatch("once"))).toMatchObject({ value: 1 });
    expect(await cluster.run(store.read())).toEqual(["once"]);
  });

  test("fails without effect if it has reached no member, and in doubt if it may have", async () => {
    const cluster = await StoreCluster.started();
    const { store, network } = await cluster.connect();
    await cluster.run(store.dispatch("opens the session"));
    network.fateOf = () => "loseAnswer";
    await expect(cluster.run(store.dispatch("maybe"))).rejects.toThrow(rx.ProposalIndeterminateError);
    network.fateOf = () => "deliver";
    for (const id of cluster.ids) cluster.crash(id);
    await expect(cluster.run(store.dispatch("never"))).rejects.toThrow(
      /^dispatch did not finish within 10000 ms: \w: the member is stopped; \w: /,
    );
  });

  test("sends no keep-alives, and opens a new session after a long rest", async () => {
    const cluster = await StoreCluster.started({ sessions: { sessionTimeoutMs: 4_000 } });
    const { store, network } = await cluster.connect();
    await cluster.run(store.dispatch("one"));
    await cluster.clock.advance(6_000);
    await cluster.run(store.dispatch("two"));
    await cluster.run(store.stop());
    expect(network.calls.map(({ call }) => call.type)).toEqual(["open", "dispatch", "open", "dispatch", "close"]);
    expect(cluster.member("a").store.metrics.value.counters.sessionsExpired).toBe(1);
  });

  test("is in doubt if its session expires before the retry, unless it has a key", async () => {
    const cluster = await StoreCluster.started({ sessions: { sessionTimeoutMs: 500 } });
    const { store, network } = await cluster.connect();
    const loseNextAnswer = (): void => {
      let isLost = false;
      network.fateOf = ({ type }) => (type !== "dispatch" || isLost ? "deliver" : ((isLost = true), "loseAnswer"));
    };
    loseNextAnswer();
    await expect(cluster.run(store.dispatch("plain"))).rejects.toMatchObject({ reason: "sessionExpired" });
    loseNextAnswer();
    expect(await cluster.run(store.dispatch("keyed", { key: "k" }))).toMatchObject({ value: 2 });
    expect(await cluster.run(store.read())).toEqual(["plain", "keyed"]);
  });

  test("applies once if the network repeats it after its session has expired", async () => {
    const cluster = await StoreCluster.started({ sessions: { sessionTimeoutMs: 500 } });
    const { store, network } = await cluster.connect();
    network.fateOf = () => (network.calls.length === 2 ? "repeatLate" : "deliver");
    await expect(cluster.run(store.dispatch("once"))).rejects.toMatchObject({ reason: "sessionExpired" });
    expect(await cluster.run(store.read())).toEqual(["once"]);
  });

  test("goes on through an election, although one member is too old to serve a store", async () => {
    const cluster = await StoreCluster.started();
    const old = (await cluster.follower()).id;
    const { store, network } = await cluster.connect();
    network.fateOf = (_, member) => {
      if (member === old) throw new rx.ConfigError([]);
      return "deliver";
    };
    cluster.crash((await cluster.leader()).id);
    expect(await cluster.run(store.dispatch("one"))).toMatchObject({ value: 1 });
  });

  test("of a newer client is refused, while an older client works", async () => {
    const cluster = await StoreCluster.started({ version: 2 });
    const [older, newer] = [await cluster.connect({ version: 1 }), await cluster.connect({ version: 3 })];
    await cluster.run(older.store.dispatch("old"));
    const refusal = await cluster.run(newer.store.dispatch("new").catch((error: unknown) => error));
    expect(refusal).toBeInstanceOf(rx.OutdatedError);
    expect(refusal).toMatchObject({
      code: "RAFT_OUTDATED",
      version: 2,
      neededVersion: 3,
      message: expect.stringContaining("upgrade the members"),
    });
  });

  test("can't use or close the session of another client or of a member, and evicts none", async () => {
    const cluster = await StoreCluster.started({ sessions: { maxSessions: 1 } });
    const { store: member, service } = cluster.member("a");
    const sessions: number[] = [];
    member.events.pipe(rx.ofType("SessionOpened")).subscribe(({ session }) => sessions.push(session));
    const { store } = await cluster.connect();
    await cluster.run(member.dispatch("member"));
    await cluster.run(store.dispatch("client"));
    const ask = (call: object) =>
      cluster.run(
        service.answer(
          { timeoutMs: 1_000, secret: "s".repeat(32), ...call },
          { id: "i".repeat(16), owner: "x" },
          rightsOf(grantOf("x")),
        ),
      );
    for (const session of [...sessions]) {
      const action = msgpackCodec().encode("x");
      expect(
        await ask({
          type: "dispatch",
          session,
          sequence: 9,
          ackedThrough: 8,
          isRenewing: true,
          limitMs: 10_000,
          leftMs: 10_000,
          version: 0,
          action,
        }),
      ).toMatchObject({
        value: { reason: "noSession" },
      });
      await ask({ type: "close", session });
    }
    const opened = await Promise.all(Array.from({ length: 201 }, () => ask({ type: "open" })));
    expect(opened.at(-1)).toEqual({ value: { type: "refused", reason: "sessionsOfUser" }, user: "x" });
    await cluster.run(member.dispatch("member again"));
    await cluster.run(store.dispatch("client again"));
    expect(sessions).toHaveLength(202);
  });
});

describe("a key", () => {
  test("shows its action only once in `actions`", async () => {
    const cluster = await StoreCluster.started();
    const stores = [cluster.member("a").store, cluster.member("b").store, (await cluster.connect()).store];
    for (const word of ["once", "refused"])
      await cluster.run(Promise.allSettled(stores.map((store) => store.dispatch(word, { key: word }))));
    const actions: string[] = [];
    cluster
      .member("a")
      .store.actions({ from: 1 })
      .subscribe(({ action }) => actions.push(action));
    await cluster.clock.advance(100);
    expect(actions).toEqual(["once", "refused"]);
  });

  test("belongs to its user", async () => {
    const cluster = await StoreCluster.started();
    for (const user of ["ann", "bob"])
      await cluster.run((await cluster.connect({ grant: grantOf(user) })).store.dispatch(user, { key: "k" }));
    expect(await cluster.run(cluster.member("a").store.read())).toEqual(["ann", "bob"]);
  });

  test("lasts for the 60 minutes after its own, each of which the leader logs once", async () => {
    const cluster = await StoreCluster.started();
    const { store } = await cluster.leader();
    const minutes: unknown[] = [];
    store.node.committed().subscribe(({ command }) => "minute" in command && minutes.push(command.minute));
    await cluster.run(store.dispatch("once", { key: "k" }));
    await cluster.clock.advance(59_000);
    expect(minutes).toEqual([]);
    await cluster.clock.advance(4_000);
    expect(minutes).toEqual([0]);

    const table = new KeyTable();
    table.add("", { name: "k", hash: 1 }, { index: 1, term: 1, bytes: null }, true);
    for (let minute = 0; minute < 60; minute += 1) for (const again of [minute, minute]) table.endMinute(again);
    expect(table.find("", "k")).toBeDefined();
    table.endMinute(60);
    expect([table.find("", "k"), table.expirables()]).toEqual([undefined, []]);
  });

  test("is refused when its user has too many, and other users go on", () => {
    const table = new KeyTable();
    const add = (user: string, n: number) =>
      table.add(user, { name: String(n), hash: 1 }, { index: n, term: 1, bytes: null }, true);
    for (let n = 0; n < 5_000; n += 1) add("ann", n);
    expect([add("ann", 5_000), add("bob", 0)]).toEqual(["ofUser", null]);
  });
});

describe("a remote state", () => {
  test("is the user's view, and emits only when that changes", async () => {
    const cluster = await StoreCluster.started();
    const [ann, bob] = [
      await cluster.connect({ grant: grantOf("ann") }),
      await cluster.connect({ grant: grantOf("bob") }),
    ];
    const views: Words[] = [];
    ann.store.state.subscribe((view) => views.push(view));
    await cluster.run(bob.store.dispatch("bob 1"));
    await cluster.run(ann.store.dispatch("ann 1"));
    await expect(cluster.run(ann.store.dispatch("bob 2"))).rejects.toThrow(rx.AccessError);
    await expect(cluster.run(ann.store.dispatch(null as never))).rejects.toThrow("may not dispatch this action");
    await expect(cluster.run(ann.store.lock("x"))).rejects.toThrow(rx.AccessError);
    await cluster.clock.advance(10_000);
    expect(views).toEqual([[], ["ann 1"]]);
    expect([await cluster.run(bob.store.read()), ann.store.connection.value]).toEqual([["bob 1"], "live"]);
    expect(cluster.errors.map(String)).toContainEqual(expect.stringContaining("TypeError"));
    expect(applicationOf(cluster.member("a").service.coordinationService, "ann").clients.items).toMatchObject([
      { user: "ann", owner: "1", hasStream: true },
    ]);
  });

  test("changes at most every 50 ms", async () => {
    const cluster = await StoreCluster.started();
    const { store } = await cluster.connect();
    let emissions = 0;
    store.state.subscribe(() => (emissions += 1));
    for (let i = 0; i < 100; i += 1) {
      outcomeOf(cluster.member("a").store.dispatch("w"));
      await cluster.clock.advance(5);
    }
    await cluster.clock.advance(100);
    expect(store.state.value).toHaveLength(100);
    expect(emissions).toBeLessThanOrEqual(13);
  });

  test("follows a state that its reducer changes in place", async () => {
    const reducer = (words: Words, word: string): Words => ((words as string[]).push(word), words);
    const cluster = await StoreCluster.started({
      reducer,
      stateCodec: msgpackCodec(),
      get initial() {
        return [];
      },
    });
    const { store } = await cluster.connect({ grant: { user: "u", view: (words) => words, allow: true } });
    const lengths = [store.state.value.length];
    for (const word of ["one", "two"])
      lengths.push(await cluster.run(store.dispatch(word).then(() => store.state.value.length)));
    expect(lengths).toEqual([0, 1, 2]);
  });

  test("errors when the view outgrows its limit, step by step", async () => {
    const cluster = await StoreCluster.started({ limits: { maxViewBytes: 1_000 } });
    const { store } = await cluster.connect();
    let failure: unknown;
    store.state.subscribe({ error: (error: unknown) => (failure = error) });
    for (let i = 0; i < 10; i += 1) await cluster.run(store.dispatch("x".repeat(100)));
    await cluster.until(() => failure !== undefined);
    expect(String(failure)).toMatch(/^EncodingError: the view has more than 1000 bytes/);
    expect([store.state.value.length, store.connection.value]).toEqual([9, "stale"]);
  });

  test.each([
    ["has no view", { user: "u" }, "connect with `state: false`"],
    [
      "has a view that throws",
      {
        user: "u",
        view: () => {
          throw new Error("a private detail");
        },
      },
      /^the view has failed; the member's log has the reason$/,
    ],
    ["has a view that is not plain data", { user: "u", view: () => new Map() }, "is an instance of Map"],
  ])("can't be opened if the grant %s", async (_, grant, message) => {
    await expect((await StoreCluster.started()).connect({ grant })).rejects.toThrow(message);
  });

  test("outlasts a load balancer that answers 404 for a while", async () => {
    const cluster = await StoreCluster.started();
    const { store, network } = await cluster.connect({ members: ["a"] });
    network.streamError = new NoStoreError("a", "status 404", "");
    network.breakStreams();
    await cluster.clock.advance(60_000);
    network.streamError = undefined;
    await cluster.run(cluster.member("a").store.dispatch("news"));
    await cluster.until(() => store.connection.value === "live");
    expect(store.state.value).toEqual(["news"]);
  });

  test("is refused beyond the streams of one user", async () => {
    const cluster = await StoreCluster.started({ limits: { maxStreamsPerUser: 1 } });
    await cluster.connect({ grant: grantOf("ann"), members: ["a"] });
    await expect(cluster.connect({ grant: grantOf("ann"), members: ["a"] })).rejects.toThrow("maxStreamsPerUser");
    await cluster.connect({ grant: grantOf("bob"), members: ["a"] });
  });

  test("has no stream in a hidden page, but includes the page's own action", async () => {
    const cluster = await StoreCluster.started();
    const isShown = new BehaviorSubject(false);
    const { store } = await cluster.connect({ isShown });
    await cluster.run(cluster.member("b").store.dispatch("unseen"));
    await cluster.clock.advance(500);
    expect([store.state.value, store.connection.value]).toEqual([[], "stale"]);
    await cluster.run(store.dispatch("own"), 100);
    expect(store.state.value).toEqual(["unseen", "own"]);
    isShown.next(true);
    await cluster.until(() => store.connection.value === "live", 100);
  });

  test("is absent with `state: false`, while read and dispatch work", async () => {
    const cluster = await StoreCluster.started();
    const { store } = await cluster.connect({ hasState: false });
    await cluster.run(store.dispatch("one"));
    expect(await cluster.run(store.read())).toEqual(["one"]);
    expect(() => store.state.value).toThrow("connected with `state: false`");
  });

  test("ends all calls that are under way at once when its store stops", async () => {
    const cluster = await StoreCluster.started();
    const { store } = await cluster.connect({ hasState: false });
    for (const id of cluster.ids) cluster.crash(id);
    const calls = Promise.allSettled(Array.from({ length: 300 }, () => store.read({ timeoutMs: 60_000 })));
    await cluster.clock.advance(100);
    await cluster.run(store.stop());
    expect(await cluster.run(calls, 1)).toEqual(
      Array(300).fill({ status: "rejected", reason: expect.any(rx.StoppedError) as unknown }),
    );
  });

  test("leaves no timer when its store stops", async () => {
    const cluster = await StoreCluster.started();
    const { store } = await cluster.connect();
    await cluster.run(Promise.all([store.dispatch("one", { key: "k" }), store.lock("x")]));
    await cluster.run(store.stop());
    await cluster.run(Promise.all(cluster.ids.map((id) => cluster.member(id).store.stop())));
    expect(cluster.clock.pendingTimers).toBe(0);
  });
});

test.each([
  null,
  7,
  { type: "propose", timeoutMs: 1 },
  { type: "claim", timeoutMs: 1, name: "x", id: "short", ttlMs: 1_000 },
  { type: "hello" },
  {
    type: "read",
    timeoutMs: 1,
    following: { edition: 0, queries: [], hasView: true, has: { bits: 1, seed: 0, hashes: [] } },
  },
])("a member refuses the malformed call %j", async (call) => {
  const { service } = (await StoreCluster.started()).member("a");
  expect(await service.answer(call, { id: "i".repeat(16), owner: "x" }, rightsOf("write"))).toMatchObject({
    error: { name: "EncodingError" },
  });
});

test("time without a leader does not count against the session of a member", async () => {
  const cluster = await StoreCluster.started({ sessions: { sessionTimeoutMs: 6_000 } });
  const stores = cluster.ids.map((id) => cluster.member(id).store);
  for (const store of stores) await cluster.run(store.dispatch("before"));
  for (const id of cluster.ids) cluster.network.isolate(id);
  const calls = stores.map((store) => store.dispatch("during", { timeoutMs: 100_000 }));
  await cluster.clock.advance(20_000);
  expect(stores.map(({ connection }) => connection.value)).toEqual(["stale", "stale", "stale"]);
  cluster.network.heal();
  await cluster.run(Promise.all(calls));
  expect(defined(stores[0]).metrics.value.counters).toMatchObject({ sessionsOpened: 3, sessionsExpired: 0 });
});

test("a session through a wrapper of the node does not make the node propose commands past that wrapper", async () => {
  const cluster = await StoreCluster.started();
  const { store, clock } = await cluster.leader();
  const { metrics, serverMetrics, internals } = store.node;
  const commands: object[] = [];
  const propose: typeof store.node.propose = (command, options) => {
    commands.push(command);
    return store.node.propose(command, options);
  };
  const session = await cluster.run(rx.openSession({ metrics, serverMetrics, internals, propose }, { clock }));
  await cluster.run(session.propose("word"));
  expect(commands.map((command) => "format" in command)).toEqual([false, false]);
});

test("the test cluster runs remote stores, and can cut one off", async () => {
  await using cluster = await openTestStores({ reducer: (sum: number, by: number) => sum + by, initial: 0 });
  const [first, second] = [await cluster.connect(), await cluster.connect({ members: ["c"] })];
  await first.dispatch(2);
  const lock = await first.lock("x");
  cluster.cutOff(first);
  const next = second.lock("x");
  await cluster.advance(11_000);
  expect([lock.held, (await next).held, first.connection.value, second.state.value]).toEqual([false, true, "stale", 2]);
});
