import { once } from "node:events";
import { mkdtempSync, rmSync, statSync, writeFileSync } from "node:fs";
import { createServer, type Server } from "node:https";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseEndpoint, parsePeers } from "../../lib/cli/addresses.js";
import { type ClientFlags, credentialsOf } from "../../lib/cli/client-command.js";
import { HttpClient, UnsentError } from "../../lib/cli/http-client.js";
import { createRaftNode, MemoryNetwork, MemoryStorage, replicatedMachine } from "../../lib/index.js";
import { bearerTokens, opsHandler } from "../../lib/ops/http/index.js";
import { Authority } from "../support/certificates.js";
import { ClientFixture, type CommandResult } from "../support/client-fixture.js";
import { ManualClock } from "../support/manual-clock.js";

const TOKENS = { read: "token-of-a-reader", admin: "token-of-an-admin" };
const authority = new Authority("the company");
const directory = mkdtempSync(join(tmpdir(), "rxraft-embedded-"));
afterAll(() => rmSync(directory, { recursive: true }));

function fileWith(name: string, text: string): string {
  writeFileSync(join(directory, name), text);
  return join(directory, name);
}

describe.each([true, false])("commands at a follower's HTTPS URL (members have URLs: %s)", (hasUrls) => {
  const clock = new ManualClock();
  const network = new MemoryNetwork({ clock });
  const servers = new Map<string, Server>();
  const nodes: ReturnType<typeof newNode>[] = [];
  const ca = fileWith("ca.pem", authority.pem);
  const urlOf = (id: string): string =>
    `https://localhost:${(servers.get(id)?.address() as AddressInfo).port}/ops/raft`;

  function newNode(id: string) {
    const infoOf = (peer: string) => ({
      address: `${peer}:1`,
      ...(hasUrls ? { metadata: { http: urlOf(peer) } } : {}),
    });
    return createRaftNode({
      id,
      ...(id === "d" ? {} : { peers: { a: infoOf("a"), b: infoOf("b"), c: infoOf("c") } }),
      storage: new MemoryStorage(),
      transport: network.transport(),
      stateMachine: replicatedMachine((sum: number, add: number) => sum + add, 0),
      clock,
      ...(id === "a" ? {} : { electionTimeoutMinMs: 2000, electionTimeoutMaxMs: 4000 }), // a wins the election
    });
  }

  async function run(
    name: string,
    args: string[] = [],
    flags: ClientFlags = {},
    token = TOKENS.admin,
  ): Promise<CommandResult> {
    const { endpoint = [urlOf("b")] } = flags;
    const fixture = new ClientFixture(await credentialsOf({ ca, endpoint, ...flags }, { RXRAFT_TOKEN: token }));
    const result = fixture.run(name, args, endpoint, flags).finally(() => fixture.close());
    while (!fixture.interrupt.signal.aborted) await clock.advance(1);
    return await result;
  }

  beforeAll(async () => {
    for (const id of "abcd") {
      const server = createServer(authority.issue({ name: id, hosts: ["localhost"] }));
      servers.set(id, server);
      await once(server.listen(0, "127.0.0.1"), "listening");
    }
    for (const [id, server] of servers) {
      const node = newNode(id);
      server.on("request", opsHandler(node, { basePath: "/ops/raft", authorize: bearerTokens(TOKENS) }));
      nodes.push(node);
    }
    await Promise.all(nodes.map((node) => node.start()));
    await clock.advance(10_000);
  });

  afterAll(async () => {
    await Promise.all(nodes.map((node) => node.stop()));
    for (const server of servers.values()) server.close().closeAllConnections();
  });

  it("status names the leader", async () => {
    const { code, out } = await run("status", [], { json: true });
    expect([code, JSON.parse(out)]).toMatchObject([
      0,
      [{ id: "a", role: "leader", reachable: hasUrls }, { id: "b", reachable: true }, { id: "c" }],
    ]);
  });

  it("events follows the stream", async () => {
    const result = await run("events", [], { type: ["NewLeader"], since: "start", count: 1 }, TOKENS.read);
    expect(result).toMatchObject({ code: 0, out: expect.stringContaining("NewLeader") });
  });

  it("snapshot names the nodes that it can't ask", async () => {
    const skipped = hasUrls ? [] : ["a", "c"].map((id) => `skipped ${id}: its HTTP address is unknown`);
    expect(await run("snapshot")).toMatchObject({
      code: 0,
      out: expect.stringContaining("b  through"),
      notes: skipped,
    });
  });

  it("backup writes a file", async () => {
    const file = join(directory, `${hasUrls}.backup`);
    expect(await run("backup", [file])).toMatchObject({ code: 0, error: null });
    expect(statSync(file).size).toBeGreaterThan(0);
  });

  it("member adds, lists and removes a node", async () => {
    const added = await run("member add", ["d", "raft_d:1"], { http: urlOf("d"), wait: true });
    expect(added).toMatchObject({ error: null, out: expect.stringContaining("voters a b c d") });
    expect((await run("member list")).out).toContain(urlOf("d"));
    expect((await run("member remove", ["d"])).out).toContain("voters a b c,");
  });

  it("transfer moves leadership", async () => {
    expect(await run("transfer", [], { to: "c" })).toMatchObject({
      error: null,
      out: expect.stringContaining("from a to c"),
    });
  });

  it.each(["status", "events", "member list", "transfer", "snapshot", "pause"])("%s asks for a token", async (name) => {
    expect(await run(name, ["b"], {}, "")).toMatchObject({
      code: 1,
      error: expect.stringMatching(/401[^]*RXRAFT_TOKEN/),
    });
  });

  it("a refusal names the role that the token lacks", async () => {
    const tokenFile = fileWith("token", `${TOKENS.read}\n`);
    expect(await run("transfer", [], { tokenFile })).toMatchObject({
      code: 1,
      error: expect.stringMatching(/403.*admin/),
    });
  });

  it("a write to a server of an unknown authority has had no effect, and the error names --ca", async () => {
    const flags = { ca: fileWith("other.pem", new Authority("another").pem) };
    const client = new HttpClient(1, 600_000, await credentialsOf(flags, {}));
    const sent = client.send("POST", `${urlOf("b")}/transfer`);
    await expect(sent).rejects.toThrow(UnsentError);
    await expect(sent).rejects.toThrow("--ca <file>");
  });
});

describe("a token", () => {
  it.each([
    ["https://a", "http://b", "without TLS"],
    ["https://a", "http://127.0.0.1:1", "without TLS"],
    ["localhost:1", "http://127.0.0.1.example.com", "without TLS"],
    ["localhost:1", "http://127.0.0.1:1", "ECONNREFUSED"],
    ["a:1", "https://127.0.0.1:1", "ECONNREFUSED"],
  ])("for %s never takes a less private way: %s fails with %j", async (chosen, learned, reason) => {
    const client = new HttpClient(1, 600_000, await credentialsOf({ endpoint: [chosen] }, { RXRAFT_TOKEN: "secret" }));
    await expect(client.send("GET", learned)).rejects.toThrow(reason);
  });

  it("is not quoted when it is malformed", async () => {
    await expect(credentialsOf({}, { RXRAFT_TOKEN: "admin secret" })).rejects.toThrow(
      /^RXRAFT_TOKEN must hold one token(?!.*secret)/,
    );
  });
});

describe("an address", () => {
  it("may have a host name with an underscore", () => {
    expect(["raft_a:1", "http://raft_a/", "https://raft_a/raft/"].map(parseEndpoint)).toEqual([
      "raft_a:1",
      "raft_a:80",
      "https://raft_a/raft",
    ]);
    expect(parsePeers("a=raft_a:1/2,b=raft_b:1/https://raft_b/raft")).toEqual({
      a: { address: "raft_a:1", http: "raft_a:2" },
      b: { address: "raft_b:1", http: "https://raft_b/raft" },
    });
  });

  it.each(["ftp://a/", "https://me:secret@a/", "https://a/?x", "a:1/raft"])("is not %s", (text) => {
    expect(() => parseEndpoint(text)).toThrow("URL");
  });
});
