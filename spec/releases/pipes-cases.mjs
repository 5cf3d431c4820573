// Like client-cases.mjs, against pipes-member.mjs: a shared client, clean stops of a schedule, plain SQL and pipes.
import assert from "node:assert/strict";
import { filter, firstValueFrom, mergeMap, timeout } from "rxjs";
import { call, PATIENCE_MS, until } from "./common.mjs";
import { interrupt } from "./interrupt.mjs";

const METRICS = [
  "pipe_waiting",
  "pipe_backlog_size_bytes",
  "pipe_backlog_limit_bytes",
  "pipe_backlog_age_seconds",
  "pipe_missed_transitions",
  "database_size_bytes",
  "disk_free_bytes",
];

export const OF_PIPES = {
  async "visitors share a client, and a query refuses one of them"({ own }) {
    const store = await own.open({ token: "service", state: false });
    async function visit(token) {
      const [me, placed] = [
        await store.query("me", undefined, { token }),
        await store.dispatch(["place", token], { token }),
      ];
      assert.deepEqual([me, placed.value], [token, token]);
    }
    await Promise.all(["ann", "bob", "cy", "di"].map(visit));
    const refused = store.query("me", undefined, { token: "eve" });
    await assert.rejects(refused, { code: "RAFT_ACCESS", reason: "forbidden", message: /not for eve/ });
  },
  async "a client's clean stops don't count as attempts at a slot"({ own }) {
    const store = await own.open({ state: false });
    const [slot] = await interrupt(own.onSchedule, store);
    for (let attempt = 2; attempt <= 6; attempt++)
      assert.deepEqual(await interrupt(own.onSchedule, store), [slot, attempt]);
  },
  async "rxraft sql, status, reset-pipe and snapshot --shrink, and the metrics of pipes and disks"({ port, json }) {
    const rxraft = (...args) => json(...args, "--endpoint", `http://127.0.0.1:${port}/raft`);
    const insert = "INSERT INTO orders VALUES ('', 'Grüße') RETURNING item, x'00ff'";
    const { outcome, results } = await rxraft("sql", "--write", insert);
    assert.deepEqual([outcome, results[0].rows], ["written", [["Grüße", { blob: "00ff" }]]]);

    const metrics = await until("the backlog", async () => {
      const { text } = await call(port, "GET", "/raft/metrics");
      return /^rxraft_pipe_backlog_transitions.*"stuck".* [1-9]/m.test(text) && text;
    });
    for (const name of METRICS) assert.match(metrics, new RegExp(`^rxraft_${name}\\b`, "m"));

    const [{ pipes, disk }] = await rxraft("status");
    const { backlog } = pipes.find(({ name }) => name === "stuck");
    assert.deepEqual([backlog > 0, disk.databaseBytes > 0, disk.isFull], [true, true, false]);
    const { dropped, runningOn } = await rxraft("reset-pipe", "stuck");
    const [{ shrunk }] = await rxraft("snapshot", "--shrink");
    assert.deepEqual([dropped > 0, runningOn, shrunk.afterBytes > 0], [true, ["a"], true]);
  },
  async "a burst of one user's actions with a new token for each keeps its order"({ own }) {
    const store = await own.open({ state: false });
    const tokens = Array.from({ length: 20 }, (_, i) => `hal.${i}`);
    const place = async (token) => ({ token, ...(await store.dispatch(["place", token], { token })) });
    const results = await Promise.all(tokens.map(place));
    assert.deepEqual(
      results.toSorted((a, b) => a.index - b.index).map(({ token, value }) => [token, value]),
      tokens.map((token) => [token, "hal"]),
    );
  },
  // The actions of different users have no order, because each user has a session of its own.
  async "a burst of actions with a token for each keeps its users"({ own }) {
    const store = await own.open({ state: false });
    const users = Array.from({ length: 20 }, (_, i) => `visitor-${i}`);
    const results = await Promise.all(users.map((token) => store.dispatch(["place", token], { token })));
    assert.deepEqual(
      results.map(({ value }) => value),
      users,
    );
    assert.equal(await store.query("me", undefined, { token: "ann" }), "ann");
    await assert.rejects(store.query("me", undefined, { token: "eve" }), { code: "RAFT_ACCESS", suggestedStatus: 403 });
    await assert.rejects(store.dispatch(["refuse"]), { reason: "refused on purpose", suggestedStatus: 409 });
  },
  async "rxraft status lists a problem, and --check fails"({ own, port, cli, json }) {
    const endpoint = ["--endpoint", `http://127.0.0.1:${port}/raft`];
    await (await own.open({ state: false })).dispatch(["doom"]);
    const { severity, subject } = await until("the problem", async () => {
      const [{ problems }] = await json("status", ...endpoint);
      return problems.find(({ code }) => code === "timerDropped");
    });
    const { code } = await cli("status", "--check", ...endpoint);
    assert.deepEqual([severity, subject, code], ["warning", "cluster", 1]);
  },
  async "rxraft skip-transition skips the value at which a pipe fails"({ own, port, json }) {
    const rxraft = (...args) => json(...args, "--endpoint", `http://127.0.0.1:${port}/raft`);
    const audit = async () => (await rxraft("status"))[0].pipes.find(({ name }) => name === "audit");
    const store = await own.open({ state: false });
    const { index } = await store.dispatch(["place", "delivered"]);
    await until("the pipe to catch up", async () => (await call(port, "GET", "/piped")).json.at(-1).index === index);
    await call(port, "GET", "/hold");
    const id = `${(await store.dispatch(["place", "skipped"])).index}:1`;
    await until("the consumer's error", async () => {
      const { nextId, error } = await audit();
      return nextId === id && /the receiver is down/.test(error);
    });
    assert.equal((await rxraft("skip-transition", "audit", id)).id, id);
    await until("an empty backlog", async () => (await audit()).backlog === 0);
  },
  // The cases above have dropped a timer, which is a problem.
  async "watchCluster lists a member's problem"({ own, port }) {
    const problems = own.watchCluster([`http://127.0.0.1:${port}/raft`]).metrics.pipe(
      mergeMap((metrics) => metrics.problems ?? []),
      filter(({ code }) => code === "timerDropped"),
    );
    const { severity, subject } = await firstValueFrom(problems.pipe(timeout(PATIENCE_MS)));
    assert.deepEqual([severity, subject], ["warning", "cluster"]);
  },
};

/** Cases that leave the member at this build. */
export const OF_AN_UPGRADE_OF_PIPES = {
  async "the member is upgraded while its pipe owes a client's action"({ other, port, shop }) {
    const store = await other.open({ token: "gus", state: false });
    await call(port, "GET", "/hold");
    const before = await store.dispatch(["place", "before"]);
    await shop.stop();
    const [meanwhile] = await Promise.all([store.dispatch(["place", "meanwhile"]), shop.startThisBuild()]);
    await until("both actions", async () => {
      const piped = (await call(port, "GET", "/piped")).json.map(({ id, value }) => `${id} ${value}`);
      return piped.slice(-2).join() === `${before.index}:1 gus,${meanwhile.index}:1 gus`;
    });
  },
};
