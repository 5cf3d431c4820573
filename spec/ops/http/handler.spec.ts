import { once } from "node:events";
import { createServer, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { Counter, Registry } from "@prometheus-io/client";
import { NO_CONFIGURATION } from "../../../lib/core/configuration.js";
import { configurationOf } from "../../../lib/core/configuration.js";
import type { StreamItem } from "../../../lib/index.js";
import {
  bearerTokens,
  type OpsHandler,
  opsHandler,
  type OpsNode,
  type OpsOptions,
} from "../../../lib/ops/http/index.js";
import { Readiness } from "../../../lib/ops/http/status-routes.js";
import { defined } from "../../support/defined.js";
import { FakeKvNode } from "../../support/fake-kv-node.js";
import { eventually } from "../../support/eventually.js";
import { ask, begin } from "../../support/http-request.js";
import { MemoryCluster, outcomeOf } from "../../support/memory-cluster.js";
import { written } from "../../support/stream-items.js";

const TOKENS = { read: "read-0123456789abcdef", write: "write-0123456789abcdef", admin: "admin-0123456789abcdef" };
const PUBLIC = ["/healthz", "/readyz", "/metrics"];
const READS = ["/", "/members", "/metrics.json", "/discovery.json", "/events"];
const CHANGES = ["/members", "/transfer", "/step-down", "/campaign", "/elections", "/snapshot", "/backup"];
const everybody: OpsOptions = { authorize: () => "admin" };

let node: FakeKvNode;
let ops: OpsHandler;
let server: Server;
let url: string;

beforeEach(async () => {
  node = new FakeKvNode();
  await node.start();
  server = createServer((request, response) => ops(request, response));
  await once(server.listen(0, "127.0.0.1"), "listening");
  url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
});
afterEach(() => server.close().closeAllConnections());

it("/readyz tells a node without a cluster to start all peers", async () => {
  const { membership } = node.metrics.value;
  const effective = { ...membership.effective, voters: [], learners: [], nodes: {} };
  node.set({ leaderId: null, membership: { ...membership, effective } });
  ops = opsHandler(node);
  expect(await ask(`${url}/readyz`)).toMatch(/^503 .*start all peers/);
});

it("/members reports no progress for an unknown peer named constructor", async () => {
  const effective = configurationOf({ constructor: "h:1" });
  node.set({ membership: { ...node.metrics.value.membership, effective } });
  ops = opsHandler(node, everybody);
  expect(await ask(`${url}/members`)).toMatch(/"id":"constructor"[^}]*"progress":null/);
});

describe("access", () => {
  it("a member's host name is refused once the member is removed", async () => {
    const { membership } = node.metrics.value;
    const headers = { Host: "old.example" };
    ops = opsHandler(node, everybody);
    node.set({ membership: { ...membership, effective: configurationOf({ b: "old.example:1" }) } });
    expect(await ask(`${url}/members`, { headers })).toMatch(/^200 /);
    node.set({ membership });
    expect(await ask(`${url}/members`, { headers })).toMatch(/^403 /);
  });

  it("without authorize, only health and metrics answer, and no events are kept", async () => {
    const subscribe = jest.spyOn(node.events, "subscribe");
    ops = opsHandler(node);
    for (const path of READS) expect(await ask(url + path)).toMatch(/^403 .*`authorize`/);
    for (const path of CHANGES) expect(await ask(url + path, { method: "POST" })).toMatch(/^403 /);
    expect(subscribe).not.toHaveBeenCalled();
    for (const path of PUBLIC) expect(await ask(url + path)).toMatch(/^200 /);
  });

  it("every role may read, and only admin may change the node", async () => {
    ops = opsHandler(node, { authorize: bearerTokens(TOKENS) });
    for (const path of READS) {
      expect((await begin(url + path)).headers["www-authenticate"]).toMatch(/^Bearer/);
      expect(await ask(url + path, { token: `${TOKENS.admin}x` })).toMatch(/^401 .*check the token/);
      for (const token of Object.values(TOKENS)) expect((await begin(url + path, { token })).statusCode).toBe(200);
    }
    for (const path of CHANGES)
      for (const token of [TOKENS.read, TOKENS.write])
        expect(await ask(url + path, { method: "POST", token })).toMatch(/^403 .*role admin/);
    await ask(`${url}/step-down`, { method: "POST", token: TOKENS.admin });
    expect(node.orders).toEqual(["stepDown"]);
  });

  it.each([
    [() => Promise.reject(new Error("secret")), "secret"],
    [() => true as never, "returned a boolean"],
  ])("an authorize that fails lets nobody in, and is reported (%#)", async (authorize, message) => {
    const errors: unknown[] = [];
    ops = opsHandler(node, { authorize, onError: (error) => errors.push(error) });
    expect(await ask(`${url}/members`)).toMatch(/^500 (?!.*secret)/);
    expect(String(errors)).toContain(message);
  });

  it("an event stream ends when its client loses its role", async () => {
    let isAllowed = true;
    ops = opsHandler(node, { authorize: () => isAllowed && "read", limits: { heartbeatMs: 5 } });
    const stream = await begin(`${url}/events`);
    isAllowed = false;
    expect(await text(stream)).toContain("retry");
  });

  it("an onError that throws for an event stream does not end the application", async () => {
    const warn = jest.spyOn(process, "emitWarning").mockImplementation(() => undefined);
    const authorize = jest.fn().mockResolvedValueOnce("read").mockRejectedValue(new Error("no database"));
    const onError = (): never => {
      throw new Error("no logger");
    };
    ops = opsHandler(node, { authorize, onError, limits: { heartbeatMs: 5 } });
    await ask(`${url}/events`);
    expect(warn).toHaveBeenCalledWith(new Error("no logger", { cause: new Error("no logger") }));
    warn.mockRestore();
  });

  it("without onError, no part of the warning that Node.js prints has a client's control characters", async () => {
    const warn = jest.spyOn(process, "emitWarning").mockImplementation(() => undefined);
    const [raw, escaped] = ["100%s\u001b[2J\nforged", String.raw`100%s\u001b[2J\nforged`];
    const error = Object.assign(new Error(raw), { name: raw, code: raw, detail: raw });
    for (const thrown of [error, raw]) {
      ops = opsHandler(node, { authorize: jest.fn().mockRejectedValue(thrown) });
      expect(await ask(`${url}/members`)).toMatch(/^500 /);
    }
    const stack: unknown = expect.stringMatching(/100%s\\u001b\[2J\n {2}forged\n {4}at /);
    const fields = { name: escaped, message: escaped, code: escaped, detail: escaped, stack, cause: error };
    expect(warn.mock.calls).toEqual([[expect.objectContaining(fields)], [escaped]]);
    warn.mockRestore();
  });

  it("a request has no effect if the application has answered it while authorize ran", async () => {
    ops = opsHandler(node, everybody);
    server.once("request", (_, response) => response.writeHead(503).end());
    expect(await ask(`${url}/step-down`, { method: "POST" })).toMatch(/^503 /);
    expect(node.orders).toEqual([]);
  });

  it("a foreign host name gets only health and metrics", async () => {
    ops = opsHandler(node, { ...everybody, allowedHosts: ["Raft.example", "*.svc"] });
    const { membership } = node.metrics.value;
    const nodes = { a: { address: "node_a:7101", metadata: { http: "https://a.example/raft" } } };
    node.set({ membership: { ...membership, effective: { ...membership.effective, nodes } } });
    for (const host of ["localhost:1", "[::1]:1", "10.1.2.3", "raft.EXAMPLE.:80", "x.y.svc", "node_a:1", "a.example"])
      expect(await ask(`${url}/members`, { headers: { host } })).toMatch(/^200 /);
    for (const host of ["evil.example:8101", "127.0.0.1.evil.example", "localhost.evil", "xraft.example", "evilsvc"]) {
      const headers = { host, origin: `http://${host}`, authorization: "Bearer anything" };
      expect(await ask(`${url}/members`, { headers })).toMatch(/^403 .*allowedHosts/);
      expect(await ask(`${url}/step-down`, { method: "POST", headers })).toMatch(/^403 /);
      for (const path of PUBLIC) expect(await ask(url + path, { headers })).toMatch(/^200 /);
    }
  });

  it.each([
    [{ origin: "null" }, 403],
    [{ origin: "http://localhost:2" }, 403],
    [{ "sec-fetch-site": "same-site" }, 403],
    [{ origin: "https://localhost:1" }, 202],
    [{ origin: "https://proxy.example", "sec-fetch-site": "same-origin" }, 202],
  ])("a change by a page with the headers %j gets status %d", async (headers, status) => {
    ops = opsHandler(node, everybody);
    const response = await begin(`${url}/step-down`, { method: "POST", headers: { host: "localhost:1", ...headers } });
    expect(response.statusCode).toBe(status);
  });
});

it("a backup that fails halfway is cut off and reported", async () => {
  const errors: unknown[] = [];
  ops = opsHandler(node, { ...everybody, onError: (error) => errors.push(error) });
  async function* chunks(): AsyncGenerator<Uint8Array> {
    yield Buffer.alloc(1);
    await Promise.reject(new Error("EIO"));
  }
  node.exportSnapshot = () => Promise.resolve({ meta: { configuration: NO_CONFIGURATION }, chunks: chunks() } as never);
  await expect(ask(`${url}/backup`, { method: "POST" })).rejects.toMatchObject({ code: "ECONNRESET" });
  await eventually(() => errors.length > 0);
  expect(errors).toEqual([new Error("EIO")]);
});

describe("the dashboard", () => {
  const accept = "text/html,*/*";
  function setAddresses(...addresses: string[]): void {
    const { membership } = node.metrics.value;
    const nodes = Object.fromEntries(addresses.map((http, i) => [`n${i}`, { address: "", metadata: { http } }]));
    node.set({ membership: { ...membership, effective: { ...membership.effective, nodes } } });
  }

  it("is served without a token, but neither under a foreign host name nor without authorize", async () => {
    ops = opsHandler(node, { authorize: () => null, basePath: "/x/raft" });
    for (const path of ["/x/raft", "/x/raft/?a"])
      expect(await ask(url + path, { headers: { accept } })).toMatch(/^200 <!doctype/);
    expect(await ask(`${url}/x/raft`, { headers: { accept, host: "evil.example" } })).toMatch(/^403 /);
    ops = opsHandler(node);
    expect(await ask(url, { headers: { accept } })).toMatch(/^403 The dashboard.*authorize: bearerTokens/s);
  });

  it("has a policy with the current members' origins, whatever their metadata contains", async () => {
    ops = opsHandler(node, everybody);
    const policy = async (): Promise<unknown> =>
      (await begin(url, { headers: { accept } })).headers["content-security-policy"];
    expect(await policy()).toMatch(/^default-src 'none';.*frame-ancestors 'none'$/);
    setAddresses(
      "a:1",
      "https://u:p@B.example/x; y",
      "*",
      "*.com",
      "x;script-src",
      'x"y',
      "x y",
      "ftp://x",
      "[::1]:1",
      "/x",
      "",
    );
    expect(await policy()).toContain("; connect-src 'self' http://a:1 https://b.example; ");
  });

  it.each([
    ["https://b.example", "10.0.0.1", true],
    ["http://localhost:2", "127.0.0.1:1", true],
    ["http://127.0.0.1:2", "localhost:1", true],
    ["http://127.0.0.1:2", "10.0.0.1", false],
    ["http://127.0.0.1:2", "localhost:9", false], // a port-forward
    ["http://0.0.0.0:4", "10.0.0.1", false],
    ["http://c.localhost", "10.0.0.1", false],
    ["http://localhost:3", "127.0.0.1:1", false],
    ["http://b.example", "10.0.0.1", false],
    ["https://b.example.evil", "10.0.0.1", false],
    ["null", "10.0.0.1", false],
  ])("a page of %s may use the node at %s: %s", async (origin, host, isAllowed) => {
    ops = opsHandler(node, { authorize: bearerTokens(TOKENS) });
    setAddresses("127.0.0.1:1", "127.0.0.1:2", "0.0.0.0:4", "c.localhost", "https://b.example/raft", "file:///x");
    const headers = { origin, host, "sec-fetch-site": "cross-site" };
    const calls = [{ method: "OPTIONS" }, { method: "POST" }, { method: "POST", token: TOKENS.admin }];
    const responses = await Promise.all(calls.map((call) => begin(`${url}/step-down`, { ...call, headers })));
    expect(responses.map(({ statusCode }) => statusCode)).toEqual(isAllowed ? [204, 401, 202] : [405, 403, 403]);
    for (const each of responses)
      expect(each.headers["access-control-allow-origin"]).toBe(isAllowed ? origin : undefined);
  });

  it("refuses a page on the visitor's machine if a proxy has put its target into the Host header", async () => {
    ops = opsHandler(node, everybody);
    setAddresses(url, "127.0.0.1:2");
    const post = (headers: object): Promise<string> =>
      ask(`${url}/step-down`, { method: "POST", headers: { origin: "http://127.0.0.1:2", ...headers } });
    expect(await post({ "x-forwarded-for": "10.0.0.9" })).toMatch(/^403 /);
    expect(await post({})).toMatch(/^202 /);
  });
});

describe("options", () => {
  it("registry replaces the node's metrics", async () => {
    const registry = new Registry();
    new Counter({ name: "orders_total", help: "Orders", registers: [registry] }).inc();
    ops = opsHandler(node, { registry });
    expect(await ask(`${url}/metrics`)).toBe(`200 ${await registry.metrics()}`);
  });

  it("mistakes are named, but tokens are not shown", async () => {
    expect(() => opsHandler(node, { authorise: 1 } as OpsOptions)).toThrow(
      "authorise is not an option; remove it, or use authorize",
    );
    expect(() => opsHandler(node, { basePath: "raft", allowedHosts: ["a:1"] })).toThrow(/allowedHosts[^]*basePath/);
    expect(() => opsHandler(Promise.resolve(node) as unknown as OpsNode)).toThrow("await the call");
    expect(() => bearerTokens({ admin: "secret" })).toThrow(/^(?![^]*secret)[^]*at least 16/);
    expect(() => bearerTokens("secret" as never)).toThrow(/^(?![^]*secret)[^]*an object with read/);
    expect(() => opsHandler(node, "secret" as never)).toThrow(/^(?![^]*secret)[^]*an object with authorize/);
    expect(() => opsHandler(node, { authorize: "secret" as never })).toThrow(/^(?![^]*secret)[^]*bearerTokens/);
    expect(() => bearerTokens({ admin: TOKENS.read, read: TOKENS.read })).toThrow("no other role");
    expect(bearerTokens({ admin: undefined })({ headers: { authorization: "Bearer undefined" } })).toBeNull();
    ops = opsHandler(node);
    expect(await ask(`${url}/raft/healthz`)).toMatch(/^404 .*mounted at \/raft.*basePath/);
  });
});

describe("events", () => {
  const emit = (count: number, bytes: number): void => {
    const reason = "x".repeat(bytes);
    for (let i = 0; i < count; i += 1) node.emit("MessageRejected", { from: null, reason });
  };

  it("are kept only up to a size in bytes", async () => {
    ops = opsHandler(node, { ...everybody, limits: { maxBufferedEventBytes: 10_000 } });
    emit(20, 1);
    emit(3, 4000);
    await node.stop();
    const stream = await ask(`${url}/events?since=start`);
    expect(stream).toContain('"EventsMissed","from":1,"to":21');
    expect(stream.match(/event: MessageRejected/g)).toHaveLength(2);
  });

  it.each([
    ["start", "", "=0 1 !2-3 =3 4 !5-6 =6 7"],
    ["start", "run-0:5", "=0 1 !2-3 =3 4 !5-6 =6 7"],
    ["now", "run-1:3", "4 !5-6 =6 7"],
    ["now", "", "=7"],
  ])("with metrics=true, since=%s and the last id %j are %s", async (since, id, expected) => {
    ops = opsHandler(node, { ...everybody, limits: { maxBufferedEvents: 1 } });
    for (let seq = 1; seq <= 7; seq += 1)
      if (seq === 4)
        emit(1, 100_000); // fills the socket
      else node.emit("QuorumAcknowledged", { round: seq, since: seq });
    ops.close();
    const stream = await ask(`${url}/events?metrics=true&since=${since}`, { headers: { "last-event-id": id } });
    expect(written([...stream.matchAll(/(?<=^data: ).*/gm)].map(([data]) => JSON.parse(data) as StreamItem))).toBe(
      expected,
    );
  });

  it("of the past are sent in slices, so that a new client does not block the node", async () => {
    ops = opsHandler(node, everybody);
    emit(2000, 500);
    const bytesOfFirstTurn = new Promise((resolve) =>
      server.prependOnceListener("request", ({ socket }) => setImmediate(() => resolve(socket.bytesWritten))),
    );
    await begin(`${url}/events?since=start`);
    expect(await bytesOfFirstTurn).toBeLessThan(400_000);
  });

  it("close() ends a stream whose client does not read, and makes the node not ready", async () => {
    ops = opsHandler(node, everybody);
    const closed = new Promise((resolve) => server.once("connection", (socket) => socket.once("close", resolve)));
    const stream = await begin(`${url}/events`);
    emit(150, 100_000);
    ops.close();
    await closed;
    stream.destroy();
    expect(await ask(`${url}/readyz`)).toMatch(/^503 .*shutting down/);
  });
});

describe("with real nodes", () => {
  let cluster: MemoryCluster;
  beforeEach(async () => (cluster = await MemoryCluster.started()));
  afterEach(() => cluster.stop());

  /** Lets the cluster's time pass once the request has reached the node. */
  async function answerOf(request: Promise<string>, call: jest.SpyInstance): Promise<string> {
    call.mockClear();
    await eventually(() => call.mock.results.length > 0);
    const outcome = outcomeOf(call.mock.results[0]?.value as Promise<unknown>);
    await cluster.until(() => outcome.state !== "pending");
    return request;
  }

  it("a node is ready only while it has applied the log up to the leader's commit index", async () => {
    ops = opsHandler(cluster.node("a"));
    expect(await ask(`${url}/readyz`)).toMatch(/^503 .*no leader/);
    const leader = await cluster.leader();
    const follower = defined(cluster.others(leader)[0]);
    const read = jest.spyOn(follower.node, "read");
    ops = opsHandler(follower.node);
    expect(await answerOf(ask(`${url}/readyz`), read)).toMatch(/^200 /);

    cluster.network.intercept((_, to, { type }) => (to === follower.id && type === "append" ? "drop" : "deliver"));
    const write = outcomeOf(leader.node.propose("x"));
    await cluster.until(() => write.state === "resolved");
    expect(await answerOf(ask(`${url}/readyz`), read)).toMatch(/^503 .*leader's commit index/);
    const { applied, committed, leaderId } = follower.node.metrics.value;
    expect([applied, leaderId]).toEqual([committed, leader.id]); // the follower's own state shows no lag

    cluster.network.intercept(null);
    await cluster.until(() => follower.node.metrics.value.applied.index === write.value?.index);
    expect(await answerOf(ask(`${url}/readyz`), read)).toMatch(/^200 /);
  });

  it("an unfit node is not ready, and says why", async () => {
    const { node, full } = defined(cluster.others(await cluster.leader())[0]);
    ops = opsHandler(node);
    full.next("ENOSPC");
    await cluster.settle();
    expect(await ask(`${url}/readyz`)).toMatch(/^503 .*the node is unfit, because its disk is full/);
    expect(await ask(`${url}/metrics`)).toMatch(/^rxraft_unfit\b.* 1$/m);
  });

  it("a node that has lost its data is ready only once the cluster can count on its vote", async () => {
    const leader = await cluster.leader();
    const { id } = defined(cluster.others(leader)[0]);
    cluster.network.setFaults({ delayMs: [20, 20] });
    cluster.empty(id);
    const { node } = await cluster.start(id);
    const readiness = new Readiness(node, 800);
    const reasons = new Set<string | null>();
    let votersWhenReady: unknown;
    const check = async (): Promise<void> => {
      const reason = await readiness.obstacle();
      reasons.add(reason);
      const { role, membership } = node.metrics.value;
      if (reason === null) votersWhenReady ??= { role, ...membership.committed };
    };
    await cluster.until(() => outcomeOf(check()).state === "pending" && reasons.has(null));
    expect(reasons).toContain("the node is not a voter yet; the leader will promote it");
    expect(votersWhenReady).toMatchObject({ role: "follower", voters: cluster.ids, votersOutgoing: [] });
  });

  it("a learner that is meant to stay one is ready", async () => {
    const leader = await cluster.leader();
    const { id, node } = defined(cluster.others(leader)[0]);
    await leader.node.changeMembership({ demote: [id] });
    const read = jest.spyOn(node, "read");
    ops = opsHandler(node);
    expect(await answerOf(ask(`${url}/readyz`), read)).toMatch(/^200 .*learner/);
  });

  it("a follower forwards a transfer if it does not know the leader's HTTP address", async () => {
    const leader = await cluster.leader();
    const { id, node: follower } = defined(cluster.others(leader)[0]);
    ops = opsHandler(follower, everybody);
    const request = ask(`${url}/transfer`, { method: "POST", body: JSON.stringify({ to: id }) });
    expect(await answerOf(request, jest.spyOn(follower, "transferLeadership"))).toContain(
      `200 {"from":"${leader.id}","to":"${id}"`,
    );
  });
});
