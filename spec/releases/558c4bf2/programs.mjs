// Programs written against release 558c4bf2. Each ends well on that release. Never change one to suit a later release.
import assert from "node:assert/strict";
import http from "node:http";
import * as raft from "rxraft";
import * as client from "rxraft/client";
import * as ops from "rxraft/ops";
import * as recovery from "rxraft/recovery";
import * as testing from "rxraft/testing";
import { firstValueFrom, lastValueFrom, of } from "rxjs";
import { freePorts, request, scratch, until } from "../common.mjs";

const HOUR = 3_600_000;
const add = (sum, by) => sum + by;
const onFiles = async () => ({
  id: "a",
  peers: { a: `127.0.0.1:${(await freePorts(1))[0]}` },
  dataDir: scratch(),
  requestTimeoutMs: 40_000,
});
const collect = (stream) => {
  const seen = [];
  stream.subscribe((each) => seen.push(each));
  return seen;
};
const warnings = [];
process.on("warning", ({ code }) => warnings.push(code));
async function listen(handler) {
  const [port] = await freePorts(1);
  await new Promise((resolve) => http.createServer(handler).listen(port, "127.0.0.1", resolve));
  return port;
}

export default {
  async "a Table: order, ranges, and no change in place"() {
    const table = new raft.Table([
      [["ann", 10], "f"],
      [["ann", 2], "e"],
      ["b", "d"],
      ["ab", "c"],
      [10, "b"],
      [2, "a"],
      [["bob", 1], "g"],
    ]);
    const ranges = [
      undefined,
      { prefix: ["ann"] },
      { prefix: "a" },
      { from: 10, to: "b" },
      { reverse: true, limit: 2 },
      { prefix: ["ann"], from: ["ann", 3] },
    ];
    assert.deepEqual(
      ranges.map((range) => table.range(range).join("")),
      ["abcdefg", "ef", "c", "bc", "gf", "f"],
    );
    const next = table.with(1, { done: false }).without("b");
    assert.deepEqual(
      [
        table.has(1),
        next.get("b"),
        next.size,
        Object.isFrozen(next.get(1)),
        [...next][1],
        [...next.entries({ prefix: ["bob"] })],
      ],
      [false, undefined, 7, true, [2, "a"], [[["bob", 1], "g"]]],
    );
  },
  async "queries on a member and on a client with a grant"() {
    const queries = {
      mine: ({ state, user }, limit) => state.range({ prefix: [user], limit }),
      size: ({ state }) => state.size,
      nothing: () => undefined,
    };
    const cluster = await testing.openTestStores({
      initial: new raft.Table(),
      reducer: (table, [user, id]) => table.with([user, id], id),
      queries,
    });
    const [member, ann] = [
      cluster.member("a"),
      await cluster.connect({ grant: { user: "ann", queries: ["mine"], allow: true }, state: false }),
    ];
    const mine = ann.follow("mine", 2);
    assert.equal(mine.value, undefined);
    const seen = collect(mine);
    await firstValueFrom(mine);
    for (const action of [
      ["ann", 1],
      ["bob", 1],
      ["ann", 2],
      ["ann", 3],
    ])
      await ann.dispatch(action);
    assert.deepEqual(
      [
        seen,
        mine.getValue(),
        await member.query("size"),
        await member.query("nothing", undefined, { timeoutMs: 5000 }),
        await firstValueFrom(member.follow("mine", 1)),
      ],
      [[[], [1], [1, 2]], [1, 2], 4, null, []],
    );
    await assert.rejects(ann.query("size"), raft.AccessError);
  },
  async "timers, the time and a schedule over two days of a test cluster"() {
    const startTime = new Date("2031-03-01T12:00Z");
    function reducer(rung, { set, ring, drop, hours, refuse }, { now, at, cancel, random, user, client: id }) {
      if (set) at(set, now + hours * HOUR, { ring: set });
      if (drop) cancel(drop);
      if (refuse) throw new Error("refused on purpose");
      return ring ? [...rung, [ring, Math.round((now - startTime) / HOUR), user, id, random() < 1]] : rung;
    }
    const cluster = await testing.openTestStores({
      reducer,
      initial: [],
      context: true,
      startTime,
      node: { compare: { strict: true } },
    });
    const [store, slots] = [cluster.member("a"), []];
    const [actions, fired] = [collect(store.actions()), collect(store.events.pipe(raft.ofType("TimersFired")))];
    for (const action of [
      { set: "b", hours: 1 },
      { set: "b", hours: 30 },
      { set: "a", hours: 2 },
      { set: "c", hours: 3 },
      { drop: "c" },
    ])
      await store.dispatch(action);
    await assert.rejects(store.dispatch({ drop: "a", refuse: true }), raft.ActionRefusedError);
    for (const member of cluster.members)
      raft.onSchedule(member, "0 3 * * *", ({ slot }) => void slots.push(slot.toISOString()), { clock: cluster.clock });
    const lock = await store.lock("kept");
    await cluster.advance(48 * HOUR);
    assert.deepEqual(
      [store.state.value, slots, lock.held],
      [
        [
          ["a", 2, "", 0, true],
          ["b", 30, "", 0, true],
        ],
        ["2031-03-02T03:00:00.000Z", "2031-03-03T03:00:00.000Z"],
        true,
      ],
    );
    assert.deepEqual(
      [actions.some(({ action }) => action.ring), Math.round((fired.at(-1).wallTime - startTime) / HOUR)],
      [false, 30],
    );
    await cluster.close();
  },
  async "presence: a client stops, and another is cut off and returns"() {
    const reducer = (online, { gone }, { user, client: id, whenGone }) =>
      gone ? online.without(gone) : (whenGone(`tab/${id}`, { gone: id }), online.with(id, user));
    const cluster = await testing.openTestStores({ reducer, initial: new raft.Table(), context: true });
    const open = (user) => cluster.connect({ grant: { user, allow: ({ gone }) => !gone }, state: false, presence: {} });
    const after = async (ms) => (await cluster.advance(ms), (await cluster.member("a").read()).range());
    const [ann, bob] = [await open("ann"), await open(7)];
    assert.deepEqual(await after(15_000), ["ann", "7"]);
    await ann.stop();
    assert.deepEqual(await after(500), ["7"]);
    cluster.cutOff(bob);
    assert.deepEqual(await after(12_000), []);
    cluster.heal();
    assert.deepEqual(await after(20_000), ["7"]);
  },
  async "a migration is rolled out member by member"() {
    const cluster = await testing.openTestStores({ reducer: add, initial: 1 });
    const next = {
      version: 1,
      versionOf: () => 0,
      initial: { sum: 0 },
      reducer: ({ sum }, by) => ({ sum: sum + 10 * by }),
      migrations: { 1: { before: add, up: (sum) => ({ sum }) } },
    };
    await cluster.member("a").dispatch(1);
    const a = await cluster.restart("a", next);
    const migrated = collect(a.events.pipe(raft.ofType("StateMigrated")));
    await a.dispatch(1);
    assert.deepEqual([a.state.value, await cluster.member("b").read()], [{ sum: 3 }, 3]);
    for (const id of "bc") await cluster.restart(id, next);
    await cluster.advance(15_000);
    await a.dispatch(1);
    assert.deepEqual(
      [await (await cluster.restart("c")).read(), migrated.map(({ version }) => version)],
      [{ sum: 13 }, [1]],
    );
  },
  async "members that differ: the event, the warning, ignore and strict"() {
    let calls = 0;
    const run = async (compare) => {
      const cluster = await testing.openTestStores({
        reducer: () => ({ users: { ann: { seenAt: calls++ } } }),
        initial: { users: {} },
        node: { compare },
      });
      const events = collect(cluster.member("a").events.pipe(raft.ofType("StatesDiffer")));
      await cluster.member("a").dispatch(null);
      await cluster.advance(5000);
      return [cluster.member("a").metrics.value.comparison?.verdict, events[0]?.path];
    };
    assert.deepEqual(
      [
        await run({ strict: true, ignore: ["state.users.*.seenAt"] }),
        (await run(false))[1],
        warnings.includes("RXRAFT_STATES_DIFFER"),
      ],
      [["equal", undefined], undefined, false],
    );
    assert.deepEqual(
      [await run({}), warnings.includes("RXRAFT_STATES_DIFFER")],
      [["differ", "state.users.ann.seenAt"], true],
    );
    await assert.rejects(
      run({ strict: true }),
      (error) => error instanceof raft.DivergedError && error.code === "RAFT_DIVERGED",
    );
  },
  async "a state machine of its own is compared in pages"() {
    const stateMachine = (id) => {
      let sum = 0;
      return {
        apply: (batch) => batch.map(({ command }) => (sum += id === "c" ? 0 : command)),
        comparable: (from) => (from === undefined ? { data: { first: 1 }, next: "rest" } : { data: { sum } }),
        async *snapshot() {},
        async restore() {},
        reset() {},
      };
    };
    const cluster = await testing.openTestNodes({ stateMachine });
    const events = collect(cluster.member("a").events.pipe(raft.ofType("StatesDiffer")));
    await (await cluster.leader()).propose(1);
    await cluster.advance(10_000);
    assert.equal(events[0]?.path, "state.sum");
  },
  async "an edited initial is ignored; a Set and an object without a prototype are taken"() {
    const node = await onFiles();
    const open = (initial) =>
      raft.openReplicated({
        node,
        initial,
        reducer: (state, tags) => Object.assign(Object.create(null), state, { tags }),
      });
    const first = await open({ title: "first" });
    await first.dispatch(new Set(["x"]));
    await first.stop();
    assert.deepEqual(await (await open({ title: "edited" })).read(), { title: "first", tags: ["x"] });
    await until("the warning", () => warnings.includes("RXRAFT_INITIAL_IGNORED"));
  },
  async "events and metrics of locks and jobs, on a member and on a client"() {
    const cluster = await testing.openTestStores({ reducer: add, initial: 0 });
    const [member, replica, errors] = [cluster.member("a"), await cluster.connect({ name: "replica" }), []];
    const [own, all] = [collect(replica.events), collect(member.events.pipe(raft.ofType("LocksChanged")))];
    client.whileHolding(
      replica,
      "outbox",
      () => {
        if (errors.length === 0) throw new Error("first try");
        return () => undefined;
      },
      { onError: (error) => errors.push(error) },
    );
    await cluster.advance(3000);
    assert.deepEqual(
      [
        replica.metrics.value.application.locksHeld,
        replica.metrics.value.application.jobsFailed,
        member.metrics.value.application.claims,
      ],
      [1, 1, 1],
    );
    cluster.cutOff(replica);
    await cluster.advance(15_000);
    const { nodeId, name, outcome } = own.find(({ type }) => type === "JobEnded");
    assert.deepEqual(
      [nodeId, name, outcome, own.some(({ type }) => type === "LockLost"), errors[1].code],
      ["replica", "outbox", "failed", true, "RAFT_LOCK_LOST"],
    );
    assert.deepEqual(
      [
        all.flatMap(({ changes }) => changes.map(({ change }) => change)),
        member.metrics.value.application.locksExpired,
      ],
      [["granted", "expired"], 1],
    );
  },
  async "a client with headers, a reporter, proposeTo and a handler that throws"() {
    const [store, events, errors] = [
      await raft.openReplicated({ node: await onFiles(), reducer: add, initial: 0 }),
      [],
      [],
    ];
    const port = await listen(
      ops.storeHandler(store, { authorize: ({ headers }) => headers["x-csrf"] === "ok" && "write" }),
    );
    const remote = await client.connect(`http://127.0.0.1:${port}`, {
      headers: { "X-CSRF": "ok" },
      reporter: ({ type }) => events.push(type),
      onUnhandledError: (error) => errors.push(error.message),
      requestTimeoutMs: 40_000,
    });
    remote.state.subscribe((sum) => {
      if (sum > 0) throw new Error("a bug");
    });
    await lastValueFrom(of(1, 2).pipe(raft.proposeTo(remote)));
    await remote.stop();
    assert.deepEqual(
      [await firstValueFrom(remote.state), errors, events.includes("ConnectionChanged")],
      [3, ["a bug"], true],
    );
    assert.equal(
      (await request(await listen(ops.opsHandler(store, { authorize: () => "admin" })), "POST", "/compare", {})).json
        .comparison.verdict,
      "equal",
    );
  },
  async "lockWaitMs decides when a restored cluster grants locks"() {
    const [node, file] = [await onFiles(), `${scratch()}/backup`];
    const open = (dataDir) => raft.openReplicated({ node: { ...node, dataDir }, reducer: add, initial: 0 });
    const first = await open(node.dataDir);
    await first.dispatch(1);
    await recovery.saveBackup(first, file);
    await first.stop();
    for (const [lockWaitMs, dataDir] of [
      [0, scratch()],
      [600_000, scratch()],
    ]) {
      await recovery.restoreBackup(file, { id: "a", peers: node.peers, dataDir, lockWaitMs });
      const store = await open(dataDir);
      assert.equal((await store.tryLock("x")) === null, lockWaitMs > 0);
      await store.stop();
    }
  },
  async "sqlite: transactions, queries, a client, and a table that a migration rebuilds"() {
    const [{ openSqlite, TransactionRefusedError }, node] = [await import("rxraft/sqlite"), await onFiles()];
    const first =
      "CREATE TABLE lists (id INTEGER PRIMARY KEY); INSERT INTO lists VALUES (1); CREATE TABLE todos (id INTEGER PRIMARY KEY, list INTEGER DEFAULT 1 REFERENCES lists ON DELETE CASCADE, title TEXT UNIQUE, who TEXT, at INTEGER DEFAULT (unixepoch()))";
    const transactions = {
      add({ sql, now, user }, title) {
        const [{ id, at }] = sql`INSERT INTO todos (title, who) VALUES (${title}, ${user}) RETURNING id, at`;
        return [id, at === Math.floor(now / 1000)];
      },
    };
    const open = (...migrations) =>
      openSqlite({
        node,
        migrations,
        transactions,
        queries: {
          mine: ({ sql, user }, limit) => sql`SELECT title FROM todos WHERE who = ${user} ORDER BY id LIMIT ${limit}`,
        },
      });
    const count = (sql) => sql`SELECT count(*) AS n FROM todos`[0].n;
    let db = await open(first);
    assert.deepEqual(await db.run("add", "milk"), [1, true]);
    await assert.rejects(db.run("add", "milk"), TransactionRefusedError);
    const counts = collect(db.live(count));
    const ann = await client.connect(
      `http://127.0.0.1:${await listen(ops.storeHandler(db, { authorize: () => ({ user: "ann", queries: ["mine"], allow: ([name]) => name === "add" }) }))}`,
      { state: false, version: 1, requestTimeoutMs: 40_000 },
    );
    assert.deepEqual(
      [
        (await ann.dispatch(["add", "tea"])).value,
        await firstValueFrom(ann.follow("mine", 5)),
        await db.query("mine", 5),
        counts,
      ],
      [[2, true], [{ title: "tea" }], [{ title: "milk" }], [1, 2]],
    );
    await assert.rejects(ann.dispatch(["add", "tea"]), raft.ActionRefusedError);
    await ann.stop();
    await db.stop();
    db = await open(
      first,
      "CREATE TABLE next (id INTEGER PRIMARY KEY, name TEXT); INSERT INTO next SELECT id, '' FROM lists; DROP TABLE lists; ALTER TABLE next RENAME TO lists",
    );
    await db.migrate(2);
    assert.deepEqual([await db.read(count), db.state.value.version], [2, 2]);
  },
};
