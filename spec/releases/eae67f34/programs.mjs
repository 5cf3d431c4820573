// Programs written against release eae67f34. Each ends well on that release. Never change one to suit a later release.
import assert from "node:assert/strict";
import { existsSync, rmSync, writeFileSync } from "node:fs";
import http from "node:http";
import { join } from "node:path";
import * as rx from "rxjs";
import { TestScheduler } from "rxjs/testing";
import * as raft from "rxraft";
import * as client from "rxraft/client";
import * as ops from "rxraft/ops";
import * as testing from "rxraft/testing";
import { freePorts, PATIENCE_MS, scratch, sleep, until } from "../common.mjs";

const SUM = { reducer: (sum, by) => sum + by, initial: 0 };
const PATIENT = { requestTimeoutMs: PATIENCE_MS };

const collect = (stream) => { const seen = []; stream.subscribe((each) => seen.push(each)); return seen; };
const listen = (handler, port) => new Promise((resolve) => { const server = http.createServer(handler).listen(port, "127.0.0.1", () => resolve(server)); });
const sleepOn = (clock, ms) => new Promise((resolve) => clock.schedule(ms, resolve));
const listed = ({ metrics }, code) => metrics.value.problems?.find((each) => each.code === code);
const problem = (code, subject, message = code) => ({ code, subject, severity: "warning", message, nextStep: "Look.", sinceTime: 0 });
const machine = (methods) => ({ apply: (batch) => batch.map(() => null), snapshot: () => new Blob([]).stream(), restore: async () => undefined, reset: () => undefined, ...methods });
function warnings() {
  const codes = [];
  process.on("warning", ({ code }) => codes.push(code));
  return codes;
}
/** The clock of a test cluster skips no time while a member applies. */
async function virtualNode(clock, methods) {
  const node = raft.createRaftNode({ id: "a", peers: { a: "a:1" }, stateMachine: machine(methods), clock, storage: new raft.MemoryStorage(), transport: new raft.MemoryNetwork({ clock }).transport() });
  await Promise.all([node.start(), clock.advance(10_000)]);
  return node;
}
async function soleNode() {
  const [raftPort] = await freePorts(1);
  return { id: "a", peers: { a: `127.0.0.1:${raftPort}` }, dataDir: scratch(), ...PATIENT };
}
async function openLeader(options) {
  const node = await raft.openRaftNode(options);
  await raft.waitFor(node, ({ leadership }) => leadership?.established === true, { timeoutMs: PATIENCE_MS });
  return node;
}
/** The alerts for metrics that change at the given seconds, each with its second. */
function alertsFor(changes, options) {
  const alerts = [];
  new TestScheduler(assert.deepEqual).run(() => {
    const metrics = rx.merge(...changes.map(([second, value]) => rx.timer(1000 * second).pipe(rx.map(() => (Array.isArray(value) ? { problems: value } : value)))), rx.NEVER);
    metrics.pipe(raft.toAlerts(options), rx.takeUntil(rx.timer(3_600_000))).subscribe(({ status, problem: { code, subject, message } }) => alerts.push([rx.asyncScheduler.now() / 1000, status, code, subject, message]));
  });
  return alerts;
}

export default {
  async "toAlerts fires a problem after 30 s, resolves it after a minute, and is quiet for a restart"() {
    const [first, later] = [problem("pipeStuck", "mail", "first"), problem("pipeStuck", "mail", "later")];
    assert.deepEqual(alertsFor([[0, [first]], [50, [later]], [100, []]]), [[30, "firing", "pipeStuck", "mail", "first"], [160, "resolved", "pipeStuck", "mail", "later"]]);
    assert.deepEqual(alertsFor([[0, [problem("memberUnreachable", "b")]], [20, []]]), []);
    assert.deepEqual(alertsFor([[0, [first]], [8, []]], { fireAfterMs: 5000, resolveAfterMs: 2000 }).map(([second, status]) => [second, status]), [[5, "firing"], [10, "resolved"]]);
    assert.throws(() => raft.toAlerts({ fireAfterMs: -1 }), raft.ConfigError);
    assert.equal(client.toAlerts, raft.toAlerts);
  },
  async "toAlerts gives each problem an alert of its own, and a crash loop one"() {
    const three = [problem("memberUnreachable", "b"), problem("memberUnreachable", "c"), problem("leaderUnknown", "a")];
    assert.deepEqual(alertsFor([[0, three]]).map(([second, status, code, subject]) => `${second} ${status} ${code} ${subject}`).sort(), ["30 firing leaderUnknown a", "30 firing memberUnreachable b", "30 firing memberUnreachable c"]);
    const loop = Array.from({ length: 40 }, (_, i) => [[20 * i, [three[0]]], [20 * i + 3, []]]).flat();
    const alerts = alertsFor(loop);
    assert.deepEqual(alerts.map(([, status]) => status), ["firing", "resolved"]);
    assert.ok(alerts[0][0] <= 300 && alerts[1][0] > 783, `it fires within five minutes, and is resolved after the loop: ${alerts}`);
  },
  async "toAlerts resolves nothing while the member is down, and ends with its metrics"() {
    const full = problem("diskLow", "b");
    const ofDisk = (changes) => alertsFor(changes).filter(([, , code]) => code === "diskLow").map(([second, status]) => [second, status]);
    assert.deepEqual(ofDisk([[0, [full]], [100, [problem("memberUnreachable", "b")]], [500, []]]), [[30, "firing"], [560, "resolved"]]);
    assert.deepEqual(ofDisk([[0, [full]], [100, { problems: [], runningState: "stopped" }]]), [[30, "firing"]]);
    assert.deepEqual(await rx.lastValueFrom(rx.of({ problems: [] }).pipe(raft.toAlerts(), rx.toArray())), []);
    await assert.rejects(rx.lastValueFrom(rx.throwError(() => new RangeError("the watch has failed")).pipe(raft.toAlerts())), RangeError);
  },
  async "the alerting program pages when no member is left, and resolves that when one returns"() {
    const [raftPort, httpPort] = await freePorts(2);
    const url = `http://127.0.0.1:${httpPort}`;
    const node = { id: "a", peers: { a: { address: `127.0.0.1:${raftPort}`, metadata: { http: url } } }, dataDir: scratch(), ...PATIENT };
    async function start() {
      const store = await raft.openReplicated({ ...SUM, node });
      const server = await listen(ops.opsHandler(store, { authorize: () => "read" }), httpPort);
      return () => (server.close().closeAllConnections(), store.stop());
    }
    const stop = await start();
    const watch = client.watchCluster([url]);
    const alerts = collect(watch.metrics.pipe(client.toAlerts({ fireAfterMs: 100, resolveAfterMs: 100 }), rx.filter(({ problem }) => problem.code === "clusterUnavailable")));
    await until("the first list", () => watch.metrics.value.problems !== undefined);
    await stop();
    const { status, problem: { subject, severity, message, nextStep } } = await until("the page", () => alerts[0]);
    assert.deepEqual([status, subject, severity, message.length > 0, nextStep.length > 0], ["firing", "cluster", "critical", true, true]);
    await start();
    await until("the resolution", () => alerts[1]);
    assert.deepEqual(alerts.map((each) => each.status), ["firing", "resolved"]);
  },
  async "a member whose writes keep timing out lists callsFailing, until they succeed again"() {
    const cluster = await testing.openTestStores(SUM);
    const store = cluster.member((await cluster.leader()).node.id === "c" ? "b" : "c");
    async function write(times) {
      const outcomes = [];
      for (let i = 0; i < times; i++) {
        const outcome = store.dispatch(1, { timeoutMs: 3000 }).then(() => "done", (error) => (error instanceof raft.RaftError ? "failed" : error));
        await cluster.advance(5000);
        outcomes.push(await outcome);
      }
      return [...new Set(outcomes)];
    }
    cluster.partition(store.node.id);
    assert.deepEqual(await write(20), ["failed"]);
    const { subject, severity } = listed(store, "callsFailing");
    assert.deepEqual([subject, severity], [store.node.id, "warning"]);
    cluster.heal();
    await cluster.advance(10_000);
    assert.deepEqual([await write(60), listed(store, "callsFailing")], [["done"], undefined]);
  },
  async "a member lists a snapshot that has hung for ten minutes, and warns"() {
    const [clock, codes] = [new testing.VirtualClock(), warnings()];
    const node = await virtualNode(clock, { async *snapshot() { await sleepOn(clock, 900_000); yield Uint8Array.of(1); } });
    const events = collect(node.events.pipe(raft.ofType("WarningRaised")));
    await Promise.all([node.propose("x"), clock.advance(1000)]);
    const snapshot = node.takeSnapshot({ timeoutMs: 3_600_000 });
    await clock.advance(780_000);
    assert.deepEqual([listed(node, "callStalled")?.subject, events.map(({ code }) => code)], ["a", ["RXRAFT_CALL_STALLED"]]);
    await Promise.all([snapshot, clock.advance(300_000)]);
    assert.equal(listed(node, "callStalled"), undefined);
    await until("the warning", () => codes.includes("RXRAFT_CALL_STALLED"));
  },
  async "a generator that copies its state first writes a snapshot while commands go on, and may reuse its chunk"() {
    for (const isolate of [false, true]) {
      const options = { ...(await soleNode()), isolate };
      const open = () => {
        let list = [];
        const stateMachine = {
          apply: (batch) => batch.map(({ command }) => list.push(command)),
          query: () => [...list],
          async *snapshot() { const [copy, chunk] = [[...list], new Uint8Array(1)]; for (const each of copy) { chunk[0] = each; yield chunk; await sleep(5); } },
          async restore(chunks) { list = []; for await (const chunk of chunks) list.push(...chunk); },
          reset: () => void (list = []),
        };
        return openLeader({ ...options, stateMachine });
      };
      const node = await open();
      await node.proposeBatch([1, 2, 3]);
      await Promise.all([node.takeSnapshot(), node.propose(4).then(() => node.propose(5))]);
      await node.stop();
      const restarted = await open();
      assert.deepEqual(await restarted.read(), [1, 2, 3, 4, 5], `isolate: ${isolate}`);
      await restarted.stop();
    }
  },
  async "stop() waits for a running apply, and warns if drainTimeoutMs is too short for it"() {
    const codes = warnings();
    for (const isPatient of [true, false]) {
      let [hasBegun, hasEnded, finish] = [false, false, null];
      const apply = async (batch) => { hasBegun = true; await new Promise((resolve) => (finish = resolve)); hasEnded = true; return batch.map(() => null); };
      const node = await openLeader({ ...(await soleNode()), drainTimeoutMs: isPatient ? PATIENCE_MS : 50, stateMachine: machine({ apply }) });
      await assert.rejects(node.propose("x", { signal: abortedWhen(() => hasBegun) }));
      if (isPatient) setTimeout(finish, 300);
      await node.stop();
      assert.equal(hasEnded, isPatient);
      if (isPatient) assert.ok(!codes.includes("RXRAFT_STILL_RUNNING"), "it has not warned");
      else await until("the warning", () => codes.includes("RXRAFT_STILL_RUNNING"));
    }
    function abortedWhen(look) {
      const controller = new AbortController();
      void until("apply to begin", look).then(() => controller.abort());
      return controller.signal;
    }
  },
  async "a loop that is too slow for the log's compaction gets a warning, and then an error"() {
    const codes = warnings();
    const cluster = await testing.openTestNodes({ ids: ["a"], stateMachine: () => machine() });
    const node = await cluster.leader();
    const { index } = await node.propose("first");
    const loop = raft.toAsyncIterable(node.committed({ from: index }))[Symbol.asyncIterator]();
    assert.equal((await loop.next()).value.command, "first");
    await node.proposeBatch(["second", "third"]);
    node.compactLog((await node.takeSnapshot()).last.index);
    await cluster.advance(1000);
    await until("the warning", () => codes.includes("RXRAFT_READER_BEHIND"));
    await assert.rejects(loop.next(), raft.StorageError);
  },
  async "a member refuses to start while its directory has another-past.txt, and keeps its data"() {
    const node = await soleNode();
    const first = await raft.openReplicated({ ...SUM, node });
    await first.dispatch(7);
    await first.stop();
    const file = join(node.dataDir, "another-past.txt");
    writeFileSync(file, "");
    await assert.rejects(raft.openReplicated({ ...SUM, node }), raft.StorageError);
    assert.ok(existsSync(file), "the file stays");
    rmSync(file);
    assert.equal(await (await raft.openReplicated({ ...SUM, node })).read(), 7);
  },
};
