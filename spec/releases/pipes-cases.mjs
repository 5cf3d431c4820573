// Like client-cases.mjs, against pipes-member.mjs: a shared client, clean stops of a schedule, plain SQL and pipes.
import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { call, until } from "./common.mjs";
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
    const [visitor, users] = [new AsyncLocalStorage(), ["ann", "bob", "cy", "di"]];
    const store = await own.open({ token: () => visitor.getStore() ?? "service", state: false });
    async function visit(user) {
      assert.deepEqual([await store.query("me"), (await store.dispatch(["place", user])).value], [user, user]);
    }
    await Promise.all(users.map((user) => visitor.run(user, visit, user)));
    const refused = visitor.run("eve", () => store.query("me"));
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
