// Programs written against release 7b9691c0. Each ends well on that release. Never change one to suit a later release.
import assert from "node:assert/strict";
import http from "node:http";
import { mock } from "node:test";
import * as rx from "rxjs";
import * as raft from "rxraft";
import { watchCluster } from "rxraft/client";
import * as ops from "rxraft/ops";
import * as sqlite from "rxraft/sqlite";
import * as testing from "rxraft/testing";
import { freePorts, PATIENCE_MS, request, scratch, until } from "../common.mjs";

const add = (sum, by) => { if (by < 0) throw new Error("no funds"); return sum + by; };
const SUM = { reducer: add, initial: 0 };
const PATIENT = { requestTimeoutMs: PATIENCE_MS };
const EVERY_SECOND = "* * * * * *";

const collect = (stream) => { const seen = []; stream.subscribe((each) => seen.push(each)); return seen; };
const listen = (handler, port) => new Promise((resolve) => { const server = http.createServer(handler).listen(port, "127.0.0.1", () => resolve(server)); });
const sleepOn = (clock, ms) => new Promise((resolve) => clock.schedule(ms, resolve));
const lists = ({ metrics }, code, subject) => metrics.value.problems?.some((each) => each.code === code && each.subject === subject) === true;
const machine = (apply = (batch) => batch.map(() => null)) => ({ apply, snapshot: () => new Blob([]).stream(), restore: async () => undefined, reset: () => undefined });
const followerOf = (leaderId) => (leaderId === "c" ? "b" : "c");
/** An Observable of a library that has defined `Symbol.observable` after RxJS was loaded. */
function foreign(subscribe) {
  Symbol.observable ??= Symbol("observable");
  return { [Symbol.observable]: () => ({ subscribe: (observer) => ({ unsubscribe: subscribe(observer) ?? (() => undefined) }) }) };
}
const inMemory = (clock) => ({ clock, storage: new raft.MemoryStorage(), transport: new raft.MemoryNetwork({ clock }).transport() });
/** The clock of a test cluster skips no time while a member applies. */
async function virtualNode(clock, apply) {
  const node = raft.createRaftNode({ id: "a", peers: { a: "a:1" }, stateMachine: machine(apply), ...inMemory(clock) });
  await Promise.all([node.start(), clock.advance(10_000)]);
  return node;
}
async function soleNode() {
  const [raftPort] = await freePorts(1);
  return { id: "a", peers: { a: `127.0.0.1:${raftPort}` }, dataDir: scratch(), ...PATIENT };
}

export default {
  async "watchCluster lists the problems of the whole cluster, also when all members are gone"() {
    const [ids, ports] = [[..."abc"], await freePorts(6)];
    const peers = Object.fromEntries(ids.map((id, i) => [id, { address: `127.0.0.1:${ports[i]}`, metadata: { http: `http://127.0.0.1:${ports[3 + i]}` } }]));
    const options = { context: true, initial: 0, reducer: (sum, by, { at }) => (by === 0 && at("doomed", 0, -1), add(sum, by)) };
    const stores = await Promise.all(ids.map((id) => raft.openReplicated({ ...options, node: { id, peers, dataDir: scratch(), secret: "the secret of these three members", ...PATIENT } })));
    const servers = await Promise.all(stores.map((store, i) => listen(ops.opsHandler(store, { authorize: ops.bearerTokens({ read: "the-token-of-the-watch" }) }), ports[3 + i])));
    const stop = (i) => (servers[i].close().closeAllConnections(), stores[i].stop());
    const watch = watchCluster([peers.a.metadata.http], { token: "the-token-of-the-watch" });
    assert.equal(watch.metrics.value.problems, undefined, "no member has answered yet");
    const seen = collect(watch.metrics);
    await stores[0].dispatch(0);
    await until("a member's problem", () => lists(watch, "timerDropped", "cluster"));
    await stop(2);
    const { severity, message, nextStep } = await until("the member that is gone", () => watch.metrics.value.problems.find(({ code, subject }) => code === "memberUnreachable" && subject === "c"));
    assert.deepEqual([severity, message.length > 0, nextStep.length > 0], ["warning", true, true]);
    await Promise.all([stop(0), stop(1)]);
    await until("all three to be unreachable", () => ids.every((id) => lists(watch, "memberUnreachable", id)));
    const changes = seen.map(({ problems }) => problems).filter((problems, i, all) => problems !== undefined && problems !== all[i - 1]);
    for (const [i, problems] of changes.entries()) {
      assert.notDeepEqual(problems, changes[i - 1], "the array stays the same until it changes");
      assert.doesNotMatch(problems.map((each) => each.severity).join(), /warning.*critical/, "the most urgent come first");
    }
  },
  async "for await copies the log at its own pace, and resumes after a restart"() {
    const [options, archive] = [await soleNode(), []];
    for (const commands of [["ann", "bob", "closing time"], ["cy", "closing time"]]) {
      const node = await raft.openRaftNode({ ...options, stateMachine: machine() });
      await raft.waitFor(node, ({ leadership }) => leadership?.established === true, { timeoutMs: PATIENCE_MS });
      await node.propose(commands[0]);
      for await (const { index, command } of raft.toAsyncIterable(node.committed({ from: (archive.at(-1)?.index ?? 0) + 1 }))) {
        if (command === commands[0]) await node.proposeBatch(commands.slice(1)); // Raft doesn't wait for the loop
        archive.push({ index, command });
        if (command === "closing time") break;
      }
      await node.stop();
    }
    assert.deepEqual(archive.map(({ command }) => command), ["ann", "bob", "closing time", "cy", "closing time"]);
    assert.ok(archive.every(({ index }, i) => i === 0 || index > archive[i - 1].index), "the indexes rise");
  },
  async "a loop over the log ends with its signal or its node, and throws at an entry that is gone"() {
    const cluster = await testing.openTestNodes({ ids: ["a"], stateMachine: () => machine() });
    const [node, controller] = [await cluster.leader(), new AbortController()];
    async function read(options, onCommand) {
      const commands = [];
      for await (const { command } of raft.toAsyncIterable(node.committed(options))) await onCommand(commands.push(command));
      return commands;
    }
    const first = await node.propose("x");
    assert.deepEqual(await read({ from: 1, signal: controller.signal }, () => controller.abort()), ["x"]);
    assert.throws(() => raft.toAsyncIterable(node.committed().pipe(rx.filter(Boolean))), raft.ConfigError);
    assert.throws(() => raft.toAsyncIterable(node.events), raft.ConfigError);

    node.compactLog((await node.takeSnapshot()).last.index);
    await cluster.advance(1000);
    await assert.rejects(read({ from: first.index }, () => assert.fail("the loop has skipped a command")), raft.StorageError);
    const { index } = await node.propose("y");
    assert.deepEqual(await read({ from: index }, () => node.stop()), ["y"]);
  },
  async "for await reads a store's actions, and a plain Observable"() {
    const store = (await testing.openTestStores(SUM)).member("b");
    const { index } = await store.dispatch(1);
    await assert.rejects(store.dispatch(-1), raft.ActionRefusedError);
    await store.dispatch(2);
    const seen = [];
    for await (const { action, refusal } of raft.toAsyncIterable(store.actions({ from: index }))) if (seen.push([action, refusal !== undefined]) === 3) break;
    for await (const value of raft.toAsyncIterable(rx.of("of", "a double"))) seen.push(value);
    assert.deepEqual(seen, [[1, false], [-1, true], [2, false], "of", "a double"]);
  },
  async "a job may return a function, a Subscription or any Observable, directly or from an async function"() {
    const results = {
      "a function": (begin, end) => (begin(), () => end()),
      "a Subscription": (begin, end) => (begin(), new rx.Subscription(end)),
      "an Observable": (begin, end) => new rx.Observable(() => (begin(), end)),
      "another library's Observable": (begin, end) => foreign(() => (begin(), end)),
    };
    const cluster = await testing.openTestStores({ ...SUM, ids: ["a"] });
    const [store, errors] = [cluster.member("a"), []];
    const options = { clock: cluster.clock, onError: (error) => errors.push(error) };
    const runners = { whileLeader: (job) => raft.whileLeader(store, job, options), whileHolding: (job) => raft.whileHolding(store, "outbox", job, options) };
    for (const [runner, run] of Object.entries(runners))
      for (const [kind, resultOf] of Object.entries(results))
        for (const isAsync of [true, false]) {
          const trace = [];
          const work = () => resultOf(() => void trace.push("begin"), () => void trace.push("end"));
          const job = run(isAsync ? async () => (await sleepOn(cluster.clock, 100), work()) : work);
          if (!isAsync && kind.endsWith("Observable")) job.subscribe({ error: options.onError });
          await cluster.advance(2000);
          trace.push("stop");
          await Promise.all([job.stop(), cluster.advance(1000)]);
          assert.deepEqual([trace, errors], [["begin", "stop", "end"], []], `${runner}, ${kind}, async: ${isAsync}: ${trace} ${errors}`);
        }
  },
  async "an async job's function ends its work when the leader changes, and job.stop() waits for it"() {
    const cluster = await testing.openTestStores(SUM);
    const [trace, errors, { clock }] = [[], [], cluster];
    const consume = (id) => async () => (trace.push(`open ${id}`), () => sleepOn(clock, 100).then(() => trace.push(`closed ${id}`)));
    const jobs = cluster.members.map((store) => raft.whileLeader(store, consume(store.node.id), { clock, onError: (error) => errors.push(error) }));
    const first = (await cluster.leader()).node.id;
    await cluster.advance(2000);
    cluster.partition(first);
    await cluster.advance(30_000);
    const second = (await cluster.leader()).node.id;
    assert.deepEqual(trace.toSorted(), [`open ${first}`, `closed ${first}`, `open ${second}`].sort());
    await Promise.all([Promise.all(jobs.map((job) => job.stop())).then(() => trace.push("stopped")), cluster.advance(1000)]);
    assert.deepEqual([trace.slice(3), errors], [[`closed ${second}`, "stopped"], []]);
  },
  async "the error of an async job's Observable fails the run, and the job starts again"() {
    const cluster = await testing.openTestStores({ ...SUM, ids: ["a"] });
    const errors = [];
    let runs = 0;
    raft.whileLeader(cluster.member("a"), async () => (++runs === 1 ? rx.throwError(() => new Error("the queue is gone")) : rx.NEVER), { clock: cluster.clock, onError: (error) => errors.push(error.message) });
    await cluster.advance(30_000);
    assert.deepEqual([runs, errors], [2, ["the queue is gone"]]);
  },
  async "a schedule runs another library's Observable, and calls a returned function before the next slot"() {
    const cluster = await testing.openTestStores({ ...SUM, ids: ["a"] });
    const [store, attempts, trace, errors] = [cluster.member("a"), [], [], []];
    const options = { clock: cluster.clock, onError: (error) => errors.push(error.message) };
    const report = ({ slot, attempt }) => foreign((observer) => void (attempts.push([slot.getTime(), attempt]) === 1 ? observer.error(new Error("no paper")) : observer.complete()));
    raft.onSchedule(store, EVERY_SECOND, report, { name: "report", ...options });
    raft.onSchedule(store, EVERY_SECOND, async () => (trace.push("begin"), () => void trace.push("end")), { name: "sweep", ...options });
    await cluster.advance(30_000);
    const [[slot]] = attempts;
    assert.deepEqual([attempts.slice(0, 3), trace.slice(0, 4), errors], [[[slot, 1], [slot, 2], [slot + 1000, 1]], ["begin", "end", "begin", "end"], ["no paper"]]);
  },
  async "a pipe's batch is done only when another library's Observable completes"() {
    const cluster = await testing.openTestStores({ ...SUM, ids: ["a"] });
    const [store, sent, errors] = [cluster.member("a"), [], []];
    const send = ([{ action }]) => foreign((observer) => void (action === undefined ? observer.complete() : sent.push({ action, observer })));
    await raft.pipeTransitions(store, "mail", send, { onError: (error) => errors.push(error.message) }).started;
    await store.dispatch(1);
    await store.dispatch(2);
    for (const [actions, answer] of [[[1], (observer) => observer.error(new Error("the receiver is down"))], [[1, 1], (observer) => observer.complete()], [[1, 1, 2], (observer) => observer.complete()]]) {
      await cluster.advance(10_000);
      assert.deepEqual([sent.map(({ action }) => action), store.metrics.value.application.pipes[0].backlog > 0], [actions, true]);
      answer(sent.at(-1).observer);
    }
    await cluster.advance(10_000);
    assert.deepEqual([store.metrics.value.application.pipes[0].backlog, errors], [0, ["the receiver is down"]]);
  },
  async "a burst within its time limit is answered, and a lasting overload is refused with retryAfterMs, counted and listed"() {
    const [clock, applied] = [new testing.VirtualClock(), new Set()];
    const node = await virtualNode(clock, async (batch) => { await sleepOn(clock, 50 * batch.length); return batch.map(({ command }) => (applied.add(command), command)); });
    const events = collect(node.events.pipe(raft.ofType("WritesShed")));
    const burst = Array.from({ length: 400 }, (_, i) => `imported ${i}`);
    const [results] = await Promise.all([Promise.all(burst.map((command) => node.propose(command, { timeoutMs: 120_000 }))), clock.advance(30_000)]);
    assert.deepEqual(results.map(({ value }) => value), burst);

    // The node applies 20 commands a second, and gets 40. Some may time out.
    const [refusals, acknowledged, writes, timeoutMs] = [new Map(), [], [], 2000];
    const write = (id) => node.propose(id, { timeoutMs }).then(() => acknowledged.push(id), (error) => {
      if (error instanceof raft.OverloadedError) refusals.set(id, error);
      else if (!(error instanceof raft.TimeoutError || error instanceof raft.ProposalIndeterminateError)) throw error;
    });
    for (let id = 0; id < 1600; id++) clock.schedule(25 * id, () => writes.push(write(id)));
    await clock.advance(40_000);
    assert.ok(lists(node, "overloaded", "a"), "the node lists the overload");
    await clock.advance(60_000);
    await Promise.all(writes);

    const [firstRefused] = refusals.keys();
    assert.ok(refusals.size > 0 && acknowledged.some((id) => id > firstRefused), "the node refuses the excess, and answers the rest");
    for (const [id, { code, suggestedStatus, retryAfterMs }] of refusals)
      assert.deepEqual([code, suggestedStatus, retryAfterMs > 0 && retryAfterMs <= timeoutMs, applied.has(id)], ["RAFT_OVERLOADED", 503, true, false]);
    assert.deepEqual([events.reduce((sum, { count }) => sum + count, 0), node.metrics.value.application.writesShed, lists(node, "overloaded", "a")], [refusals.size, refusals.size, false]);
    const [retry] = await Promise.all([node.propose(firstRefused, { timeoutMs }), clock.advance(1000)]);
    assert.equal(retry.value, firstRefused);
    const [port] = await freePorts(1);
    await listen(ops.opsHandler(node, { authorize: () => "read" }), port);
    assert.match((await request(port, "GET", "/metrics")).text, new RegExp(`^rxraft_writes_shed_total\\b.* ${refusals.size}$`, "m"));
  },
  async "a member lists an apply that doesn't finish, until it does"() {
    const clock = new testing.VirtualClock();
    const node = await virtualNode(clock, (batch) => sleepOn(clock, 90_000).then(() => batch.map(() => "done")));
    const proposal = node.propose("x", { timeoutMs: 600_000 });
    await clock.advance(60_000);
    assert.ok(lists(node, "applyStalled", "a"), "the apply is stalled");
    await clock.advance(60_000);
    assert.deepEqual([(await proposal).value, lists(node, "applyStalled", "a")], ["done", false]);
  },
  async "a member that gets no entries is listed by the leader and left by its clients, until it has caught up"() {
    const cluster = await testing.openTestStores(SUM);
    const leader = await cluster.leader();
    const slow = followerOf(leader.node.id);
    const [mover, stayer] = [await cluster.connect({ members: [slow, leader.node.id] }), await cluster.connect({ members: [slow] })];
    const connections = collect(stayer.connection);
    cluster.network.intercept((_, to, { type }) => (to === slow && type === "append" ? "drop" : "deliver"));
    await leader.dispatch(1);
    await cluster.advance(60_000);
    assert.deepEqual([lists(leader, "memberBehind", slow), mover.state.value, stayer.state.value, connections[0], connections.at(-1)], [true, 1, 0, "live", "stale"]);
    cluster.network.intercept(null);
    await cluster.advance(30_000);
    assert.deepEqual([lists(leader, "memberBehind", slow), stayer.state.value, connections.at(-1)], [false, 1, "live"]);
  },
  async "a pipe whose receiver is slow is delayed after 15 minutes, until it has caught up"() {
    const cluster = await testing.openTestStores({ ...SUM, ids: ["a"] });
    const [store, errors] = [cluster.member("a"), []];
    let deliveryMs = 240_000;
    await raft.pipeTransitions(store, "mail", () => sleepOn(cluster.clock, deliveryMs), { onError: (error) => errors.push(error) }).started;
    for (let i = 0; i < 8; i++) await store.dispatch(1);
    await cluster.advance(17 * 60_000);
    assert.ok(lists(store, "pipeDelayed", "mail"), "the pipe is delayed");
    deliveryMs = 0;
    await cluster.advance(5 * 60_000);
    assert.deepEqual([lists(store, "pipeDelayed", "mail"), errors], [false, []]);
  },
  async "a schedule that gives up one slot is failing, until a run succeeds"() {
    const cluster = await testing.openTestStores({ ...SUM, ids: ["a"], startTime: new Date("2031-03-01T12:30Z") });
    const [store, errors] = [cluster.member("a"), []];
    const report = () => { if (errors.length === 0) throw new Error("no paper"); };
    raft.onSchedule(store, "0 * * * *", report, { name: "report", maxAttempts: 1, clock: cluster.clock, onError: (error) => errors.push(error) });
    await cluster.advance(3_600_000);
    assert.ok(lists(store, "jobFailing", "report"), "the slot is given up");
    await cluster.advance(3_600_000);
    assert.equal(lists(store, "jobFailing", "report"), false);
  },
  async "toMetrics skips the events that its seed includes"() {
    const cluster = await testing.openTestStores(SUM);
    const leader = await cluster.leader();
    const { node } = cluster.member(followerOf(leader.node.id));
    const folded = collect(node.metrics.pipe(rx.first(({ role }) => role === "leader"), rx.switchMap((seed) => node.events.pipe(raft.toMetrics(seed)))));
    await Promise.all([leader.node.transferLeadership(node.id), cluster.advance(5000)]);
    await cluster.member(node.id).dispatch(1);
    await cluster.advance(1000);
    const { counters, committed } = folded.at(-1);
    assert.deepEqual([counters, committed, counters.electionsWon > 0], [node.metrics.value.counters, node.metrics.value.committed, true]);
  },
  async "a node warns of a reporter Subject that has ended, and a function gets the events of every run"() {
    const warnings = [];
    process.on("warning", ({ code }) => warnings.push(code));
    const subject = new rx.Subject();
    const starts = collect(subject.pipe(raft.ofType("NodeStarted")));
    const forwarding = await testing.openTestStores({ ...SUM, ids: ["a"], node: { reporter: (event) => subject.next(event) } });
    await forwarding.restart("a");
    assert.deepEqual([starts.length, warnings.includes("RXRAFT_REPORTER_ENDED")], [2, false]);
    const ending = await testing.openTestStores({ ...SUM, ids: ["a"], node: { reporter: subject } });
    await ending.restart("a");
    await until("the warning", () => warnings.includes("RXRAFT_REPORTER_ENDED"));
  },
  async "the first node with a dataDir runs in real time under fake timers"() {
    const [node, sums] = [await soleNode(), []];
    mock.timers.enable();
    while (sums.length < 2) {
      const store = await raft.openReplicated({ ...SUM, node });
      await store.dispatch(1);
      sums.push(store.state.value);
      await store.stop();
    }
    mock.timers.reset();
    assert.deepEqual(sums, [1, 2]);
  },
  async "the job of a node that is in no cluster waits without an error"() {
    const clock = new testing.VirtualClock();
    const store = await raft.openReplicated({ ...SUM, node: { id: "d", ...inMemory(clock) } });
    const [runs, errors] = [[], []];
    raft.whileHolding(store, "outbox", () => void runs.push("run"), { clock, onError: (error) => errors.push(error) });
    await clock.advance(60_000);
    assert.deepEqual([runs, errors, lists(store, "noCluster", "d")], [[], [], true]);
  },
  async "sqlite: with a check on a date function, 'now' is the time where it is chosen, and text where it is compared"() {
    const cluster = await testing.openTestDatabases({ ids: ["a"], startTime: new Date("2031-03-01T12:00Z"), migrations: ["CREATE TABLE events (due TEXT CHECK (due = date(due)))"] });
    const d1 = sqlite.d1Of(cluster.member("a"));
    const insert = (value, bound) => d1.prepare(`INSERT INTO events VALUES (date(${value})) RETURNING due`).bind(bound).first("due");
    assert.deepEqual([await insert("coalesce(?, 'now')", null), await insert("CASE coalesce(NULL, ?) WHEN 'now' THEN '2030-01-01' ELSE '2030-01-08' END", "now")], ["2031-03-01", "2030-01-01"]);
    await cluster.close();
  },
};
