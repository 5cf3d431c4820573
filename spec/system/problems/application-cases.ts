import { openKvServer } from "../../../lib/cli/kv-service/kv-server.js";
import type { APPLICATION_PROBLEMS } from "../../../lib/events/problems/application-rules.js";
import { onSchedule, waitFor, whileLeader } from "../../../lib/index.js";
import type { TransactionContext } from "../../../lib/open/sqlite/index.js";
import { KEY_LIMIT } from "../../../lib/store/sessions/keys/key-limits.js";
import { DATABASE_TIMER_BYTES } from "../../../lib/sqlite/timers/timer-index.js";
import { openTestDatabases } from "../../../lib/testing/index.js";
import { slowDatabases } from "../../sqlite/slow-databases.js";
import { add, execute, NOTES } from "../../sqlite/databases.js";
import { scratchDirectories } from "../../sqlite/support.js";
import { RolloutCluster } from "../../support/rollout-cluster.js";
import { catchWarnings } from "../../support/warnings.js";
import { BusyCluster } from "../overload/busy-cluster.js";
import { Load } from "../overload/load.js";
import type { Cases } from "./case.js";

const emptyDirectory = scratchDirectories();

const transactions = {
  add,
  execute,
  plan: ({ at, now }: TransactionContext, name: string, action: [string, string]) => at(name, now + 30_000, action),
  drop: ({ cancel }: TransactionContext, name: string) => cancel(name),
};
const DATABASE = { migrations: [NOTES], transactions };
const STORE = { initial: 0, reducer: () => 0 };

export const APPLICATION_CASES: Cases<typeof APPLICATION_PROBLEMS> = {
  async slowStatement({ sees, seesHealth }) {
    using warnings = catchWarnings(/RXRAFT_SLOW_STATEMENT/);
    const cluster = await slowDatabases(emptyDirectory, transactions);
    const [db] = cluster.byRole;
    await cluster.drive(db.read((sql) => sql`SELECT slow(2000)`));
    expect(JSON.stringify(await sees(cluster.members, db.node.id))).not.toContain("SELECT");
    expect([...warnings]).toEqual([expect.stringContaining("SELECT slow(?)")]);
    await cluster.advance(301_000);
    await seesHealth(cluster.members);
    await cluster.stop();
  },

  async overloaded({ sees, seesHealth }) {
    await using cluster = await BusyCluster.open("a plain node", emptyDirectory);
    const load = new Load(cluster);
    const { id, write } = cluster.leader;
    await cluster.drive(load.offer([write], 3, 8_000, { timeoutMs: 1_000 }));
    await sees(cluster.members, id);
    await cluster.drive(load.offer([write], 0.5, 12_000));
    await seesHealth(cluster.members);
  },

  async timerDropped({ sees, seesHealth }) {
    using warnings = catchWarnings(/RXRAFT_TIMER_DROPPED/);
    await using test = await openTestDatabases(DATABASE);
    const [db, insert] = [test.member("a"), "INSERT INTO notes (id) VALUES (1)"];
    await db.run("execute", insert);
    await db.run("plan", "bill/ann", ["execute", insert]);
    await test.advance(31_000);
    expect(JSON.stringify(await sees(test.members, "cluster"))).not.toMatch(/bill|UNIQUE/);
    expect([...warnings]).toEqual(Array(3).fill(expect.stringMatching(/"bill\/ann".*UNIQUE/)));
    await db.run("execute", "DELETE FROM notes");
    await db.run("execute", insert);
    await test.advance(3_600_000);
    await seesHealth(test.members);
  },

  async timerWaits({ sees, seesHealth }) {
    using _warnings = catchWarnings(/RXRAFT_TIMER_WAITS/);
    await using test = await openTestDatabases({ migrations: [NOTES], transactions: { ...transactions, old: add } });
    await test.member("a").run("plan", "first", ["old", "kept"]);
    for (const id of "abc") await test.restart(id, DATABASE);
    await test.advance(61_000);
    await sees(test.members, "a");
    await test.restart("c", { transactions: { old: add } });
    await test.advance(5_000);
    await seesHealth(test.members);
  },

  async jobFailing({ sees, seesHealth }) {
    const cluster = await RolloutCluster.started(STORE);
    const send = jest.fn<Promise<null>, []>().mockRejectedValue(new Error("no route"));
    whileLeader(await cluster.leader(), send, { name: "mail", clock: cluster.clock, onError: () => undefined });
    await cluster.settle();
    await sees(cluster.running, "mail");
    send.mockResolvedValue(null);
    await cluster.settle();
    await seesHealth(cluster.running);
  },

  async slotOverdue({ sees, seesHealth }) {
    const cluster = await RolloutCluster.started(STORE);
    const options = { name: "report", anywhere: true, catchUpMs: 600_000 } as const;
    const start = () => onSchedule(cluster.store("a"), "*/5 * * * * *", () => undefined, options);
    const job = start();
    await cluster.settle();
    await cluster.run(job.stop());
    await cluster.settle(80_000);
    await sees(cluster.running, "cluster");
    start();
    await cluster.settle(15_000);
    await seesHealth(cluster.running);
  },

  async tableNearLimit({ sees, seesHealth }) {
    jest.replaceProperty(DATABASE_TIMER_BYTES, "all", 10_000);
    await using test = await openTestDatabases({ ...DATABASE, ids: ["a"] });
    const db = test.member("a");
    await db.run("plan", "large", ["add", "x".repeat(7_300)]);
    await test.advance(100);
    await seesHealth([db]);
    await db.run("plan", "small", ["add", ""]);
    await test.advance(100);
    const { problems } = db.metrics.value;
    await db.run("drop", "small");
    await test.advance(100);
    expect(db.metrics.value.problems).toBe(problems);
    await sees([db], "cluster");
    await db.run("drop", "large");
    await test.advance(100);
    await seesHealth([db]);
  },

  async keysNearLimit({ sees, seesHealth }) {
    jest.replaceProperty(KEY_LIMIT, "maxBytes", 10 * 65);
    await using test = await openTestDatabases({ ...DATABASE, ids: ["a"] });
    const db = test.member("a");
    for (const key of "1234") await db.dispatch(["add", key], { key });
    await test.advance(100);
    await seesHealth([db]);
    await db.dispatch(["add", "5"], { key: "5" });
    await test.advance(100);
    await sees([db], "cluster");
    await db.node.takeSnapshot();
    const restarted = await test.restart("a");
    await test.advance(1_000);
    await sees([restarted], "cluster");
    await test.advance(65 * 60_000);
    await seesHealth([restarted]);
  },

  async quotaNearLimit({ sees, seesHealth }) {
    const server = await openKvServer({
      id: "a",
      clusterId: "c",
      peers: { a: "127.0.0.1:0" },
      dataDir: emptyDirectory(),
      http: { host: "127.0.0.1", port: 0 },
      quotaBytes: 10_000,
    });
    const { node, http } = server;
    const [url, patience] = [`http://127.0.0.1:${http.port}/kv/key`, { timeoutMs: 200_000 }];
    try {
      await waitFor(node, ({ leadership }) => leadership?.established === true, patience);
      await fetch(url, { method: "PUT", body: "x".repeat(8_000) });
      await waitFor(node, ({ problems }) => problems?.some(({ code }) => code === "quotaNearLimit"), patience);
      await sees([node], "a");
      await fetch(url, { method: "DELETE" });
      await waitFor(node, ({ problems }) => problems?.length === 0, patience);
      await seesHealth([node]);
    } finally {
      await server.stop();
    }
  },
};
