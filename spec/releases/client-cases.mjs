// What clients of a release do with its members. clients.mjs runs each case with one of the two at this build, and
// gives it the library of each build as `own` and `other`. Change a case only for a break in the change log.
import assert from "node:assert/strict";
import { join } from "node:path";
import { cliOf, FinalError, lockRoutes, PATIENCE_MS, request, scratch, sleep, start, until } from "./common.mjs";

export const RICH = {
  text: "Grüße, 世界 🙂",
  numbers: [0, -1, 2 ** 53 - 1, 0.1],
  date: new Date(1_700_000_000_123),
  big: 2n ** 63n,
  bytes: Uint8Array.of(0, 255),
  nothing: null,
  missing: undefined,
};

/** Cases against shop-member.mjs. */
export const OF_A_STORE = {
  async "the state arrives whole and as patches"({ own }) {
    const [writer, follower] = [await own.open(), await own.open({ token: "reader" })];
    const steps = [
      ["x", [RICH, 1, 2, 3]],
      ["y", []],
      ["x", [RICH, 1, "new", 2]],
      ["x", [{ ...RICH, text: "changed" }, 1, "new", 2]],
      ["y", null],
    ];
    for (const [list, items] of steps) {
      const { value } = await writer.dispatch({ list, items });
      assert.deepEqual([writer.state.value.count, writer.state.value.lists[list]], [value, items ?? undefined]);
      await until("the patch", () => follower.state.value.count === value);
      assert.deepEqual(follower.state.value, writer.state.value);
    }
    assert.deepEqual(
      [(await own.open()).state.value, await (await own.open({ state: false })).read()],
      [writer.state.value, writer.state.value],
    );
  },
  async "a quiet stream stays live"({ own }) {
    const [store, seen] = [await own.open(), []];
    store.connection.subscribe((each) => seen.push(each));
    await sleep(6500);
    assert.deepEqual(seen, ["live"]);
  },
  async "many actions at once take effect once each, in order"({ own }) {
    const store = await own.open();
    const { count } = await store.read();
    const results = await Promise.all(
      Array.from({ length: 600 }, (_, i) => store.dispatch({ list: "many", items: [i] })),
    );
    assert.deepEqual(
      results.map(({ value }) => value - count),
      results.map((_, i) => i + 1),
    );
  },
  async "keys, also between a client of each release"({ own, other }) {
    const [store, second] = [await own.open(), await other.open()];
    const action = { list: "keyed", items: [RICH] };
    const first = await store.dispatch(action, { key: "order" });
    assert.deepEqual(
      [await store.dispatch(action, { key: "order" }), await second.dispatch(action, { key: "order" })],
      [first, first],
    );
    await assert.rejects(store.dispatch({ list: "keyed", items: [] }, { key: "order" }), { code: "RAFT_KEY_REUSED" });
    await store.dispatch({ list: "keyed", items: ["large"] }, { key: "large" });
    await assert.rejects(store.dispatch({ list: "keyed", items: ["large"] }, { key: "large" }), {
      code: "RAFT_RESULT_LOST",
    });
  },
  async "errors keep their codes"({ own }) {
    const store = await own.open();
    await assert.rejects(store.dispatch({ refuse: true }), {
      code: "RAFT_ACTION_REFUSED",
      message: /refused on purpose/,
    });
    await assert.rejects(store.dispatch({ list: "x", items: ["x".repeat(2 << 20)] }), {
      code: "RAFT_COMMAND_TOO_LARGE",
    });
    await assert.rejects(own.open({ token: "a-stranger" }), { code: "RAFT_ACCESS", reason: "unauthorized" });
    await assert.rejects((await own.open({ token: "reader" })).dispatch({ list: "x", items: [] }), {
      code: "RAFT_ACCESS",
      reason: "forbidden",
    });
    await assert.rejects(
      own.open({ version: 2 }).then((newer) => newer.dispatch({ list: "x", items: [] })),
      { code: "RAFT_OUTDATED" },
    );
  },
  async "a user with a grant"({ own }) {
    const ann = await own.open({ token: "ann" });
    await ann.dispatch({ list: "ann", items: ["milk"] });
    assert.deepEqual(ann.state.value, ["milk"]);
    await assert.rejects(ann.dispatch({ list: "bob", items: [] }), { code: "RAFT_ACCESS" });
    await assert.rejects(ann.lock("bob/cart"), { code: "RAFT_ACCESS" });
    await (await ann.lock("ann/cart")).release();
  },
  async "a lock is renewed, fences actions, and passes to a client of the other release"({ own, other }) {
    const [store, second] = [await own.open(), await other.open()];
    const lock = await store.lock("invoice", { ttlMs: 4000 });
    assert.equal(await second.tryLock("invoice"), null);
    await assert.rejects(store.lock("invoice", { timeoutMs: 300 }), { code: "RAFT_TIMEOUT" });
    const next = second.lock("invoice");
    await sleep(5000);
    await store.dispatch({ list: "fenced", items: [] }, { lock });
    await lock.release();
    assert.ok((await next).fencingToken > lock.fencingToken);
    await assert.rejects(store.dispatch({ list: "fenced", items: [] }, { lock }), { code: "RAFT_LOCK_LOST" });
    const back = store.lock("invoice");
    await (await next).release();
    assert.equal((await back).held, true);
  },
  "jobs, schedules and node-cron": ({ own, other }) => shareJobs([own, other]),
  "curl's routes": ({ port }) => useLockRoutes(lockRoutes(port, "/shop", { authorization: "Bearer service" })),
  async "rxraft lock and rxraft locks"({ cli, json }) {
    assert.equal((await cli("lock", "deploy", "--", "sh", "-c", "exit 7")).code, 7);
    assert.ok(Array.isArray((await json("locks")).locks));
  },
};

/** Cases that leave the member at this build. */
export const OF_AN_UPGRADE = {
  async "the member is upgraded under a client of its own release, which keeps its lock, session and keys"({
    other,
    shop,
  }) {
    const store = await other.open();
    const lock = await store.lock("kept", { ttlMs: 120_000 });
    const action = { list: "replaced", items: [1] };
    const before = await store.dispatch(action, { key: "before" });
    await shop.stop();
    const [meanwhile] = await Promise.all([
      store.dispatch({ list: "replaced", items: [2] }, { lock }),
      shop.startThisBuild(),
    ]);
    assert.equal(meanwhile.value, before.value + 1);
    assert.deepEqual(
      [await store.dispatch(action, { key: "before" }), store.state.value.lists.replaced, lock.held],
      [before, [2], true],
    );
    assert.equal(await store.tryLock("kept"), null);
    await lock.release();
    assert.ok((await store.tryLock("kept")).fencingToken > lock.fencingToken);
  },
};

/** Cases against three nodes of `rxraft serve`. */
export const OF_THE_SERVICE = {
  async "the command reads and writes keys"({ cli, json }) {
    const { revision } = await json("put", "door", "open", "--if-absent");
    assert.equal((await cli("put", "door", "shut", "--if-revision", String(revision + 1))).code, 1);
    assert.deepEqual(
      [
        (await cli("get", "door")).out.trim(),
        (await cli("list")).out.includes("door"),
        (await cli("del", "door")).code,
        (await cli("get", "door")).code,
      ],
      ["open", true, 0, 1],
    );
  },
  async "the command shows and administers the cluster"({ cli, json, ports }) {
    for (const args of [["status"], ["member", "list"]]) assert.match((await cli(...args)).out, /^a .*\nb .*\nc /m);
    assert.equal(
      JSON.parse((await cli("events", "--type", "NewLeader", "--since", "start", "--count", "1", "--json")).out).type,
      "NewLeader",
    );
    const { to } = await json("transfer");
    assert.equal((await request(ports["abc".indexOf(to)], "GET", "/metrics.json")).json.role, "leader");
    for (const args of [
      ["snapshot", "--compact"],
      ["backup", join(scratch(), "backup")],
    ])
      await json(...args);
  },
  async "watchCluster follows all members"({ own, ports }) {
    const [watch, seen] = [own.watchCluster([`http://127.0.0.1:${ports[0]}`], { since: "start" }), new Set()];
    let failure;
    const subscription = watch.events.subscribe({
      next: ({ nodeId }) => seen.add(nodeId),
      error: (error) => (failure = new FinalError("the watch has failed", { cause: error })),
    });
    await until("the events of all three, and a leader", () => {
      if (failure) throw failure;
      return seen.size === 3 && watch.metrics.value.leaderId !== null;
    });
    subscription.unsubscribe();
  },
  async "rxraft lock runs a command, waits, and gives up"({ cli, json, ports }) {
    const { code, out } = await cli(
      "lock",
      "deploy",
      "--",
      "sh",
      "-c",
      "echo $RXRAFT_LOCK_NAME $RXRAFT_FENCING_TOKEN; exit 7",
    );
    assert.deepEqual([code, /^deploy \d+\n$/.test(out)], [7, true]);
    const routes = lockRoutes(ports[1], "/store");
    await routes.put("deploy", { claim: "curl-claim-0123456789", ttlMs: 600_000, owner: "curl" });
    assert.equal((await cli("lock", "deploy", "--no-wait", "--", "true")).code, 75);
    const waiting = cli("lock", "deploy", "--", "true");
    await until("the queue", async () => (await routes.list()).some(({ queueLength }) => queueLength === 1));
    assert.equal((await json("locks")).locks.find(({ name }) => name === "deploy").holder.owner, "curl");
    await routes.release("deploy", "curl-claim-0123456789");
    assert.equal((await waiting).code, 0);
    assert.ok((await json("upgrade")).format >= 2);
  },
  "jobs, schedules and node-cron": ({ own, other }) => shareJobs([own, other]),
  "curl's routes": ({ ports }) => useLockRoutes(lockRoutes(ports[2], "/store")),
  async "rxraft watch sees a key with a TTL come and go"({ json, ports, clientRoot }) {
    await json("put", "workers/1", "up");
    const watch = start([cliOf(clientRoot), "watch", "workers/", "--json", "--endpoint", `127.0.0.1:${ports[1]}`]);
    await until("the listing", () => watch.out.includes('"listed"'));
    await json("del", "workers/1");
    const { expiresAt } = await json("put", "workers/2", "up", "--ttl-s", "1");
    await until("the expiry", () => watch.out.includes('"expire"')).finally(() => watch.stop());
    const lines = watch.out
      .trim()
      .split("\n")
      .map((line) => JSON.parse(line));
    assert.deepEqual(
      [lines.map(({ type }) => type).join(), lines[4].expiresAt, expiresAt > 0],
      ["reset,put,listed,delete,put,expire", expiresAt, true],
    );
  },
  async "rxraft compare and rxraft reset-schedule"({ cli, json, own }) {
    assert.equal((await cli("compare")).code, 0);
    await own.cronCoordinator(await own.open({ state: false })).shouldRun("reset:2026-03-01T03:00:00.000Z");
    assert.deepEqual(
      [(await json("reset-schedule", "node-cron/reset")).name, (await cli("reset-schedule", "unknown")).code],
      ["node-cron/reset", 1],
    );
  },
  async "curl resumes a watch on another node, and names a lock in the query"({ ports }) {
    await request(ports[0], "PUT", "/kv/sse/1", "one");
    const { id, events } = await watchUpTo(ports[0], "listed");
    await request(ports[0], "DELETE", "/kv/sse/1");
    await request(ports[0], "PUT", "/kv/sse/2?ttlMs=1", "two");
    assert.deepEqual(
      [events, (await watchUpTo(ports[1], "expire", { "Last-Event-ID": id })).events],
      [
        ["reset", "put sse/1 one", "listed"],
        ["delete sse/1", "put sse/2 two", "expire sse/2"],
      ],
    );
    const claim = (method) => request(ports[2], method, "/store/locks?name=s3%3A%2F%2Fa&claim=named-claim-0123456789");
    assert.deepEqual(
      [(await claim("PUT")).json.name, (await claim("DELETE")).status, (await claim("PUT")).json.error.code],
      ["s3://a", 204, "lost"],
    );
  },
};

/** Reads a watch up to the event `last`, as EventSource would. */
async function watchUpTo(port, last, headers = {}) {
  const { body } = await fetch(`http://127.0.0.1:${port}/kv?watch&prefix=sse/&values=base64`, {
    headers,
    signal: AbortSignal.timeout(PATIENCE_MS),
  });
  let text = "";
  for await (const chunk of body)
    if (new RegExp(`^event: ?${last}\\n(.+\\n)*\\n`, "m").test((text += Buffer.from(chunk)))) break;
  const field = (block, name) => [...block.matchAll(new RegExp(`^${name}: ?(.*)$`, "gm"))].at(-1)?.[1];
  return {
    id: field(text, "id"),
    events: text
      .split("\n\n")
      .filter((block) => field(block, "event"))
      .map((block) => {
        const { key, value } = JSON.parse(field(block, "data"));
        return [field(block, "event"), key, value && Buffer.from(value, "base64").toString()].join(" ").trim();
      }),
  };
}

/** Two clients, one of each release, share a job, a schedule and a task of node-cron. */
async function shareJobs(clients) {
  const stores = [await clients[0].open({ state: false }), await clients[1].open({ state: false })];
  const [holders, slots, errors] = [[], [], []];
  const onError = (error) => errors.push(error.message);
  const begin = (i) => [
    clients[i].whileHolding(stores[i], "outbox", () => void holders.push(i), { onError }),
    clients[i].onSchedule(stores[i], "* * * * * *", ({ slot }) => void slots.push([slot.getTime(), i]), {
      name: "tick",
      anywhere: true,
      onError,
    }),
  ];
  const first = begin(0);
  await until("the first client's jobs", () => holders.length > 0 && slots.length > 0);
  const second = begin(1);
  await Promise.all(first.map((job) => job.stop()));
  await until("the second client's jobs", () => holders.length > 1 && slots.at(-1)[1] === 1);
  await Promise.all(second.map((job) => job.stop()));
  assert.deepEqual(
    [holders, errors, slots.map(([slot]) => slot - slots[0][0])],
    [[0, 1], [], slots.map((_, i) => 1000 * i)],
  );
  const fire = (i, day) => clients[i].cronCoordinator(stores[i]).shouldRun(`report:2026-03-0${day}T03:00:00.000Z`);
  assert.deepEqual(
    [await fire(0, 1), await fire(1, 1), await fire(1, 2), await fire(0, 2)],
    [true, false, true, false],
  );
}

/** The routes of locks. */
async function useLockRoutes(routes) {
  const [first, second] = ["first-claim-0123456789", "second-claim-0123456789"];
  const held = await routes.put("curl/Grüße", { claim: first, ttlMs: 60_000, owner: "one" });
  assert.deepEqual(
    [held.status, held.name, Number.isSafeInteger(held.token), held.validMs > 0 && held.validMs <= 60_000],
    [200, "curl/Grüße", true, true],
  );
  const refusal = async (query) => {
    const { status, error } = await routes.put("curl/Grüße", { claim: second, ttlMs: 60_000, owner: "two", ...query });
    return `${status} ${error?.code}`;
  };
  assert.deepEqual([await refusal({ queue: false }), await refusal({})], ["409 taken", "409 queued"]);
  const { holder, queue, queueLength } = (await routes.list()).find(({ name }) => name === "curl/Grüße");
  assert.deepEqual(
    [holder.owner, holder.token, holder.ttlMs, holder.user, queue[0].owner, queueLength],
    ["one", held.token, 60_000, null, "two", 1],
  );
  assert.equal((await routes.put("curl/Grüße", { claim: first, ttlMs: 60_000, token: held.token })).token, held.token);
  const waiting = routes.put("curl/Grüße", { claim: second, ttlMs: 60_000, waitMs: 30_000 });
  assert.deepEqual(
    [(await routes.release("curl/Grüße", first)).status, (await routes.release("curl/Grüße", first)).status],
    [204, 204],
  );
  assert.ok((await waiting).token > held.token);
  assert.equal((await routes.put("curl/Grüße", { claim: first, token: held.token })).error.code, "lost");
  assert.equal((await routes.put("curl/Grüße", { claim: "short" })).status, 400);
  await routes.release("curl/Grüße", second);
}
