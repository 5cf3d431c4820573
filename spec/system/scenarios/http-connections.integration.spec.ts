import { once } from "node:events";
import type { Server } from "node:http";
import type { Socket } from "node:net";
import type { CallSignal } from "../../../lib/base/ports.js";
import { expectAfter, useFakeTimers } from "../../support/fake-timers.js";
import { eventually } from "../../support/eventually.js";
import { HttpFixture, type RawClient } from "../../support/http-fixture.js";
import { nextAccepted } from "../../node/transport/tcp/raw-peer.js";

const MIB = 1024 * 1024;
const DAY_MS = 86_400_000;
/** With these limits, only the one that a test lowers can close a connection. */
const PATIENT = { headersTimeoutMs: DAY_MS, bodyTimeoutMs: DAY_MS, keepAliveTimeoutMs: DAY_MS };

/** Scenario 78: HTTP connections are limited in number and time, and leak no resource. */
describe("slow, idle and abandoned HTTP connections", () => {
  let http: HttpFixture;
  const open = async (...limits: Parameters<typeof HttpFixture.open>): Promise<void> => {
    http = await HttpFixture.open(...limits);
  };
  /**
   * Sends `text`, and also returns the other end. Node.js times headers and idle connections on a clock that no test can
   * move, and has defaults that would close them later. So those tests also check the limit that `server` has got.
   */
  const connect = async (text: string): Promise<{ client: RawClient; socket: Socket; server: Server }> => {
    const accepted = nextAccepted();
    const client = http.raw(text);
    const socket = (await accepted) as Socket & { readonly server: Server };
    return { client, socket, server: socket.server };
  };

  afterEach(async () => {
    jest.useRealTimers();
    expect(http.errors).toEqual([]);
    await http.close();
    await eventually(() => http.service.load.connections === 0);
    expect(http.service.load).toEqual({ connections: 0, requests: 0, bodyBytes: 0, eventStreams: 0 });
    expect(http.service.ops.connections.unreadBytes).toBe(0);
  });

  it("S78 a connection without a request is closed", async () => {
    await open({ ...PATIENT, headersTimeoutMs: 30 });
    const { client, server } = await connect("");
    expect(server).toMatchObject({ headersTimeout: 30, connectionsCheckingInterval: 30 });
    expect(await client.closed()).toMatch(/^HTTP\/1.1 408 /);
  });

  it("S78 a connection whose headers arrive too slowly is closed", async () => {
    await open({ ...PATIENT, headersTimeoutMs: 30 });
    const { client, server } = await connect("GET /kv/a HTTP/1.1\r\nHost: x\r\nX-Slow: ");
    expect(server).toMatchObject({ headersTimeout: 30, connectionsCheckingInterval: 30 });
    const drip = setInterval(() => client.socket.write("y"), 1);
    const [error] = (await once(server, "clientError")) as [Error];
    await client.closed();
    clearInterval(drip);
    expect(error).toMatchObject({ code: "ERR_HTTP_REQUEST_TIMEOUT" }); // not the limit on the size of headers
  });

  it("S78 after a request, an idle connection is closed", async () => {
    await open({ ...PATIENT, keepAliveTimeoutMs: 20 });
    const { client, server } = await connect("GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n");
    expect(server.keepAliveTimeout).toBe(20);
    expect(await client.closed()).toMatch(/^HTTP\/1.1 200 /);
  });

  it("S78 a GET request with an endless body is answered, and its connection is closed 500 ms later", async () => {
    useFakeTimers();
    await open(PATIENT);
    const { client, socket } = await connect("GET /kv/a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n");
    const drip = (): void => {
      if (!client.isClosed) client.socket.write("1\r\ny\r\n", () => setImmediate(drip));
    };
    drip();
    await client.saw("404 Not Found");
    await expectAfter(500, () => socket.writableEnded);
    await client.closed();
  });

  it.each([
    ["silent connections", ""],
    ["half-open requests", "GET /healthz HTTP/1.1\r\nHost: x\r\n"],
    ["half-sent bodies", "PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nabc"],
  ])("%s give way to a health check, and requests in progress and event streams stay", async (_, text) => {
    await open({ maxConnections: 5 });
    http.node.hangs = true;
    await http.raw("GET /events HTTP/1.1\r\nHost: x\r\n\r\n").saw("retry");
    http.raw("GET /kv/a HTTP/1.1\r\nHost: x\r\n\r\n");
    await eventually(() => http.node.pending === 1);
    const flood = Array.from({ length: 50 }, () => http.raw(text));
    await eventually(() => flood.filter(({ isClosed }) => isClosed).length === 47);
    expect(http.service.load.connections).toBe(5);
    expect((await http.send("GET", "/healthz")).status).toBe(200);
    expect([http.node.pending, http.service.load.eventStreams]).toEqual([1, 1]);
  });

  it("the connection that has been idle longest gives way", async () => {
    await open({ maxConnections: 2 });
    const first = http.raw("");
    await eventually(() => http.service.load.connections === 1);
    const second = http.raw("");
    await eventually(() => http.service.load.connections === 2);
    first.socket.write("GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n");
    await first.saw("200");
    http.raw("");
    await second.closed();
    expect(first.isClosed).toBe(false);
  });

  it("a health check is answered even if every connection waits for the node", async () => {
    await open({ maxConnections: 1 });
    http.node.hangs = true;
    http.raw("GET /kv/a HTTP/1.1\r\nHost: x\r\n\r\n");
    await eventually(() => http.node.pending === 1);
    expect((await http.send("GET", "/healthz")).status).toBe(200);
  });

  it("a client that pipelines and does not read makes the node hold one response", async () => {
    await open();
    await http.send("PUT", "/kv/a", { body: Buffer.alloc(MIB) });
    http.raw("GET /kv?values=base64 HTTP/1.1\r\nHost: x\r\n\r\n".repeat(100)).socket.pause();
    const unread = (): unknown[] => http.service.ops.connections.responses.filter((each) => each.writableLength > 0);
    await eventually(() => unread().length > 0);
    expect((await http.send("GET", "/healthz")).status).toBe(200);
    expect(unread().length).toBeLessThanOrEqual(1);
    expect(http.node.reads.length).toBeLessThan(50); // the operating system takes the first responses
  });

  it("the unread responses of all connections count against one bound", async () => {
    await open({ maxUnreadBytes: 3.5 * MIB });
    await http.send("PUT", "/kv/a", { body: Buffer.alloc(MIB), headers: { Connection: "close" } });
    for (let i = 0; i < 6; i += 1) http.raw("GET /kv/a HTTP/1.1\r\nHost: x\r\n\r\n".repeat(40)).socket.pause();
    await eventually(() => http.service.load.connections >= 4);
    await eventually(() => http.service.load.connections <= 3);
    expect(http.service.ops.connections.unreadBytes).toBeLessThanOrEqual(3.5 * MIB);
    expect((await http.send("GET", "/kv/a")).body.length).toBe(MIB);
  });

  it("pipelined requests that wait count against the bound, too", async () => {
    await open({ maxUnreadBytes: MIB });
    http.node.hangs = true;
    expect(await http.raw("GET /kv/a HTTP/1.1\r\nHost: x\r\n\r\n".repeat(1000)).closed()).toBe("");
  });

  it.each(["Host: x\r\n", "", "Host: x\r\nExpect: x\r\n"])(
    "after a flood of pipelined requests with the headers %j, the next flood is not parsed",
    async (headers) => {
      await open({ maxUnreadBytes: 9 * MIB });
      http.node.hangs = true;
      const flood = `GET /kv/a HTTP/1.1\r\nHost: x\r\n\r\n${`GET / HTTP/1.1\r\n${headers}\r\n`.repeat(1200)}`;
      const now = jest.spyOn(performance, "now").mockReturnValue(0);
      try {
        await http.raw(flood).closed();
        const schedule = jest.spyOn(http.service.ops.connections, "schedule");
        await http.raw(flood).closed();
        expect(schedule.mock.calls.length).toBe(2);
        now.mockReturnValue(1000);
        await http
          .raw("GET / HTTP/1.1\r\nHost: x\r\n\r\nGET /healthz HTTP/1.1\r\nHost: x\r\n\r\n")
          .saw('"status":"ok"');
      } finally {
        now.mockRestore();
      }
    },
  );

  it("S78 pipelined reads and writes take effect in their order", async () => {
    await open();
    const put = "PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\n";
    const get = "GET /kv/a HTTP/1.1\r\nHost: x\r\n\r\n";
    const client = http.raw(`${put}<1>${get}${put}<2>${get}`);
    await client.saw("<2>");
    expect(client.received.match(/<\d>/g)).toEqual(["<1>", "<2>"]);
  });

  it("S78 when a connection closes, its call ends, and its pipelined requests never start", async () => {
    await open();
    http.node.hangs = true;
    const client = http.raw(
      "GET /kv/a HTTP/1.1\r\nHost: x\r\n\r\n".repeat(3) + "GET /events HTTP/1.1\r\nHost: x\r\n\r\n",
    );
    await eventually(() => http.node.pending === 1 && http.service.load.requests === 4);
    client.socket.destroy();
    await eventually(() => http.node.pending === 0 && http.service.load.requests === 0);
    expect(http.node.reads).toHaveLength(1);
  });

  it("S78 many pipelined requests end with their connection", async () => {
    await open();
    http.node.hangs = true;
    const signals = new Set<CallSignal>();
    const propose = http.node.propose.bind(http.node);
    http.node.propose = (command, options) => {
      if (options?.signal !== undefined) signals.add(options.signal);
      return propose(command, options);
    };
    const client = http.raw("PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nx".repeat(30));
    await eventually(() => http.node.pending === 30);
    client.socket.destroy();
    await eventually(
      () => http.node.pending === 0 && http.service.load.requests === 0 && http.service.load.bodyBytes === 0,
    );
    expect(signals.size).toBe(1); // all requests share the signal of their connection
  });

  it("S78 headers that never end are answered with 408", async () => {
    await open({ ...PATIENT, headersTimeoutMs: 30 });
    const { client, server } = await connect("GET /kv/a HTTP/1.1\r\nHost: x\r\nX-Slow: ");
    expect(server.headersTimeout).toBe(30);
    expect(await client.closed()).toMatch(/^HTTP\/1.1 408 [^]*"slow_client"/);
  });

  it("S78 a body that never ends is answered with 408, and the connection closes", async () => {
    useFakeTimers();
    await open({ ...PATIENT, bodyTimeoutMs: 30 });
    const { client, socket } = await connect("PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\nabc");
    await eventually(() => http.service.load.bodyBytes === 10);
    await expectAfter(30, () => socket.bytesWritten > 0);
    const answer = await client.closed();
    expect(answer).toMatch(/^HTTP\/1.1 408 [^]*"slow_client"/);
    expect(answer.toLowerCase()).toContain("connection: close");
  });

  it("S78 a client that disconnects in the middle of its body leaks no resource", async () => {
    await open();
    const client = http.raw("PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\nabc");
    await eventually(() => http.service.load.bodyBytes === 10);
    client.socket.destroy();
    await eventually(() => http.service.load.bodyBytes === 0 && http.service.load.requests === 0);
  });
});
