import { once } from "node:events";
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Registry } from "@prometheus-io/client";
import { firstValueFrom } from "rxjs";
import {
  bufferEvents,
  leaderChanges,
  membershipChanges,
  MemoryDisk,
  MemoryNetwork,
  MemoryStorage,
  ofType,
  onSchedule,
  openReplicated,
  openSession,
  proposeTo,
  RaftError,
  recent,
  roleChanges,
  waitFor,
  whileLeader,
} from "../../lib/index.js";
import { opsHandler } from "../../lib/ops/http/index.js";
import { checkBackup, saveBackup } from "../../lib/ops/recovery/index.js";
import { FileStorage } from "../../lib/node/storage/file.js";
import { recordMetrics, traceProposals } from "../../lib/ops/telemetry/opentelemetry.js";
import { registerMetrics } from "../../lib/ops/telemetry/prometheus.js";
import { openTestStores } from "../../lib/testing/index.js";
import { TcpTransport } from "../../lib/node/transport/tcp.js";

let directory: string;
beforeEach(() => (directory = mkdtempSync(join(tmpdir(), "rxraft-"))));
afterEach(() => rmSync(directory, { recursive: true }));

/** Opens a counter with options that the compiler does not check. */
function open(node: object, store: object = {}) {
  return openReplicated({
    node: { id: "a", peers: { a: "127.0.0.1:0" }, dataDir: join(directory, "a"), ...node },
    reducer: (sum: number, by: number) => sum + by,
    initial: 0,
    ...store,
  });
}

async function expectError(call: () => unknown, code: string, message: string | RegExp): Promise<void> {
  const outcome = Promise.resolve().then(call);
  await expect(outcome).rejects.toThrow(message);
  await expect(outcome).rejects.toBeInstanceOf(RaftError);
  await expect(outcome).rejects.toMatchObject({ code });
}

describe("wrong options of openReplicated", () => {
  it.each<[string, object, object, RegExp]>([
    ["an id that is not in peers", { id: "A" }, {}, /id is "A".*key of peers \(a\).*did you mean "a"/],
    ["an unset id", { id: undefined }, {}, /id is undefined.*environment variable/],
    ["a missing dataDir", {}, { node: { id: "a", peers: { a: "h:1" } } }, /dataDir is undefined.*log on disk/],
    ["missing peers", { peers: undefined }, {}, /peers is undefined.*`listen`/],
    ["peers as an array", { peers: ["h:1"] }, {}, /peers is an array.*maps node ids/],
    ["an address without a port", { peers: { a: "h:1", b: "h" } }, {}, /peers.b is "h".*host:port/],
    ["a URL as an address", { peers: { a: "http://h:1" } }, {}, /peers.a .*leave out the scheme/],
    ["the same address twice", { peers: { a: "h:1", b: "H:1" } }, {}, /peers.b .*a has the same address/],
    ["a number as text", { requestTimeoutMs: "500" }, {}, /requestTimeoutMs is "500".*Number\(\)/],
    ["a priority as text", { peers: { a: { address: "h:1", priority: "1" } } }, {}, /a.priority.*Number\(\)/],
    ["a boolean as text", { isolate: "false" }, {}, /isolate is "false"/],
    ["a missing reducer", {}, { reducer: undefined }, /reducer is undefined.*function/],
    ["a missing initial state", {}, { initial: undefined }, /initial is undefined/],
    ["a logger as reporter", { reporter: { info: () => undefined } }, {}, /reporter is an object.*Subject.*report\(\)/],
    ["both dataDir and storage", { storage: new MemoryStorage() }, {}, /storage .*drop this option or `dataDir`/],
    ["a misspelt option", {}, { initialState: 0 }, /initialState .*did you mean initial\?/],
    ["a misspelt option of the node", { dataDri: "x" }, {}, /node.dataDri .*did you mean dataDir\?/],
    ["a misspelt policy", { snapshotPolicy: { entires: 1 } }, {}, /snapshotPolicy.entires .*use entries/],
    ["a misspelt session limit", {}, { sessions: { maxSession: 1 } }, /sessions.maxSession .*use .*maxSessions/],
    ["a misspelt TLS option", { tls: { certificate: "" } }, {}, /tls.certificate .*use ca, cert/],
    ["paths as TLS options", { tls: { ca: "ca.pem" } }, {}, /tls .*not the paths/],
    ["a misspelt setting of a peer", { peers: { a: { address: "h:1", prio: 1 } } }, {}, /a.prio .*use .*priority/],
    ["dataDir beside node", {}, { dataDir: "x" }, /dataDir .*move it into `node`/],
    ["version inside node", { version: 1 }, {}, /node.version .*move it out/],
  ])("names %s as the only problem, and creates no file", async (_mistake, node, store, message) => {
    await expectError(() => open(node, store), "RAFT_CONFIG", new RegExp(`^invalid options:\n.*${message.source}.*$`));
    expect(readdirSync(directory)).toEqual([]);
  });
});

describe.each([true, false])("first mistakes with isolate: %s", (isolate) => {
  it("a port in use is a TransportError, and the failed open releases its directory", async () => {
    const holder = createServer().listen(0, "127.0.0.1").unref();
    await once(holder, "listening");
    const listen = `127.0.0.1:${(holder.address() as AddressInfo).port}`;
    await expectError(() => open({ isolate, listen }), "RAFT_TRANSPORT", /in use.*another port/);
    holder.close();
    const foreign = { isolate, listen: "192.0.2.1:7101", secret: "0123456789abcdef".repeat(4) };
    await expectError(() => open(foreign), "RAFT_TRANSPORT", "no such address");
  });

  it("a timeout has the error of the connections to the missing founders", async () => {
    const store = await open({ isolate, peers: { a: "127.0.0.1:0", b: "127.0.0.1:1", c: "127.0.0.1:2" } });
    let message: string;
    // The first calls may end before both connections have failed.
    do message = await store.dispatch(1, { timeoutMs: 50 }).then(() => "", String);
    while (message.startsWith("TimeoutError") && !message.includes("are unreachable"));
    await store.stop();
    expect(message).toMatch(/within 50 ms: no leader.*bootstrapped.*b and c are unreachable \(ECONNREFUSED\)/);
  });

  it("says that dataDir is a file", async () => {
    writeFileSync(join(directory, "a"), "");
    await expectError(() => open({ isolate }), "RAFT_STORAGE", /is a file.*choose another/);
  });

  it("an action that is proposed to the node of a store is refused, and the store goes on", async () => {
    const store = await open({ isolate });
    await store.dispatch(1);
    for (const action of [{ type: "closeSession", user: "ann" }, { type: "add" }, 1])
      await expectError(() => store.node.propose(action as never), "RAFT_ENCODING", "store.dispatch()");
    await store.dispatch(1);
    await store.stop();
    expect(store.state.value).toBe(2);
  });

  it("wrong calls get RaftErrors that name the mistake", async () => {
    const store = await open({ isolate });
    const { node } = store;
    const misspelt = { timeout: 1 } as never;
    for (const call of [
      () => store.dispatch(1, misspelt),
      () => store.read(misspelt),
      () => node.propose({ type: "openSession", wallTime: 0 }, misspelt),
      () => node.changeMembership({}, misspelt),
      () => node.transferLeadership(null, misspelt),
      () => openSession(node, misspelt),
      () => waitFor(node, () => true, misspelt),
      () => proposeTo(node, misspelt),
    ])
      await expectError(call, "RAFT_CONFIG", /timeout is not an option; remove it, or use .*timeoutMs/);
    await expectError(() => store.dispatch(1, { timeoutMs: "5" as never }), "RAFT_CONFIG", "Number()");
    await expectError(() => store.read({ signal: new AbortController() as never }), "RAFT_CONFIG", "controller.signal");
    await expectError(() => store.read({ consistency: "strong" as never }), "RAFT_CONFIG", "linearizable");
    await expectError(
      () => node.changeMembership({ remvoe: ["a"] } as never),
      "RAFT_MEMBERSHIP_CHANGE",
      "use add, promote, demote, remove",
    );
    await expectError(() => store.dispatch(new Map() as never), "RAFT_ENCODING", /Map.*use plain objects/);
    await store.stop();
    await expectError(() => store.dispatch(1), "RAFT_STOPPED", "open a new one");
    await expectError(() => store.read(), "RAFT_STOPPED", "open a new one");
  });
});

describe("wrong arguments", () => {
  const openCluster = () => openTestStores({ ids: ["a"], reducer: (sum, by: number) => sum + by, initial: 0 });
  let cluster: Awaited<ReturnType<typeof openCluster>>;
  beforeAll(async () => (cluster = await openCluster()));
  afterAll(() => cluster.close());

  it.each<[string, (node: never) => unknown]>([
    ["registerMetrics", (node) => registerMetrics(node, { registry: new Registry() })],
    ["recordMetrics", recordMetrics],
    ["traceProposals", (node) => traceProposals(node).unsubscribe()],
    ["waitFor", (node) => waitFor(node, () => true)],
    ["leaderChanges", leaderChanges],
    ["roleChanges", roleChanges],
    ["membershipChanges", membershipChanges],
    ["recent", (node) => recent(node, 1)],
    ["openSession", async (node) => (await openSession(node)).close()],
    ["proposeTo", proposeTo],
    ["saveBackup", (node) => saveBackup(node, join(directory, "backup"))],
    ["opsHandler", (node) => opsHandler(node).close()],
    ["whileLeader", (node) => whileLeader(node, () => []).stop()],
    ["onSchedule", (node) => onSchedule(node, "0 3 * * *", () => undefined).stop()],
  ])("%s takes a store, but refuses a promise in place of the node", async (_name, call) => {
    await call(cluster.member("a") as never);
    await expectError(() => call(cluster.leader() as never), "RAFT_CONFIG", "await the call");
  });

  it("a value of the wrong kind gets a ConfigError that names it", async () => {
    const store = cluster.member("a");
    const { node } = store;
    const wrong = {} as never;
    for (const [call, message] of [
      [() => registerMetrics(node, { registry: wrong }), "registry is an object"],
      [() => recordMetrics(node, { meterProvider: wrong }), "meterProvider is an object"],
      [() => traceProposals(node, { tracerProvider: wrong }), "tracerProvider is an object"],
      [() => waitFor(node, wrong), "predicate is an object"],
      [() => waitFor(node, () => true, { signal: wrong }), "controller.signal"],
      [() => firstValueFrom(store.actions({ signal: wrong })), "controller.signal"],
      [() => firstValueFrom(store.actions(1 as never)), "options is 1"],
      [() => store.dispatch(1, null as never), "options is null"],
      [() => whileLeader(node, () => [], { clock: wrong }), "clock is an object"],
      [() => new MemoryStorage(wrong), "a MemoryDisk"],
      [() => ofType("NewLeadr" as never), "did you mean NewLeader?"],
      [() => ofType(["NewLeader"] as never), "an argument of its own"],
    ] as const)
      await expectError(call, "RAFT_CONFIG", message);
  });

  it("a wrong path of a backup is a StorageError", async () => {
    const file = join(directory, "missing", "backup");
    await expectError(() => saveBackup(cluster.member("a").node, file), "RAFT_STORAGE", /can't write.*ENOENT/);
    await expectError(() => checkBackup(file), "RAFT_STORAGE", /can't read.*ENOENT/);
  });
});

it.each<[string, (options: never) => unknown]>([
  ["FileStorage", (options) => new FileStorage(options)],
  ["TcpTransport", (options) => new TcpTransport(options)],
  ["MemoryDisk", (options) => new MemoryDisk(options)],
  ["MemoryNetwork", (options) => new MemoryNetwork(options)],
  ["bufferEvents", (options) => bufferEvents(() => [], options)],
])("%s refuses an unknown option", async (_name, create) => {
  await expectError(() => create({ colour: 1 } as never), "RAFT_CONFIG", "colour is not an option");
});
