import { ENCODINGS } from "../../support/encodings.js";
import { eventually } from "../../support/eventually.js";
import { HttpFixture, refusal } from "../../support/http-fixture.js";

/** Scenario 78: a request that is invalid or exceeds a limit is refused with a reason, and leaks no resource. */
describe("bad HTTP requests", () => {
  let http: HttpFixture;
  const open = async (...limits: Parameters<typeof HttpFixture.open>): Promise<void> => {
    http = await HttpFixture.open(...limits);
  };

  afterEach(async () => {
    expect(http.node.proposals).toEqual([]);
    expect(http.errors).toEqual([]);
    await http.close();
    await eventually(() => http.service.load.connections === 0);
    expect(http.service.load).toEqual({ connections: 0, requests: 0, bodyBytes: 0, eventStreams: 0 });
    expect(http.node.pending).toBe(0);
  });

  it("S78 a body with a declared length above the limit is refused before the client sends it", async () => {
    await open();
    const client = http.raw("PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 4294967296\r\n\r\n");
    await client.saw('"too_large"');
    expect(client.received).toMatch(/^HTTP\/1.1 413 /);
  });

  it("S78 a streamed body is refused as soon as it exceeds the limit, and its bytes are released", async () => {
    await open({ maxBodyBytes: 1000 });
    const client = http.raw("PUT /kv/a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n");
    for (let i = 0; i < 3; i += 1) client.socket.write(`190\r\n${"x".repeat(400)}\r\n`);
    await client.saw('"too_large"');
    expect(client.received).toMatch(/^HTTP\/1.1 413 /);
    await eventually(() => http.service.load.bodyBytes === 0);
  });

  it.each([
    ["http://x/healthz", 200],
    ["http://x", 200],
    ["http://x?a=/healthz", 200],
    ["http://x/nothing", 404],
  ])(
    "S78 a request for the absolute URL %s is answered like a request for the path of the URL",
    async (target, status) => {
      await open();
      await http.raw(`GET ${target} HTTP/1.1\r\nHost: x\r\n\r\n`).saw(`HTTP/1.1 ${status} `);
    },
  );

  it("S78 a client that sends its whole body before it reads the response still gets the refusal", async () => {
    await open({ maxBodyBytes: 1000 });
    const client = http.raw("PUT /kv/a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n");
    client.socket.pause();
    const chunk = `10000\r\n${"x".repeat(65_536)}\r\n`;
    await new Promise<void>((resolve, reject) =>
      client.socket.write(`${chunk.repeat(128)}0\r\n\r\n`, (error) => (error ? reject(error) : resolve())),
    );
    client.socket.resume();
    await client.saw('"too_large"');
  });

  it("S78 after a body was refused, its connection accepts the next request once the body has ended", async () => {
    await open({ maxBodyBytes: 1000 });
    const client = http.raw(
      `PUT /kv/a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n7d0\r\n${"x".repeat(2000)}\r\n`,
    );
    await client.saw('"too_large"');
    client.socket.write(`3e8\r\n${"x".repeat(1000)}\r\n0\r\n\r\nGET /healthz HTTP/1.1\r\nHost: x\r\n\r\n`);
    await client.saw('"status":"ok"');
  });

  it("S78 a client that goes on sending after the refusal is disconnected", async () => {
    await open({ maxBodyBytes: 1000 });
    const client = http.raw(`PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: ${2 ** 40}\r\n\r\n`);
    const flood = (): void => {
      while (!client.isClosed && client.socket.write("x".repeat(65_536)));
    };
    client.socket.on("drain", flood);
    flood();
    expect(await client.closed()).toContain('"too_large"');
  });

  it.each([
    ["POST", "/kv/a", "GET, HEAD, PUT, DELETE"],
    ["PATCH", "/kv/a/b", "GET, HEAD, PUT, DELETE"],
    ["OPTIONS", "/kv/a", "GET, HEAD, PUT, DELETE"],
    ["DELETE", "/kv", "GET, HEAD"],
    ["PUT", "/", "GET, HEAD"],
    ["POST", "/metrics.json", "GET, HEAD"],
    ["PUT", "/healthz", "GET, HEAD"],
    ["DELETE", "/readyz", "GET, HEAD"],
    ["PUT", "/state.json", "GET, HEAD"],
    ["POST", "/events", "GET"],
    ["PUT", "/members", "GET, HEAD, POST"],
    ["DELETE", "/members", "GET, HEAD, POST"],
    ["GET", "/transfer", "POST"],
    ["PUT", "/step-down", "POST"],
    ["GET", "/campaign", "POST"],
    ["DELETE", "/elections", "POST"],
    ["GET", "/snapshot", "POST"],
    ["OPTIONS", "/members", "GET, HEAD, POST"],
  ])("S78 %s %s is answered with 405 and the allowed methods", async (method, path, allow) => {
    await open();
    const reply = await http.send(method, path, { body: "{}" });
    expect(refusal(reply)).toMatchObject({ status: 405, code: "method_not_allowed" });
    expect(reply.headers.allow).toBe(allow);
  });

  it.each([
    ["an empty key", "GET", "/kv/", 404, "no_such_resource"],
    ["a key of 1025 bytes", "PUT", `/kv/${"k".repeat(1025)}`, 400, "bad_key"],
    ["a key with a control character", "PUT", "/kv/a%00b", 400, "bad_key"],
    ["a key that is not UTF-8", "PUT", "/kv/%ff", 400, "bad_key"],
    ["a broken percent sign", "PUT", "/kv/100%", 400, "bad_key"],
    ["an unknown consistency", "GET", "/kv/a?consistency=strong", 400, "bad_parameter"],
    ["a misspelt parameter", "GET", "/kv/a?consistancy=stale", 400, "bad_parameter"],
    ["a parameter given twice", "GET", "/kv/a?consistency=stale&consistency=lease", 400, "bad_parameter"],
    ["a parameter on a write", "PUT", "/kv/a?ttl=5", 400, "bad_parameter"],
    ["a limit of 0", "GET", "/kv?limit=0", 400, "bad_parameter"],
    ["a limit over the bound", "GET", "/kv?limit=1001", 400, "bad_parameter"],
    ["a limit that is not a number", "GET", "/kv?limit=1e2", 400, "bad_parameter"],
    ["a prefix that is not UTF-8", "GET", "/kv?prefix=%c3%28", 400, "bad_parameter"],
    ["a prefix with a control character", "GET", "/kv?prefix=%0a", 400, "refused"],
    ["an `after` that is not a valid key", "GET", "/kv?after=", 400, "refused"],
    ["an unknown kind of event", "GET", "/events?type=NewLeader,Gossip", 400, "bad_parameter"],
    ["a staleness bound on a read that is never stale", "GET", "/kv/a?maxStalenessMs=5", 400, "bad_parameter"],
    ["a staleness bound of 0 ms", "GET", "/kv/a?consistency=stale&maxStalenessMs=0", 400, "bad_parameter"],
    ["a staleness bound above one day", "GET", "/kv?consistency=stale&maxStalenessMs=86400001", 400, "bad_parameter"],
    ["a parameter of the member list", "GET", "/members?role=voter", 400, "bad_parameter"],
    ["a parameter of /step-down", "POST", "/step-down?force=1", 400, "bad_parameter"],
    ["a path that is too long", "GET", `/kv/a?x=${"y".repeat(9000)}`, 414, "uri_too_long"],
  ])("S78 %s is refused", async (_, method, path, status, code) => {
    await open();
    expect(refusal(await http.send(method, path))).toMatchObject({ status, code, message: expect.stringMatching(/./) });
  });

  it("S78 a body with a JSON content type and invalid JSON is refused", async () => {
    await open();
    for (const type of ["application/json", "application/json; charset=utf-8", "application/problem+json"]) {
      const reply = await http.send("PUT", "/kv/a", { body: '{"a":', headers: { "Content-Type": type } });
      expect(refusal(reply)).toMatchObject({ status: 400, code: "invalid_json" });
    }
  });

  it.each(ENCODINGS)("an administrative body is read in %s", async (_, encode) => {
    await open();
    expect(await http.send("POST", "/elections", { body: encode('{"paused":true}\n') })).toMatchObject({ status: 200 });
  });

  it("an administrative body in UTF-16 without a byte order mark is refused, with the encodings that work", async () => {
    await open();
    const reply = await http.send("POST", "/elections", { body: Buffer.from('{"paused":true}', "utf16le") });
    const message = expect.stringContaining("UTF-16 with a byte order mark");
    expect(refusal(reply)).toMatchObject({ status: 400, code: "invalid_json", message });
  });

  it.each<[string, string, string, string[]]>([
    [
      "/members",
      "",
      "bad_request",
      [
        "no change is given; use add, promote, demote, remove or setAddress, or give all voters (with learners and nodes)",
      ],
    ],
    [
      "/members",
      '{"expected":3}',
      "bad_request",
      [
        "no change is given; use add, promote, demote, remove or setAddress, or give all voters (with learners and nodes)",
      ],
    ],
    ["/members", '{"add":', "invalid_json", []],
    ["/members", '["a"]', "bad_request", []],
    ["/members", '{"remove":["b"],"force":"no"}', "bad_request", ['force is "no"; allowed: true or false']],
    ["/members", "null", "bad_request", []],
    ["/members", "\xff", "invalid_json", []],
    ["/members", '{"add":{"d":"nowhere"}}', "bad_request", ['add.d is "nowhere"; allowed: host:port']],
    ["/members", '{"add":{"d":{}}}', "bad_request", ["add.d.address is undefined; allowed: host:port"]],
    [
      "/members",
      '{"add":{"-":{"address":"h:0","metadata":{"zone":1},"autoPromote":1,"priority":"high","vote":true}},"promote":"b","remove":[1],"setAddress":[],"expected":-1,"learner":[]}',
      "bad_request",
      [
        "learner is not an option; remove it, or use add, promote, demote, remove, setAddress, expected, force",
        'promote is "b"; allowed: a list of node ids',
        "remove is [1]; allowed: a list of node ids",
        "setAddress is []; allowed: an object with a field for each node",
        "expected is -1; allowed: a whole number of at least 0",
        'a name in add is "-"; allowed: a node id',
        'add.-.address is "h:0"; allowed: host:port',
        "add.-.vote is not an option; remove it, or use address, metadata, autoPromote, priority",
        "add.-.metadata is an object; allowed: an object whose values are strings",
        "add.-.autoPromote is 1; allowed: true or false",
        'add.-.priority is "high"; allowed: a number',
      ],
    ],
    [
      "/members",
      '{"voters":["a"],"add":{"d":"h:1"}}',
      "bad_request",
      ["add is not an option; remove it, or use voters, learners, nodes, expected, force"],
    ],
    [
      "/members",
      '{"__proto__":{"add":{}}}',
      "bad_request",
      ["__proto__ is not an option; remove it, or use add, promote, demote, remove, setAddress, expected, force"],
    ],
    [
      "/transfer",
      '{"to":7,"force":true}',
      "bad_request",
      ["force is not an option; remove it, or use to", "to is 7; allowed: a node id"],
    ],
    ["/step-down", '{"now":true}', "bad_request", ["now is not an option; remove it"]],
    ["/campaign", "[]", "bad_request", []],
    ["/elections", "", "bad_request", ["paused is missing; allowed: true or false"]],
    ["/elections", '{"paused":"yes"}', "bad_request", ['paused is "yes"; allowed: true or false']],
    ["/snapshot", '{"compact":1}', "bad_request", ["compact is 1; allowed: true or false"]],
  ])(
    "S78 POST %s with the body %s is refused, and the response names each problem",
    async (path, body, code, problems) => {
      await open();
      const reply = await http.send("POST", path, { body: Buffer.from(body, "latin1") });
      expect(refusal(reply)).toMatchObject({
        status: 400,
        code,
        ...(problems.length === 0 ? {} : { problems, message: problems.join("; ") }),
      });
      expect([http.node.changes, http.node.transfers, http.node.orders]).toEqual([[], [], []]);
    },
  );

  it.each(["/members", "/transfer", "/step-down", "/campaign", "/elections", "/snapshot"])(
    "S78 a body above the limit for POST %s is refused",
    async (path) => {
      await open({ maxAdminBodyBytes: 1000 });
      expect(refusal(await http.send("POST", path, { body: `{"x":"${"y".repeat(1000)}"}` }))).toMatchObject({
        status: 413,
        code: "too_large",
      });
      const client = http.raw(`POST ${path} HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n`);
      for (let i = 0; i < 3; i += 1) client.socket.write(`190\r\n${"x".repeat(400)}\r\n`);
      await client.saw('"too_large"');
      expect([http.node.changes, http.node.transfers, http.node.orders]).toEqual([[], [], []]);
    },
  );

  it("S78 a POST from a page of another site is refused", async () => {
    await open();
    const reply = await http.send("POST", "/step-down", { headers: { Origin: "http://evil.example" } });
    expect(refusal(reply)).toMatchObject({ status: 403, code: "cross_origin" });
    expect(http.node.orders).toEqual([]);
  });

  it("S78 when a client disconnects, the service stops waiting for the client's membership change", async () => {
    await open();
    http.node.hangs = true;
    const client = http.raw('POST /members HTTP/1.1\r\nHost: x\r\nContent-Length: 16\r\n\r\n{"remove":["b"]}');
    await eventually(() => http.node.pending === 1);
    client.socket.destroy();
    await eventually(() => http.node.pending === 0);
  });

  it("S78 a body with a Content-Encoding is refused", async () => {
    await open();
    const reply = await http.send("PUT", "/kv/a", { body: "x", headers: { "Content-Encoding": "gzip" } });
    expect(refusal(reply)).toMatchObject({ status: 415, code: "unsupported_encoding" });
  });

  it("S78 a Last-Event-ID that the service never sent is refused", async () => {
    await open();
    expect(refusal(await http.send("GET", "/events", { headers: { "Last-Event-ID": "x" } }))).toMatchObject({
      status: 400,
      code: "bad_last_event_id",
    });
  });

  it("S78 a body above the limit with `Expect: 100-continue` is refused before the client sends it", async () => {
    await open();
    const answer = await http
      .raw("PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 2000000\r\nExpect: 100-continue\r\n\r\n")
      .closed();
    expect(answer).toMatch(/^HTTP\/1.1 413 [^]*"too_large"/);
  });

  it("S78 an unknown Expect header is refused", async () => {
    await open();
    await http.raw("PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nExpect: tea\r\n\r\n").saw("HTTP/1.1 417 ");
  });

  it.each([
    ["not HTTP", "garbage\r\n\r\n", 400, "bad_request"],
    [
      "a header of 20,000 bytes",
      `GET / HTTP/1.1\r\nHost: x\r\nX: ${"y".repeat(20_000)}\r\n\r\n`,
      431,
      "headers_too_large",
    ],
    [
      "both a length and chunks",
      "PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
      400,
      "bad_request",
    ],
    ["a negative length", "PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: -5\r\n\r\n", 400, "bad_request"],
    ["a broken chunk", "PUT /kv/a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n", 400, "bad_request"],
    ["no Host header", "GET /kv/a HTTP/1.1\r\n\r\n", 400, ""],
    ["an invalid target", "GET kv/a HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", 400, ""],
    ["an invalid host", "GET /kv/a HTTP/1.1\r\nHost: a b\r\nConnection: close\r\n\r\n", 400, ""],
  ])("S78 a malformed request (%s) is answered with 4xx, and the connection closes", async (_, text, status, code) => {
    await open();
    const answer = await http.raw(text).closed();
    expect(answer).toContain(`HTTP/1.1 ${status} `);
    expect(answer).toContain(code);
  });

  it("S78 requests above the limit of concurrent requests are refused, and accepted again once an earlier request has ended", async () => {
    await open({ maxInFlight: 1 });
    http.node.hangs = true;
    const first = http.raw("GET /kv/a HTTP/1.1\r\nHost: x\r\n\r\n");
    await eventually(() => http.node.pending === 1);
    const reply = await http.send("GET", "/kv/b");
    expect(refusal(reply)).toMatchObject({ status: 503, code: "overloaded" });
    expect(reply.headers["retry-after"]).toBe("1");
    expect((await http.send("GET", "/healthz")).status).toBe(200);
    first.socket.destroy();
    await eventually(() => http.node.pending === 0);
    http.node.hangs = false;
    expect((await http.send("GET", "/kv/b")).status).toBe(404);
  });

  it("S78 a body is refused if all request bodies together would exceed their limit", async () => {
    await open({ maxBufferedBytes: 1000 });
    http.raw("PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 900\r\n\r\n");
    await eventually(() => http.service.load.bodyBytes === 900);
    expect(refusal(await http.send("PUT", "/kv/b", { body: "x".repeat(101) }))).toMatchObject({
      status: 503,
      code: "overloaded",
    });
  });

  it("S78 a request for the checksum of the whole store is refused while too many others are computed", async () => {
    await open({ maxChecksums: 1 });
    http.node.hangs = true;
    const first = http.raw("GET /state.json HTTP/1.1\r\nHost: x\r\n\r\n");
    await eventually(() => http.node.pending === 1);
    expect(refusal(await http.send("GET", "/state.json"))).toMatchObject({ status: 503, code: "overloaded" });
    first.socket.destroy();
    await eventually(() => http.node.pending === 0);
    http.node.hangs = false;
    expect((await http.send("GET", "/state.json")).status).toBe(200);
  });
});
