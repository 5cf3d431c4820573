// Programs written against release 7263acce. Each ends well on that release. Never change one to suit a later release.
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import http from "node:http";
import * as raft from "rxraft";
import * as ops from "rxraft/ops";
import * as testing from "rxraft/testing";
import { interval } from "rxjs";
import { TestScheduler } from "rxjs/testing";
import { call, cliOf, finish, freePorts, request, scratch, serve, until } from "../common.mjs";

const SECRET = "a-secret-for-this-test-only-0123456789";
const add = (sum, by) => sum + by;
const parts = () => ({
  id: "a",
  peers: { a: "" },
  storage: new raft.MemoryStorage(),
  transport: new raft.MemoryNetwork().transport(),
});

export default {
  async "each dispatch gets its own result, and a refusal has its cause"() {
    const reducer = (last, count) => {
      if (count < 0) throw new RangeError("negative");
      return last + count;
    };
    const result = (last, _count, previous) => `${previous + 1} to ${last}`;
    const store = await raft.openReplicated({ node: parts(), reducer, initial: 0, result });
    const answers = await Promise.all([store.dispatch(2), store.dispatch(3, { timeoutMs: 60_000 })]);
    assert.deepEqual(
      answers.map(({ value }) => value),
      ["1 to 2", "3 to 5"],
    );
    await assert.rejects(store.dispatch(-1), (error) => error.cause instanceof RangeError);
    assert.deepEqual([store.state.getValue(), store.metrics.getValue().role], [5, "leader"]);
  },
  async "two nodes with a secret are founded by hand, and a restart begins with the state"() {
    const [ports, folder] = [await freePorts(2), scratch()];
    const peers = { a: `127.0.0.1:${ports[0]}`, b: `127.0.0.1:${ports[1]}` };
    const open = (id) =>
      raft.openReplicated({
        node: { id, peers, dataDir: `${folder}/${id}`, secret: SECRET, founding: "manual", requestTimeoutMs: 60_000 },
        reducer: add,
        initial: 0,
        version: 1,
        versionOf: (by) => (by < 0 ? 1 : 0),
      });
    const [a, b] = await Promise.all(["a", "b"].map(open));
    await a.node.found();
    await b.dispatch(9);
    await a.dispatch(-2);
    await a.node.upgrade();
    assert.equal(a.metrics.value.versions.agreed.machine, 1);
    await Promise.all([a.stop(), b.stop()]);
    assert.equal((await open("a")).state.value, 7);
  },
  async "a generator is a job, and the state holds a Buffer"() {
    const store = await raft.openReplicated({
      node: parts(),
      reducer: (_, hex) => Buffer.from(hex, "hex"),
      initial: null,
    });
    const job = raft.whileLeader(store, async function* ({ signal }) {
      yield await store.dispatch("ff00", { signal });
    });
    job.subscribe();
    await until("the job", () => Buffer.isBuffer(store.state.value));
    await job.stop();
  },
  async "a marble test of a job"() {
    const scheduler = new TestScheduler(assert.deepStrictEqual);
    scheduler.run(({ expectObservable }) => {
      const node = new testing.FakeNode();
      scheduler.schedule(() => node.becomeLeader(), 1);
      scheduler.schedule(() => node.loseLeadership(), 6);
      scheduler.schedule(() => node.stop(), 9);
      expectObservable(raft.whileLeader(node, () => interval(2))).toBe("---a-b---|", { a: 0, b: 1 });
    });
    assert.equal(testing.testEvent("SessionOpened", { session: 3 }).nodeId, "a");
  },
  async "the HTTP handler takes a store, and reports denied requests"() {
    const store = await raft.openReplicated({ node: parts(), reducer: add, initial: 0 });
    const [[port], denials] = [await freePorts(1), []];
    const handler = ops.opsHandler(store, {
      authorize: ops.bearerTokens({ admin: [SECRET] }),
      onAccess: ({ denial }) => denials.push(denial),
    });
    await new Promise((resolve) => http.createServer(handler).listen(port, "127.0.0.1", resolve));
    assert.equal((await request(port, "GET", "/members")).status, 401);
    assert.deepEqual(denials, ["unauthorized"]);
  },
  async "a shell script founds, upgrades and lists a service with a secret and a quota"(root) {
    const secretFile = `${scratch()}/secret`;
    writeFileSync(secretFile, SECRET, { mode: 0o600 });
    const more = ["--founding", "manual", "--secret-file", secretFile, "--quota-mib", "16"];
    const run = serve(root, "a", { a: await freePorts(2) }, scratch(), { more });
    const cli = (...args) => finish([cliOf(root), ...args, "--endpoint", `127.0.0.1:${run.port}`]);
    await until("the node to listen", () => request(run.port, "GET", "/healthz"));
    assert.equal((await cli("init")).code, 0);
    await run.ready();
    assert.equal((await cli("upgrade")).code, 0);
    for (const key of ["door", "gate"]) await call(run.port, "PUT", `/kv/${key}`, "open");
    assert.match((await cli("list", "--after", "door")).out, /^(?![^]*door)[^]*gate/);
    assert.equal(await run.stop(), 0);
  },
};
