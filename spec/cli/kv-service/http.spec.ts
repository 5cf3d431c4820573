import {
  NotLeaderError,
  OutdatedError,
  OverloadedError,
  ProposalIndeterminateError,
  ProposalRejectedError,
  StoppedError,
  StorageFullError,
  TimeoutError,
} from "../../../lib/base/errors.js";
import { HttpService } from "../../../lib/cli/kv-service/http.js";
import { FakeKvNode } from "../../support/fake-kv-node.js";
import { expectAfter, useFakeTimers } from "../../support/fake-timers.js";
import { eventually } from "../../support/eventually.js";
import { HttpFixture, refusal } from "../../support/http-fixture.js";

describe("the HTTP service", () => {
  let http: HttpFixture;
  beforeEach(async () => (http = await HttpFixture.open()));
  afterEach(() => {
    jest.useRealTimers();
    return http.close();
  });

  describe("/kv/<key>", () => {
    it("Expect: 100-continue is answered with status 100", async () => {
      const client = http.raw("PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nExpect: 100-continue\r\n\r\n");
      await client.saw("HTTP/1.1 100 Continue");
      client.socket.write("v");
      await client.saw("HTTP/1.1 201 Created");
    });

    it("puts, gets, replaces and deletes bytes, with the revision as ETag", async () => {
      const created = await http.send("PUT", "/kv/greeting", { body: "hello" });
      expect([
        created.status,
        created.headers.etag,
        created.headers["x-raft-index"],
        created.headers["x-raft-term"],
      ]).toEqual([201, '"1"', "1", "1"]);
      expect(JSON.parse(created.body.toString())).toEqual({ key: "greeting", revision: 1 });

      const value = Buffer.from([0, 255, 10, 13]);
      expect((await http.send("PUT", "/kv/greeting", { body: value })).status).toBe(200);
      const got = await http.send("GET", "/kv/greeting");
      expect([got.status, got.headers.etag, got.headers["content-type"], got.headers["x-raft-index"]]).toEqual([
        200,
        '"2"',
        "application/octet-stream",
        "2",
      ]);
      expect(got.body).toEqual(value);

      expect((await http.send("DELETE", "/kv/greeting")).status).toBe(204);
      expect(refusal(await http.send("GET", "/kv/greeting"))).toMatchObject({ status: 404, code: "not_found" });
      const missing = await http.send("DELETE", "/kv/greeting");
      expect(refusal(missing)).toMatchObject({ status: 404, code: "not_found" });
      expect([missing.headers["x-raft-index"], missing.headers["x-raft-term"]]).toEqual(["4", "1"]); // the command is in the log, although there was nothing to delete
    });

    it("refuses a partial PUT, and keeps the value", async () => {
      await http.send("PUT", "/kv/a", { body: "0123456789" });
      const reply = await http.send("PUT", "/kv/a", { body: "56789", headers: { "Content-Range": "bytes 5-9/10" } });
      expect(refusal(reply)).toMatchObject({ status: 400, code: "partial_put" });
      expect((await http.send("GET", "/kv/a")).body.toString()).toBe("0123456789");
    });

    it.each([
      [{ "If-Match": '"1"' }, 200],
      [{ "If-Match": "*" }, 200],
      [{ "If-Match": '"9"' }, 412],
      [{ "If-Match": 'W/"1"' }, 412],
      [{ "If-Match": '"9"', "If-None-Match": '"1"' }, 412],
      [{ "If-None-Match": ', "9", , "1",' }, 304],
      [{ "If-None-Match": '"1,2"' }, 200],
    ])("a GET of revision 1 with %j gets %d", async (headers, status) => {
      await http.send("PUT", "/kv/a", { body: "v" });
      expect((await http.send("GET", "/kv/a", { headers })).status).toBe(status);
    });

    it("a chunked body takes only the memory that has arrived, up to the limit for all bodies", async () => {
      await http.close();
      http = await HttpFixture.open({ maxBufferedBytes: 12 });
      const start = "PUT /kv/a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n";
      const [first, second] = [http.raw(start), http.raw(start)];
      await eventually(() => http.service.load.bodyBytes === 10);
      first.socket.write("3\r\nabc\r\n");
      await first.saw("HTTP/1.1 503");
      second.socket.write("3\r\nabc\r\n0\r\n\r\n");
      await second.saw("HTTP/1.1 201");
      expect((await http.send("GET", "/kv/a")).body.toString()).toBe("helloabc");
      expect(http.service.load.bodyBytes).toBe(0);
    });

    it("stores all chunks of a body that has arrived before it is read", async () => {
      // Node.js reads at most 64 KiB at a time.
      expect((await http.send("PUT", "/kv/a", { body: "v".repeat(100_000) })).status).toBe(201);
      expect((await http.send("GET", "/kv/a")).body.length).toBe(100_000);
    });

    it("a pipelined DELETE does not overtake a PUT", async () => {
      const put = "PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nv";
      const client = http.raw(`${put}DELETE /kv/a HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n`);
      expect(await client.closed()).toMatch(/201 Created[^]*204 No Content/);
    });

    it("a pipelined PUT does not overtake a GET", async () => {
      http.node.hangs = true;
      http.raw("GET /kv/a HTTP/1.1\r\nHost: x\r\n\r\nPUT /kv/a HTTP/1.1\r\nHost: x\r\n\r\n");
      await eventually(() => http.service.load.requests === 2);
      await http.send("GET", "/healthz");
      expect(http.node.pending).toBe(1);
    });

    it("a write that succeeds is not refused because of invalid bytes after it", async () => {
      const client = http.raw("PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nxyz");
      expect(await client.closed()).toMatch(/^HTTP\/1.1 201/);
    });

    it("a foreign page may not load a value as a script", async () => {
      await http.send("PUT", "/kv/a", { body: "secret = 1" });
      expect((await http.send("GET", "/kv/a")).headers["cross-origin-resource-policy"]).toBe("same-origin");
    });

    it("accepts an empty value, and a value of the maximum size", async () => {
      await http.send("PUT", "/kv/empty", { body: "" });
      expect((await http.send("GET", "/kv/empty")).body.length).toBe(0);
      await http.send("PUT", "/kv/large", { body: Buffer.alloc(1024 * 1024, 7) });
      expect((await http.send("GET", "/kv/large")).body.equals(Buffer.alloc(1024 * 1024, 7))).toBe(true);
    });

    it.each(["a/b/c", "with space", "ünï/cødé", "per%cent", "question?mark", "hash#", "a+b", "__proto__", "😀"])(
      "accepts the key %j, percent-encoded",
      async (key) => {
        const path = `/kv/${encodeURIComponent(key)}`;
        expect((await http.send("PUT", path, { body: key })).status).toBe(201);
        expect(http.node.proposals.at(-1)?.key).toBe(key);
        expect((await http.send("GET", path)).body.toString()).toBe(key);
      },
    );

    it("accepts slashes in a key without encoding", async () => {
      await http.send("PUT", "/kv/users/7/name", { body: "Ada" });
      expect((await http.send("GET", "/kv/users%2F7%2Fname")).body.toString()).toBe("Ada");
    });

    it("HEAD answers like GET, without the value", async () => {
      await http.send("PUT", "/kv/a", { body: "one" });
      const head = await http.send("HEAD", "/kv/a");
      expect([head.status, head.headers.etag, head.body.length]).toEqual([200, '"1"', 0]);
    });

    it("accepts a chunked body without a length", async () => {
      const client = http.raw(
        "PUT /kv/chunked HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n",
      );
      expect(await client.closed()).toContain("201 Created");
      expect((await http.send("GET", "/kv/chunked")).body.toString()).toBe("abcde");
    });

    it.each([
      ["", "linearizable"],
      ["?consistency=linearizable", "linearizable"],
      ["?consistency=lease", "lease"],
      ["?consistency=stale", "stale"],
    ])("GET%s reads with consistency %s", async (query, consistency) => {
      await http.send("GET", `/kv/a${query}`);
      expect(http.node.reads.at(-1)).toMatchObject({ consistency, timeoutMs: 10_000 });
    });

    it("GET with If-None-Match sends no bytes if the revision is the same", async () => {
      await http.send("PUT", "/kv/a", { body: "one" });
      expect((await http.send("GET", "/kv/a", { headers: { "If-None-Match": '"1"' } })).status).toBe(304);
      expect((await http.send("GET", "/kv/a", { headers: { "If-None-Match": '"2"' } })).body.toString()).toBe("one");
    });

    it.each<[string, string, Record<string, string>, number]>([
      ["If-None-Match: * creates", "/kv/new", { "If-None-Match": "*" }, 201],
      ["If-None-Match: * replaces nothing", "/kv/a", { "If-None-Match": "*" }, 412],
      ["If-Match of the revision replaces", "/kv/a", { "If-Match": '"1"' }, 200],
      ["If-Match accepts a list", "/kv/a", { "If-Match": '"7", "1"' }, 200],
      ["If-Match of another revision replaces nothing", "/kv/a", { "If-Match": '"7"' }, 412],
      ["If-Match: * replaces", "/kv/a", { "If-Match": "*" }, 200],
      ["If-Match: * creates nothing", "/kv/new", { "If-Match": "*" }, 412],
      ["a weak tag never matches", "/kv/a", { "If-Match": 'W/"1"' }, 412],
      ["a foreign tag never matches", "/kv/a", { "If-Match": '"abc"' }, 412],
      ["an unquoted tag is refused", "/kv/a", { "If-Match": "1" }, 400],
      ["both headers together are refused", "/kv/a", { "If-Match": '"1"', "If-None-Match": "*" }, 400],
      ["If-None-Match of a revision is refused for a write", "/kv/a", { "If-None-Match": '"1"' }, 400],
    ])("compare-and-set: %s", async (_, path, headers, status) => {
      await http.send("PUT", "/kv/a", { body: "one" });
      const reply = await http.send("PUT", path, { body: "two", headers });
      expect(reply.status).toBe(status);
      const changed = (await http.send("GET", path)).body.toString() === "two";
      expect(changed).toBe(status < 300);
    });

    it("the answer to a failed precondition has the current revision", async () => {
      await http.send("PUT", "/kv/a", { body: "one" });
      const reply = await http.send("DELETE", "/kv/a", { headers: { "If-Match": '"9"' } });
      expect(refusal(reply)).toMatchObject({
        status: 412,
        code: "precondition_failed",
        message: "the key is at revision 1; nothing was changed",
      });
      expect(reply.headers.etag).toBe('"1"');
    });
  });

  it("/kv lists by prefix, page by page, with values on demand", async () => {
    for (const key of ["b", "a/1", "a/2", "a/3"]) await http.send("PUT", `/kv/${key}`, { body: key });
    expect(await http.json("/kv?prefix=a/&limit=2")).toEqual({
      entries: [
        { key: "a/1", revision: 2, bytes: 3 },
        { key: "a/2", revision: 3, bytes: 3 },
      ],
      next: "a/2",
    });
    expect(await http.json("/kv?prefix=a%2F&after=a%2F2&values=base64")).toEqual({
      entries: [{ key: "a/3", revision: 4, bytes: 3, value: "YS8z" }],
      next: null,
    });
  });

  it.each<[string, Error, number, string, boolean]>([
    ["ProposalIndeterminateError", new ProposalIndeterminateError("leadershipLost"), 504, "indeterminate", false],
    ["ProposalRejectedError", new ProposalRejectedError("superseded"), 503, "rejected", true],
    ["StorageFullError", new StorageFullError("the disk of a is full"), 507, "storage_full", false],
    ["OverloadedError", new OverloadedError("uncommitted bytes", 1), 503, "overloaded", true],
    ["NotLeaderError", new NotLeaderError(null, null), 503, "no_leader", true],
    ["TimeoutError", new TimeoutError("propose", 5), 504, "timeout", true],
    ["OutdatedError", new OutdatedError(2, 3, 7, "entry 7"), 503, "outdated", false],
    ["StoppedError", new StoppedError("stopping"), 503, "not_running", true],
    ["any other error", new Error("secret detail"), 500, "internal", false],
  ])("%s has its own status and code", async (_, failure, status, code, isRetryable) => {
    http.node.failure = failure;
    const reply = await http.send("PUT", "/kv/a", { body: "x" });
    expect(refusal(reply)).toMatchObject({ status, code });
    expect(reply.headers["retry-after"] !== undefined).toBe(isRetryable);
    expect(reply.body.toString()).not.toContain("secret");
    expect(http.errors).toEqual(status === 500 ? [failure] : []);
  });

  it("/metrics.json is the node’s metrics", async () => {
    expect(await http.json("/metrics.json")).toEqual(JSON.parse(JSON.stringify(http.node.metrics.value)));
  });

  it("/state.json has the counts and the checksum of this node’s store", async () => {
    await http.send("PUT", "/kv/a", { body: "one" });
    expect(await http.json("/state.json")).toEqual({
      type: "stats",
      index: 1,
      keys: 1,
      bytes: 4,
      sha256: expect.stringMatching(/^[0-9a-f]{64}$/),
    });
    expect(http.node.reads.at(-1)).toMatchObject({ consistency: "stale" });
  });

  it("/healthz has status 503 once the node has failed, and keeps the reason private", async () => {
    expect((await http.send("GET", "/healthz")).status).toBe(200);
    http.node.set({ runningState: "failed", fatalError: "fsync: EIO" });
    const reply = await http.send("GET", "/healthz");
    expect([reply.status, JSON.parse(reply.body.toString())]).toEqual([
      503,
      { status: "failing", runningState: "failed", fatalError: "see fatalError in /metrics.json" },
    ]);
  });

  it("/ lists the resources; an unknown resource gets status 404", async () => {
    expect(await http.json("/")).toMatchObject({ node: "a", resources: { "/kv": expect.any(String) } });
    expect(refusal(await http.send("GET", "/nothing"))).toMatchObject({ status: 404, code: "no_such_resource" });
  });

  it("drain answers the requests in progress and accepts no new connections", async () => {
    const called = new Promise<void>((resolve) => (http.node.onCall = resolve));
    let release: () => void = () => undefined;
    const gate = new Promise<void>((resolve) => (release = resolve));
    const read = http.node.read.bind(http.node);
    http.node.read = async (query, options) => {
      const answer = read(query, options);
      await gate;
      return answer;
    };
    const reply = http.send("GET", "/kv/a");
    await called;
    const drained = http.service.drain(60_000);
    await expect(http.send("GET", "/healthz")).rejects.toThrow("ECONNREFUSED");
    release();
    expect((await reply).headers.connection).toBe("close");
    await drained;
  });

  it("close ends requests that are still in progress after its time limit", async () => {
    http.node.hangs = true;
    const reply = http.send("GET", "/kv/a");
    await eventually(() => http.node.pending === 1);
    useFakeTimers();
    const onClosed = jest.fn();
    const ended = Promise.all([
      expect(reply).rejects.toMatchObject({ code: "ECONNRESET" }),
      http.service.close(30).then(onClosed),
    ]);
    await expectAfter(30, () => onClosed.mock.calls.length > 0);
    await ended;
    await eventually(() => http.node.pending === 0);
  });

  it("a call ends when its client disconnects", async () => {
    http.node.hangs = true;
    const client = http.raw("PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nx");
    await eventually(() => http.node.pending === 1);
    client.socket.destroy();
    await eventually(() => http.node.pending === 0 && http.service.load.bodyBytes === 0);
  });
});

describe("HttpService limits", () => {
  it("are checked together, and one error names each limit that is out of range", () => {
    expect(
      () => new HttpService(new FakeKvNode(), { limits: { maxBodyBytes: 2 ** 21, heartbeatMs: 0, maxInFlight: 1.5 } }),
    ).toThrow(/maxBodyBytes is 2097152.*\n.*maxInFlight is 1.5.*\n.*heartbeatMs is 0/);
  });
});
