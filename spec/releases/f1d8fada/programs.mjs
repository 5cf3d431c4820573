// Programs written against release f1d8fada. Each ends well on that release. Never change one to suit a later release.
import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { writeFileSync } from "node:fs";
import http from "node:http";
import { join } from "node:path";
import * as raft from "rxraft";
import * as ops from "rxraft/ops";
import * as sqlite from "rxraft/sqlite";
import * as testing from "rxraft/testing";
import { cliOf, finish, freePorts, PATIENCE_MS, request, scratch, until } from "../common.mjs";

const add = (sum, by) => { if (by < 0) throw new Error("no funds"); return sum + by; };
const SUM = { reducer: add, initial: 0 };
const DOUBLED = { reducer: (sum, by) => sum + 2 * by, initial: 0 };
const NOTES = { context: true, initial: [], reducer: (notes, text, { user }) => [...notes, [user, text]], queries: { mine: ({ state, user }) => state.flatMap(([owner, text]) => (owner === user ? [text] : [])) } };
const BOOKS = ["CREATE TABLE authors (id INTEGER PRIMARY KEY, name TEXT UNIQUE); CREATE TABLE books (title TEXT, author INTEGER REFERENCES authors)"];
const PATIENT = { requestTimeoutMs: PATIENCE_MS };

const collect = (stream) => { const seen = []; stream.subscribe((each) => seen.push(each)); return seen; };
const listen = (handler, port) => new Promise((resolve) => http.createServer(handler).listen(port, "127.0.0.1", resolve));
const admin = (store, port, options) => listen(ops.opsHandler(store, { authorize: () => "admin", ...options }), port);
const errorOf = (promise) => promise.then(() => assert.fail("the call has succeeded"), (error) => error);
const problemOf = (store, code) => store.metrics.value.problems.find((each) => each.code === code);
const codesOf = (warnings) => warnings.map(({ code }) => code);
const rxraft = (root, endpoint, ...args) => finish([cliOf(root), ...args, "--json", "--timeout-s", "40", "--endpoint", endpoint]);
async function answerOf(...args) {
  const { code, out, err } = await rxraft(...args);
  assert.equal(code, 0, err);
  return JSON.parse(out);
}
async function soleNode() {
  const [raftPort, port] = await freePorts(2);
  return { node: { id: "a", peers: `a=127.0.0.1:${raftPort}/${port}`, dataDir: scratch(), ...PATIENT }, port, endpoint: `127.0.0.1:${port}` };
}

export default {
  async "rxraft init bootstraps one member with a string of peers, and member add b c grows it to three"(root) {
    const ports = await freePorts(6);
    const entries = [..."abc"].map((id, i) => `${id}=127.0.0.1:${ports[i]}/${ports[3 + i]}/raft`);
    const [dataDirs, endpoint] = [{ a: scratch(), b: scratch(), c: scratch() }, `http://127.0.0.1:${ports[3]}/raft`];
    const open = (id, peers) => raft.openReplicated({ ...SUM, node: { id, peers, founding: "manual", dataDir: dataDirs[id], electionTimeoutMinMs: 1500, electionTimeoutMaxMs: 3000, ...PATIENT } });
    const handlerOf = (store) => ops.opsHandler(store, { authorize: () => "admin", basePath: "/raft" });
    const sole = await open("a", entries[0]);
    let handler = handlerOf(sole);
    await listen((...args) => handler(...args), ports[3]);
    await until("the problem noCluster", () => problemOf(sole, "noCluster"));
    await answerOf(root, endpoint, "init");
    await sole.dispatch(5);
    await sole.stop();

    const [a, b, c] = await Promise.all([..."abc"].map((id) => open(id, entries.join())));
    handler = handlerOf(a);
    await Promise.all([b, c].map((store, i) => listen(handlerOf(store), ports[4 + i])));
    const edits = () => a.metrics.value.problems.flatMap(({ code, subject }) => (code === "peersDiffer" ? [subject] : []));
    await until("the edit of peers to be a problem", () => edits().sort().join() === "b,c");
    const { peers } = (await request(ports[3], "GET", "/raft/members")).json;
    assert.deepEqual([Object.keys(peers), peers.c.address, peers.c.metadata.http], [["a", "b", "c"], `127.0.0.1:${ports[2]}`, `http://127.0.0.1:${ports[5]}/raft`]);
    await answerOf(root, endpoint, "member", "add", "b", "c", "--wait");
    await until("three voters", () => c.metrics.value.membership.committed.voters.join() === "a,b,c" && edits().length === 0);
    await c.dispatch(2);
    assert.equal(await b.read(), 7);
    await assert.rejects(raft.openReplicated({ ...SUM, node: { id: "a", peers: "a", dataDir: scratch() } }), raft.ConfigError);
  },
  async "errors suggest an HTTP status, on a member and in a client"() {
    const cluster = await testing.openTestStores({ ...SUM, node: { maxCommandBytes: 10_000 } });
    const [member, client, reader] = [cluster.member("a"), await cluster.connect(), await cluster.connect({ grant: "read" })];
    await member.dispatch(1, { key: "k" });
    const errors = [];
    for (const call of [() => member.dispatch(-1), () => client.dispatch(-1), () => member.dispatch(2, { key: "k" }), () => reader.dispatch(1), () => member.dispatch(1, { user: "" }), () => member.dispatch("x".repeat(20_000))]) errors.push(await errorOf(call()));
    await cluster.stop("a");
    errors.push(await errorOf(member.dispatch(1)), new raft.AccessError("unauthorized", "log in"));
    assert.deepEqual(errors.map(({ code, suggestedStatus }) => `${code} ${suggestedStatus}`), ["RAFT_ACTION_REFUSED 409", "RAFT_ACTION_REFUSED 409", "RAFT_KEY_REUSED 409", "RAFT_ACCESS 403", "RAFT_CONFIG 500", "RAFT_COMMAND_TOO_LARGE 413", "RAFT_STOPPED 503", "RAFT_ACCESS 401"]);
  },
  async "problems name a member that is down and a job that fails, until their causes end"() {
    const cluster = await testing.openTestStores(SUM);
    const leader = await cluster.leader();
    const down = leader.node.id === "c" ? "b" : "c";
    await cluster.stop(down);
    await cluster.advance(5000);
    const { problems } = leader.metrics.value;
    const { severity, subject, sinceTime, message, nextStep } = problemOf(leader, "memberUnreachable");
    assert.deepEqual([severity, subject, sinceTime > 0, message.length > 0, nextStep.length > 0], ["warning", down, true, true, true]);
    await leader.dispatch(1);
    assert.equal(leader.metrics.value.problems, problems, "the array stays the same while the problems do");
    await cluster.restart(down);
    await cluster.advance(5000);
    assert.equal(problemOf(leader, "memberUnreachable"), undefined);

    const [reports, errors] = [collect(leader.events.pipe(raft.ofType("ProblemsReported"))), []];
    const job = raft.onSchedule(leader, "* * * * * *", () => { throw new Error("on purpose"); }, { name: "report", clock: cluster.clock, onError: (error) => errors.push(error) });
    await cluster.advance(30_000);
    assert.deepEqual([problemOf(leader, "jobFailing").subject, errors.length >= 3, codesOf(reports).includes("jobFailing")], ["report", true, true]);
    await job.stop();
    await cluster.advance(2000);
    assert.equal(problemOf(leader, "jobFailing"), undefined);
  },
  async "a dropped timer is a warning, and a problem in status --check, /readyz and the gauge"(root) {
    const { node, port, endpoint } = await soleNode();
    const store = await raft.openReplicated({ node, context: true, initial: 0, reducer: (sum, by, { at }) => (by === 0 && at("doomed", 0, -1), add(sum, by)) });
    const warnings = [];
    process.on("warning", (warning) => warnings.push(warning));
    await admin(store, port);
    await store.dispatch(0);
    await until("the problem", () => problemOf(store, "timerDropped"));
    const [[row], checked, ready, metrics] = [await answerOf(root, endpoint, "status"), await rxraft(root, endpoint, "status", "--check"), await request(port, "GET", "/readyz"), await request(port, "GET", "/metrics")];
    assert.deepEqual([codesOf(row.problems).includes("timerDropped"), checked.code, ready.status, ready.json.problems.includes("timerDropped"), codesOf(warnings).includes("RXRAFT_TIMER_DROPPED")], [true, 1, 200, true, true]);
    assert.match(metrics.text, /^rxraft_problems\{.*code="timerDropped".*\} 1$/m);
  },
  async "a sole member keeps its state through an edit of the reducer, unless compare.strict is false"() {
    const states = [];
    for (const options of [{}, { compare: { strict: false } }]) {
      const node = { ...(await soleNode()).node, ...options };
      const before = await raft.openReplicated({ node, ...SUM });
      await before.dispatch(5);
      await before.stop();
      const after = await raft.openReplicated({ node, ...DOUBLED });
      await after.dispatch(1);
      states.push(await after.read());
      await after.stop();
    }
    assert.deepEqual(states, [7, 12]);
  },
  async "the first member with an edited reducer fails, and the old code repairs it"() {
    const cluster = await testing.openTestStores(SUM);
    const leader = await cluster.leader();
    const edited = leader.node.id === "c" ? "b" : "c";
    await leader.dispatch(5);
    await cluster.advance(5000);
    await assert.rejects(cluster.restart(edited, { reducer: DOUBLED.reducer }).then(() => cluster.member(edited).read()), raft.DivergedError);
    await leader.dispatch(1);
    await cluster.restart(edited, { reducer: add });
    assert.equal(await cluster.member(edited).read(), 6);
  },
  async "a piped value has one key in every attempt and pipe, which another cluster lacks"() {
    const { node } = await soleNode();
    const [store, other] = [await raft.openReplicated({ node, ...SUM }), await raft.openReplicated({ node: (await soleNode()).node, ...SUM })];
    const errors = [];
    function pipe(source, name, failures) {
      const seen = [];
      raft.pipeTransitions(source, name, ([{ key, action }], { attempt }) => {
        if (action === undefined) return;
        seen.push({ key, attempt });
        if (seen.length <= failures) throw new Error("the receiver is down");
      }, { onError: (error) => errors.push(error) });
      return seen;
    }
    const [retried, second, foreign] = [pipe(store, "mail", 1), pipe(store, "audit", 0), pipe(other, "mail", 0)];
    await Promise.all([store.dispatch(5), other.dispatch(5)]);
    await until("the deliveries", () => retried.length >= 2 && second.length > 0 && foreign.length > 0);
    const [{ key }] = second;
    assert.match(key, /^[A-Za-z0-9-]+$/);
    assert.deepEqual([retried.slice(0, 2), errors[0].message], [[{ key, attempt: 1 }, { key, attempt: 2 }], "the receiver is down"]);
    assert.notEqual(foreign[0].key, key);
  },
  async "a pipe that delivers nothing for a minute is stuck, until its receiver is back"() {
    const [cluster, errors] = [await testing.openTestStores({ ...SUM, ids: ["a"] }), []];
    const member = cluster.member("a");
    let isDown = true;
    raft.pipeTransitions(member, "mail", ([{ action }]) => { if (isDown && action !== undefined) throw new Error("the receiver is down"); }, { onError: (error) => errors.push(error) });
    await member.dispatch(5);
    await cluster.advance(120_000);
    assert.deepEqual([problemOf(member, "pipeStuck").subject, errors.length > 0], ["mail", true]);
    isDown = false;
    await cluster.advance(120_000);
    assert.deepEqual([problemOf(member, "pipeStuck"), member.metrics.value.application.pipes[0].backlog], [undefined, 0]);
  },
  async "rxraft status shows where a pipe fails, and skip-transition skips that value once"(root) {
    const { node, port, endpoint } = await soleNode();
    const [store, delivered, errors] = [await raft.openReplicated({ node, ...SUM }), [], []];
    await admin(store, port);
    raft.pipeTransitions(store, "mail", ([{ action }]) => {
      if (action === 13) throw new Error("no such address");
      if (action !== undefined) delivered.push(action);
    }, { onError: (error) => errors.push(error) });
    const id = `${(await store.dispatch(13)).index}:1`;
    await store.dispatch(1);
    const { error } = await until("the status of the pipe", async () => (await answerOf(root, endpoint, "status"))[0].pipes.find((pipe) => pipe.nextId === id && pipe.error));
    assert.match(error, /no such address/);
    const skipped = await answerOf(root, endpoint, "skip-transition", "mail", id);
    await until("the next value", () => delivered.length > 0);
    const again = await request(port, "POST", "/skip-transition", { name: "mail", id });
    assert.deepEqual([skipped.name, skipped.id, delivered, errors.length > 0, again.status, again.json.error.code], ["mail", id, [1], true, 409, "already_passed"]);
  },
  async "a client's calls take the visitor's token, and a test's grant is a function of it"() {
    const cluster = await testing.openTestStores(NOTES);
    const client = await cluster.connect({ state: false, grant: (token = "service") => ({ user: token, allow: token !== "eve", queries: ["mine"], view: (notes) => notes.filter(([owner]) => owner === token).length }) });
    const first = await client.dispatch("milk", { token: "ann", key: "k" });
    await client.dispatch("tea", { token: "bob", key: "k" });
    assert.deepEqual([await client.dispatch("milk", { token: "ann", key: "k" }), await client.query("mine", undefined, { token: "bob" }), await client.query("mine"), await client.read({ token: "ann" })], [first, ["tea"], [], 1]);
    await assert.rejects(client.dispatch("x", { token: "eve" }), raft.AccessError);
    for (const token of ["", undefined]) await assert.rejects(client.dispatch("x", { token }), raft.ConfigError);
  },
  async "follow takes the options of query, on a member and in a client"() {
    const cluster = await testing.openTestStores(NOTES);
    const [member, client] = [cluster.member("b"), await cluster.connect({ state: false, grant: { user: "ann", queries: ["mine"] } })];
    const options = { consistency: "stale", timeoutMs: PATIENCE_MS };
    const followed = [member.follow("mine", undefined, { ...options, user: "ann" }), client.follow("mine", undefined, options)].map(collect);
    await member.dispatch("milk", { user: "ann" });
    await member.dispatch("tea", { user: "bob" });
    await cluster.advance(1000);
    assert.deepEqual(followed.map((each) => each.at(-1)), [["milk"], ["milk"]]);
  },
  async "sqlite: a transaction and a subscriber run in their own async context, and a followed query in none"() {
    const visitor = new AsyncLocalStorage();
    const transactions = { sign: ({ sql }) => sql`INSERT INTO authors (name) VALUES (${visitor.getStore()}) RETURNING name`[0].name };
    const cluster = await testing.openTestDatabases({ migrations: BOOKS, transactions, queries: { who: ({ sql }) => [sql`SELECT 1 FROM authors`.length, visitor.getStore() ?? "nobody"] } });
    const [db, users, heard] = [cluster.member("a"), ["ann", "bob", "cy", "di"], []];
    visitor.run("eve", () => db.follow("who").subscribe((answer) => heard.push([...answer, visitor.getStore()])));
    assert.deepEqual(await Promise.all(users.map((user) => visitor.run(user, () => db.run("sign")))), users);
    await cluster.advance(1000);
    assert.deepEqual([heard.at(-1), await visitor.run("fay", () => db.query("who"))], [[4, "nobody", "eve"], [4, "fay"]]);
    await cluster.close();
  },
  async "sqlite: with pureQueries, a write runs only the followed queries of its rows"() {
    const ran = [];
    const cluster = await testing.openTestDatabases({
      ids: ["a"], pureQueries: true, migrations: ["CREATE TABLE orders (user TEXT, item TEXT); CREATE INDEX by_user ON orders (user)"],
      transactions: { place: ({ sql, user }, item) => void sql`INSERT INTO orders VALUES (${user}, ${item})` },
      queries: { mine: ({ sql, user }) => (ran.push(user), sql`SELECT item FROM orders WHERE user = ${user}`.map(({ item }) => item)) },
    });
    const db = cluster.member("a");
    const followed = ["ann", "bob", "cy"].map((user) => collect(db.follow("mine", undefined, { user })));
    await cluster.advance(1000);
    ran.length = 0;
    await db.dispatch(["place", "tea"], { user: "bob" });
    await cluster.advance(30_000);
    assert.deepEqual([[...new Set(ran)], followed.map((each) => each.at(-1))], [["bob"], [[], ["tea"], []]]);
    await cluster.close();
  },
  async "sqlite: plain SQL defers foreign keys, and takes $1, several statements and IF NOT EXISTS"() {
    const cluster = await testing.openTestDatabases({ migrations: BOOKS });
    const [d1, other] = [..."ab"].map((id) => sqlite.d1Of(cluster.member(id)));
    const [defer, book] = [d1.prepare("PRAGMA defer_foreign_keys = ON"), d1.prepare("INSERT INTO books (author, title) VALUES ($2, $1)")];
    await d1.exec("PRAGMA foreign_keys = ON; CREATE TABLE IF NOT EXISTS authors (id INTEGER PRIMARY KEY, name TEXT UNIQUE)");
    await d1.batch([defer, book.bind("Emma", 1), d1.prepare("INSERT INTO authors VALUES (1, 'Austen')")]);
    for (const batch of [[defer, book.bind("orphan", 9)], [book.bind("early", 2), d1.prepare("INSERT INTO authors VALUES (2, 'late')")]])
      await assert.rejects(d1.batch(batch), (error) => error instanceof sqlite.TransactionRefusedError && error.cause.code === "SQLITE_CONSTRAINT_FOREIGNKEY" && error.suggestedStatus === 409);
    assert.equal(await d1.prepare("INSERT INTO authors (name) VALUES ('Eliot'); SELECT name FROM authors WHERE id = ?").bind(2).first("name"), "Eliot");
    assert.deepEqual(await other.prepare("SELECT title, name FROM books JOIN authors ON author = id").raw(), [["Emma", "Austen"]]);
    await d1.prepare("INSERT INTO authors (name) VALUES (?)").bind("cut 🙂".slice(0, -1)).run();
    assert.equal(await other.prepare("SELECT hex(name) AS bytes FROM authors WHERE id = 3").first("bytes"), "63757420EFBFBD");
    await cluster.close();
  },
  async "sqlite: rxraft sql loads an export with the children first, and the disk has a margin"(root) {
    const [{ node, port, endpoint }, file] = [await soleNode(), join(scratch(), "export.sql")];
    const db = await sqlite.openDatabase({ node, migrations: BOOKS });
    await admin(db, port, { sql: "write" });
    writeFileSync(file, "PRAGMA defer_foreign_keys=TRUE;\nINSERT INTO books VALUES('Emma',1);\nINSERT INTO authors VALUES(1,'Austen');\n");
    const { outcome, changes } = await answerOf(root, endpoint, "sql", "--write", "--file", file);
    assert.deepEqual([outcome, changes, await sqlite.d1Of(db).prepare("SELECT title, name FROM books JOIN authors ON author = id").raw()], ["written", 2, [["Emma", "Austen"]]]);
    await until("the margin", async () => Number.isFinite(db.metrics.value.storage.marginBytes) && /^rxraft_disk_margin_bytes\b/m.test((await request(port, "GET", "/metrics")).text));
  },
};
