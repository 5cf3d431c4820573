import { once } from "node:events";
import { createServer, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { stripVTControlCharacters } from "node:util";
import { type Cell, table } from "../../lib/cli/client-command.js";
import { progressLine } from "../../lib/cli/admin-commands.js";
import { colourStyle } from "../../lib/cli/terminal.js";
import { HttpClient } from "../../lib/cli/http-client.js";
import { HttpService } from "../../lib/cli/kv-service/http.js";
import { ClientFixture } from "../support/client-fixture.js";
import { FakeKvNode } from "../support/fake-kv-node.js";
import { eventually } from "../support/eventually.js";

describe("ClusterClient", () => {
  const fixture = new ClientFixture();
  const servers: Server[] = [];
  const asked: string[] = [];

  /** Starts a server that gives these answers in order, and repeats the last one. `broken` closes the connection. */
  const serve = async (...answers: readonly ([number, unknown] | "broken")[]): Promise<string> => {
    let next = 0;
    const server = createServer((incoming, outgoing) => {
      if (incoming.url === "/healthz") return void outgoing.end();
      if (incoming.url === "/discovery.json") return void outgoing.end(JSON.stringify({ history: 1 }));
      const answer = answers[Math.min(next++, answers.length - 1)] ?? "broken";
      asked.push(`${incoming.method ?? ""} ${incoming.url ?? ""}`);
      if (answer === "broken") return void incoming.socket.destroy();
      outgoing.writeHead(answer[0]);
      outgoing.end(answer[1] === "x" ? "x" : JSON.stringify(answer[1]));
    });
    servers.push(server);
    server.listen(0, "127.0.0.1");
    await once(server, "listening");
    return `127.0.0.1:${(server.address() as AddressInfo).port}`;
  };
  const refused = (code: string, more = {}): unknown => ({ error: { code, message: `it is ${code}`, ...more } });

  beforeEach(() => asked.splice(0));
  afterAll(() => {
    fixture.close();
    for (const server of servers) server.close();
  });

  it("does not repeat a request that may have taken effect", async () => {
    const endpoint = await serve("broken", [200, {}]);
    await expect(fixture.client([endpoint]).leader("POST", "/transfer", {})).rejects.toMatchObject({
      exitCode: 4,
      message: expect.stringContaining("may or may not have taken effect: check before you repeat it"),
    });
    expect(asked).toEqual(["POST /transfer"]);
  });

  describe.each<[string, [number, unknown] | "broken"]>([
    ["a broken connection", "broken"],
    ["an unknown outcome", [504, refused("indeterminate")]],
    ["an internal error", [500, refused("internal")]],
    ["a proxy's 502", [502, "x"]],
    ["a proxy's 503", [503, "x"]],
    ["a gateway's 503 with a code of its own", [503, refused("ServiceUnavailable")]],
  ])("after %s", (_, answer) => {
    it.each([
      ["put", ["k", "v"]],
      ["del", ["k"]],
      ["member add", ["d", "h:1"]],
      ["member remove", ["d"]],
      ["transfer", []],
      ["step-down", []],
    ])("`%s` is sent once, and exits with code 4", async (name, args) => {
      const { code } = await fixture.run(name, args, [await serve(answer), await serve([200, {}])]);
      expect({ code, requests: asked.length }).toEqual({ code: 4, requests: 1 });
    });
  });

  it("repeats reads, and requests that certainly had no effect", async () => {
    const broken = await serve("broken", [200, { fine: true }]);
    expect((await fixture.client([broken]).anyNode("GET", "/kv/a")).status).toBe(200);
    const later = await serve([503, refused("no_leader", { leader: null })], [200, {}]);
    expect((await fixture.client(["127.0.0.1:1", later]).leader("POST", "/transfer", {})).status).toBe(200);
    const unknown = await serve([504, refused("indeterminate")]);
    expect((await fixture.client([unknown]).anyNode("PUT", "/kv/a")).status).toBe(504);
    expect(asked).toEqual(["GET /kv/a", "GET /kv/a", "POST /transfer", "GET /members", "POST /transfer", "PUT /kv/a"]);
  });

  it.each(["GET", "PUT"])("a %s goes to the next node if a disk is full, and fails if all are full", async (method) => {
    const full = await serve([507, refused("storage_full")]);
    expect((await fixture.client([full, await serve([200, {}])]).anyNode(method, "/kv/a")).status).toBe(200);
    expect((await fixture.client([full]).anyNode(method, "/kv/a")).status).toBe(507);
  });

  it("learns the other members from a node that can't answer, and asks them", async () => {
    const later = [503, refused("no_leader")] as const;
    const knows = (http: string | null): [number, unknown] => [
      200,
      {
        node: "x",
        effective: {
          members: [
            { id: "x", http: null },
            { id: "y", http },
          ],
        },
      },
    ];
    const third = await serve([200, { fine: true }]);
    const second = await serve([...later], knows(third));
    const first = await serve([...later], knows(second));
    const client = fixture.client(["127.0.0.1:1", first]);
    expect((await client.anyNode("DELETE", "/kv/a")).status).toBe(200);
    expect(asked).toEqual(["DELETE /kv/a", "GET /members", "DELETE /kv/a", "GET /members", "DELETE /kv/a"]);
    expect(client.endpoints).toEqual(["127.0.0.1:1", first, second, third]);
  });

  it.each([
    ["no JSON", "x"],
    ["other JSON", null],
    ["members of another kind", { effective: { members: 5 } }],
  ])("ignores an invalid list of members: %s", async (_, body) => {
    const first = await serve([503, refused("no_leader")], [200, body], [200, {}]);
    const client = fixture.client([first]);
    expect((await client.anyNode("GET", "/kv/a")).status).toBe(200);
    expect(client.endpoints).toEqual([first]);
  });

  it("has its own exit code for a write that timed out but may have taken effect", async () => {
    const lost = await serve("broken");
    const refusing = await serve([503, refused("no_leader")]);
    fixture.now = () => 600_000 * asked.length; // each request takes ten minutes, the whole timeout
    await expect(fixture.client([lost]).anyNode("PUT", "/kv/a")).rejects.toMatchObject({ exitCode: 4 });
    await expect(fixture.client([lost]).anyNode("GET", "/kv/a")).rejects.toMatchObject({ exitCode: 3 });
    await expect(fixture.client([refusing]).anyNode("PUT", "/kv/a")).rejects.toMatchObject({
      exitCode: 3,
    });
    fixture.now = () => performance.now();
    const unknown = await serve([504, refused("indeterminate")]);
    await expect(
      fixture.client([unknown]).json(fixture.client([unknown]).leader("POST", "/members", {})),
    ).rejects.toMatchObject({ exitCode: 4, message: "it is indeterminate; check before you repeat it" });
  });

  describe("when nodes hang", () => {
    let time = 0;
    /** The endpoints that were asked, each with the time that it had for its answer. */
    let asks: string[] = [];
    beforeEach(() => {
      time = 0;
      asks = [];
      fixture.now = () => time;
      jest.spyOn(fixture.http, "send").mockImplementation((_method, url, { timeoutMs = Infinity } = {}) => {
        const { host } = new URL(url);
        asks.push(`${host} ${timeoutMs}`);
        if (host === "healthy:1") return Promise.resolve({ status: 200, headers: {}, body: Buffer.from("{}") });
        time += Math.min(timeoutMs, 9_000);
        return Promise.reject(new Error("no answer"));
      });
    });
    afterEach(() => {
      jest.restoreAllMocks();
      fixture.now = () => performance.now();
    });

    it("gives up at its timeout, after it has asked every node", async () => {
      const client = fixture.client(["a:1", "b:1", "c:1"], 9_000);
      await expect(client.anyNode("GET", "/kv/k")).rejects.toThrow("no node could answer within 9 s");
      expect(asks).toEqual(["a:1 3000", "b:1 3000", "c:1 3000"]);
    });

    it("shows the reason of a node, although the deadline has cut the last attempt short", async () => {
      const body = Buffer.from(JSON.stringify(refused("stalled")));
      jest.mocked(fixture.http.send).mockResolvedValueOnce({ status: 503, headers: {}, body });
      jest.mocked(fixture.http.send).mockResolvedValueOnce({ status: 404, headers: {}, body });
      await expect(fixture.client(["a:1"], 9_000).anyNode("GET", "/kv/k")).rejects.toThrow(
        /^no node could answer within 9 s:\n {2}a:1: it is stalled \(last attempt: no answer\)$/,
      );
    });

    it("still has time for a healthy node", async () => {
      const client = fixture.client(["a:1", "b:1", "healthy:1"], 9_000);
      expect((await client.anyNode("GET", "/kv/k")).status).toBe(200);
    });

    it("sends no write to them, and does not shorten the time for the write", async () => {
      const client = fixture.client(["a:1", "b:1", "healthy:1"], 9_000);
      expect((await client.anyNode("DELETE", "/kv/k")).status).toBe(200);
      expect(asks).toEqual(["a:1 3000", "b:1 3000", "healthy:1 3000", "healthy:1 11000"]);
    });

    it("divides its timeout among the nodes when it looks for the leader, or for one node", async () => {
      const client = fixture.client(["a:1", "b:1", "c:1"], 9_000);
      await expect(client.leader("POST", "/transfer")).rejects.toMatchObject({ exitCode: 3 });
      expect(asks.splice(0)).toEqual(["a:1 3000", "b:1 3000", "c:1 3000"]);
      await expect(client.node("c", "POST", "/campaign")).rejects.toThrow("address of node c is unknown");
      expect(asks).toEqual(["a:1 3000", "b:1 3000", "c:1 3000"]);
    });
  });

  it("finds a leader without a configured HTTP address by asking the known nodes", async () => {
    const leader = await serve([200, { node: "b", effective: { members: [] } }], [200, { done: true }]);
    const follower = await serve(
      [421, refused("not_leader", { leader: { id: "b", address: "h:2", http: null } })],
      [200, { node: "a", effective: { members: [{ id: "b", http: null }] } }],
    );
    const reply = await fixture.client([follower, leader]).leader("POST", "/step-down", {});
    expect(JSON.parse(reply.body.toString())).toEqual({ done: true });
    expect(asked).toEqual(["POST /step-down", "GET /members", "GET /members", "POST /step-down?node=b"]);
  });

  it("asks no follower to forward a change that the leader may have made", async () => {
    const leader = await serve("broken");
    const follower = await serve([421, refused("not_leader", { leader: { id: "b", address: "h:2", http: leader } })]);
    await expect(fixture.client([follower, leader]).leader("POST", "/members", {})).rejects.toMatchObject({
      exitCode: 4,
    });
    expect(asked).toEqual(["POST /members", "POST /members?node=b"]);
  });

  describe("if the listed address of a node works only elsewhere", () => {
    const report = (node: string): [number, unknown] => [
      200,
      { node, effective: { members: [{ id: "b", http: "127.0.0.1:1" }] } },
    ];

    it("asks that node at a given endpoint", async () => {
      const endpoints = [await serve(report("a")), await serve(report("b"), [200, { done: true }])];
      const reply = await fixture.client(endpoints, 5000).node("b", "POST", "/elections", {});
      expect(JSON.parse(reply.body.toString())).toEqual({ done: true });
    });

    it("follows a redirection to a given endpoint", async () => {
      const redirection = refused("not_leader", { leader: { id: "b", address: "h:2", http: "127.0.0.1:1" } });
      const endpoints = [await serve([421, redirection], report("a")), await serve(report("b"), [200, { done: true }])];
      const reply = await fixture.client(endpoints).leader("POST", "/step-down", {});
      expect(JSON.parse(reply.body.toString())).toEqual({ done: true });
    });

    it("sends nothing to another node that has this address in its container", async () => {
      // One body serves as the members and as the discovery.
      const body = Buffer.from(JSON.stringify({ ...(report("a")[1] as object), history: 1 }));
      const send = jest.spyOn(fixture.http, "send").mockResolvedValue({ status: 200, headers: {}, body });
      await expect(fixture.client(["raft_a:8101"]).node("b", "POST", "/elections")).rejects.toThrow("leads to a");
      expect(new Set(send.mock.calls.map(([method]) => method))).toEqual(new Set(["GET"]));
      send.mockRestore();
    });
  });

  it.each<[string, string[], number]>([
    ["put", ["k", "v"], 200],
    ["get", ["k"], 200],
    ["del", ["k"], 204],
    ["list", [], 200],
  ])("%s does not take the success of another program for that of a member", async (name, args, status) => {
    const other = await serve([status, { status: "ok" }]);
    expect(await fixture.run(name, args, [other])).toMatchObject({
      code: 1,
      error: expect.stringContaining("does not come from rxraft"),
    });
  });

  it("blames a member's listed URL for a foreign answer, and not the endpoint", async () => {
    const http = await serve([404, "nginx"]);
    const client = fixture.client([await serve([200, { node: "a", effective: { members: [{ id: "b", http }] } }])]);
    await expect(client.json(client.node("b", "GET", "/metrics.json"))).rejects.toMatchObject({
      exitCode: 1,
      message: `the answer has status 404 and does not come from rxraft; check the port and the path of the member's URL http://${http}, and correct them with \`rxraft member set-address\` and its --http`,
    });
  });

  it("recognises an answer that does not come from rxraft", async () => {
    const other = await serve([404, "nginx"]);
    await expect(
      fixture.client([other]).json(fixture.client([other]).anyNode("GET", "/members")),
    ).rejects.toMatchObject({
      exitCode: 1,
      message:
        "the answer has status 404 and does not come from rxraft; check the port and the path in --endpoint or RXRAFT_ENDPOINT",
    });
  });
});

describe("HttpClient", () => {
  it("rejects when there is no answer in time, and when the connection is refused", async () => {
    const node = new FakeKvNode();
    node.hangs = true;
    const service = new HttpService(node);
    const { port } = await service.listen("127.0.0.1", 0);
    let client = new HttpClient(1, 20);
    await expect(client.send("GET", `http://127.0.0.1:${port}/kv/a`)).rejects.toThrow("no answer within 20 ms");
    await eventually(() => node.pending === 0);
    await service.close(1000);
    client.close();
    client = new HttpClient(1, 600_000);
    await expect(client.send("GET", `http://127.0.0.1:${port}/kv/a`)).rejects.toThrow("ECONNREFUSED");
    client.close();
  });
});

describe("the progress of a new node", () => {
  it.each([
    [{ snapshot: null, matched: 0, last: 0 }, "d  [························]  0 %  log, 0 of 0 entries"],
    [
      { snapshot: { receivedBytes: 2 ** 20, bytes: 2 ** 21 }, matched: 0, last: 9 },
      "d  [████████████············]  50 %  snapshot, 1.0 of 2.0 MiB",
    ],
    [
      { snapshot: { receivedBytes: 2 ** 21, bytes: 2 ** 21 }, matched: 0, last: 9 },
      "d  [████████████████████████]  100 %  restoring a snapshot of 2.0 MiB",
    ],
    [{ snapshot: null, matched: 3, last: 9 }, "d  [████████················]  33 %  log, 3 of 9 entries"],
  ])("is one line for %j", (state, line) => {
    expect(progressLine("d", state)).toBe(line);
  });
});

describe("table", () => {
  it("aligns columns of coloured texts", () => {
    const rows: Cell[][] = [
      [["bold", "a"], "leader"],
      ["node-2", ["bad", "no"]],
    ];
    expect(stripVTControlCharacters(table(["id", "role"], rows, colourStyle).join("\n"))).toBe(
      "id      role\na       leader\nnode-2  no",
    );
  });
});
