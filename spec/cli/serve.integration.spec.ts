import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { PassThrough, Writable } from "node:stream";
import { connect as connectTls } from "node:tls";
import { findFree } from "../../lib/cli/cluster.js";
import { loadCredentials } from "../../lib/cli/serve-credentials.js";
import { createLog } from "../../lib/cli/serve-log.js";
import type { ServeFlags } from "../../lib/cli/serve.js";
import type { RaftEvent } from "../../lib/index.js";
import type { OpsRequest } from "../../lib/ops/http/index.js";
import { HttpService, trustLoopback } from "../../lib/cli/kv-service/http.js";
import { openKvServer } from "../../lib/cli/kv-service/kv-server.js";
import { Authority, type TlsCredentials } from "../support/certificates.js";
import { FakeKvNode } from "../support/fake-kv-node.js";
import { eventually } from "../support/eventually.js";
import { RawClient } from "../support/http-fixture.js";
import { ask, begin } from "../support/http-request.js";
import { long } from "../support/long.js";
import { describeOnPosix, itOnPosix } from "../support/platform.js";
import { type RunningCommand, RxraftCommand } from "../support/rxraft-command.js";

const DAY_MS = 86_400_000;
const [READ, WRITE, ADMIN] = ["read-0123456789abcdef", "write-0123456789abcdef", "admin-0123456789abcdef"] as const;
const authority = new Authority("the cluster");
const trust = { ca: authority.pem, servername: "localhost" };

let directory: string;
beforeEach(() => (directory = mkdtempSync(join(tmpdir(), "rxraft-"))));
afterEach(() => rmSync(directory, { recursive: true }));

const file = (name: string): string => join(directory, name);
const issue = (name: string, validity = {}): TlsCredentials =>
  authority.issue({ name, hosts: ["localhost"], uris: ["rxraft://rxraft/a"], ...validity });
function save(files: Partial<TlsCredentials & { tokens: string }>): void {
  for (const [name, text] of Object.entries(files)) writeFileSync(file(name), text);
}

describeOnPosix("the process of rxraft serve", () => {
  let rxraft: RxraftCommand;
  beforeAll(() => (rxraft = new RxraftCommand()));
  afterAll(() => rxraft.dispose());

  async function start(...flags: string[]): Promise<{ node: RunningCommand; url: string; raftPort: number }> {
    const [raftPort = 0] = await findFree(1);
    const node = rxraft.run(
      ...`serve --id a --peers a=127.0.0.1:${raftPort} --http :0`.split(" "),
      "--data",
      file("data"),
      ...(flags.includes("--tokens") ? [] : ["--trust-loopback"]),
      ...flags,
    );
    const [, url = ""] = await node.printed(/"http":"(https?:.*?)"/);
    await node.printed(/LeadershipEstablished/);
    return { node, url, raftPort };
  }

  async function nameAt(port: number): Promise<unknown> {
    const socket = connectTls({ host: "127.0.0.1", port, ...trust });
    await once(socket, "secureConnect");
    const name = socket.getPeerCertificate().subject.CN;
    socket.destroy();
    return name;
  }

  long(it)("uses renewed certificates and tokens, with SIGHUP and without", async () => {
    save({ ...issue("old"), tokens: `# clients\r\nread ${READ}\r\n\nwrite ${WRITE} # the shop\n` });
    const options = ["tls-ca", "tls-cert", "tls-key", "http-cert", "http-key", "tokens"];
    const { node, url, raftPort } = await start(
      ...options.flatMap((name) => [`--${name}`, file(name.replace(/.*-/, ""))]),
    );
    const ports = [raftPort, Number(new URL(url).port)];
    const put = { ...trust, method: "PUT", body: "v" };
    expect(await ask(`${url}/kv/k`, put)).toMatch(/^401 /);
    expect(await ask(`${url}/kv/k`, { ...put, token: READ })).toMatch(/^403 /);
    expect(await ask(`${url}/kv/k`, { ...put, token: WRITE })).toMatch(/^201 /);
    expect(await ask(`${url}/kv/k`, { ...trust, token: READ })).toBe("200 v");
    expect(await Promise.all(ports.map(nameAt))).toEqual(["old", "old"]);

    save(issue("new"));
    node.child.kill("SIGHUP");
    await Promise.all([node.printed(/"reloaded".*--http-cert/), node.printed(/"reloaded".*--tls-cert/)]);
    expect(await Promise.all(ports.map(nameAt))).toEqual(["new", "new"]);

    save({ tokens: `admin ${ADMIN}` });
    await node.printed(/"reloaded".*--tokens/);
    expect(await ask(`${url}/kv/k`, { ...put, token: WRITE })).toMatch(/^401 /);
    expect(await ask(`${url}/kv/k`, { ...put, token: ADMIN })).toMatch(/^200 /);
    node.child.kill("SIGTERM");
    expect(await node.ended).toBe(0);
  });

  it("keeps to --quota-mib, and logs denials and administration with the names of the tokens", async () => {
    save({ tokens: `read ${READ}\nadmin ${ADMIN} name=ann # on call` });
    const { node, url } = await start("--tokens", file("tokens"), "--quota-mib", "1");
    const put = { method: "PUT", body: "v".repeat(600_000), token: ADMIN };
    expect(await ask(`${url}/kv/a`, put)).toMatch(/^201 /);
    expect(await ask(`${url}/kv/b`, put)).toMatch(/^507 .*quota_exceeded/);
    await ask(`${url}/kv/a`, { method: "DELETE", token: READ });
    await node.printed(
      /"warn","message":"access denied","reason":"forbidden","resource":"\/kv\/<key>","method":"DELETE"/,
    );
    await ask(`${url}/backup`, { method: "POST", token: ADMIN });
    await node.printed(/"administration","resource":"\/backup","client":"ann","method":"POST","address":"127.0.0.1"}/);
    node.child.kill("SIGTERM");
    expect(await node.ended).toBe(0);
  });

  long(it)("goes on when its log is closed", async () => {
    const { node, url } = await start();
    node.child.stdout?.destroy();
    node.child.stderr?.destroy();
    for (const paused of [true, false, true])
      expect(await ask(`${url}/elections`, { method: "POST", body: JSON.stringify({ paused }) })).toMatch(/^200 /);
    expect(await ask(`${url}/kv/k`, { method: "PUT" })).toMatch(/^201 /);
    node.child.kill("SIGTERM");
    expect(await node.ended).toBe(0);
  });

  long(it)("the idle time and the host names are options, and the idle time is above 60 s by default", async () => {
    expect(new HttpService(new FakeKvNode()).limits.keepAliveTimeoutMs).toBeGreaterThan(60_000);
    const { node, url } = await start("--http-idle-timeout-ms", "620000", "--allowed-hosts", "kv.example");
    const response = await begin(`${url}/kv`, { headers: { host: "kv.example", connection: "keep-alive" } });
    expect([response.statusCode, response.headers["keep-alive"]]).toEqual([200, "timeout=620"]);
    expect(await ask(`${url}/kv`, { headers: { host: "evil.example" } })).toMatch(/^403 /);
    node.child.kill("SIGTERM");
    await node.ended;
  });
});

describe("the server", () => {
  long(it.each([false, true]))(
    "stalled clients hold a shutdown up for 2 of its 5 s at most (own thread: %s)",
    async (isolate) => {
      const [port = 0] = await findFree(1);
      const peers = { a: `127.0.0.1:${port}` };
      const server = await openKvServer({
        id: "a",
        clusterId: "c",
        peers,
        dataDir: file("data"),
        http: { host: "127.0.0.1", port: 0 },
        isolate,
      });
      const send = (text: string): RawClient => {
        const client = new RawClient(connect(server.http));
        client.socket.write(text);
        return client;
      };
      const upload = send("PUT /kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\nabc");
      const stream = send("GET /events HTTP/1.1\r\nHost: localhost\r\n\r\n");
      await stream.saw("retry");
      await eventually(() => server.service.load.bodyBytes === 9);
      const waits = [jest.spyOn(server.service, "drain"), jest.spyOn(server.service, "close")];
      await server.stop();
      expect(waits.map(({ mock }) => mock.calls)).toEqual([[[1500]], [[500]]]);
      expect(await upload.closed()).toBe("");
      expect(await stream.closed()).toContain("NodeStopped");
    },
  );

  it("unfinished TLS handshakes give way to a health check, and leave nothing behind", async () => {
    const keyPair = issue("a");
    const service = new HttpService(new FakeKvNode(), { tls: () => keyPair, limits: { maxConnections: 4 } });
    const address = await service.listen("127.0.0.1", 0);
    const url = `https://127.0.0.1:${address.port}`;
    const stream = await begin(`${url}/events`, trust);
    const flood = Array.from({ length: 20 }, () => new RawClient(connect(address)));
    await eventually(() => flood.filter(({ isClosed }) => isClosed).length === 17);
    expect(await ask(`${url}/healthz`, trust)).toMatch(/^200 /);
    expect(service.load.eventStreams).toBe(1);
    for (const { socket } of flood) if (socket.readyState === "open") socket.resetAndDestroy();
    stream.destroy();
    await eventually(() => service.load.connections === 0);
    await service.close(0);
  });

  it("without tokens, trusts only clients on loopback that no proxy has forwarded", () => {
    const roleOf = (remoteAddress?: string, headers = {}): string =>
      trustLoopback({ socket: { remoteAddress }, headers } as OpsRequest);
    for (const ip of ["127.0.0.1", "::1", "::ffff:127.0.0.1"]) expect(roleOf(ip)).toBe("admin");
    for (const ip of ["10.0.0.1", "::ffff:10.127.0.1", undefined]) expect(() => roleOf(ip)).toThrow("--tokens");
    expect(() => roleOf("127.0.0.1", { "x-forwarded-for": "10.0.0.1" })).toThrow("--tokens");
  });
});

describe("credentials and log", () => {
  const output = new PassThrough();
  const log = createLog(output, "json", () => 0);
  const logged = (): string => String(output.read() ?? "");
  const load = (flags: Partial<ServeFlags>): ReturnType<typeof loadCredentials> =>
    loadCredentials({ id: "a", clusterId: "rxraft", ...flags } as ServeFlags, log);

  it.each([
    ["half renewed", { cert: issue("new").cert }, "key does not fit"],
    ["empty", { cert: "" }, "not a certificate"],
    ["of another authority", { ...new Authority("another").node("rxraft", "a"), ca: authority.pem }, "does not accept"],
    ["for another node", authority.node("rxraft", "b"), "it must name"],
    ["expired", issue("new", { validUntil: new Date(Date.now() - 60_000) }), "valid only from"],
  ])("files that are %s are reported once, and the old certificate stays", async (_, files, reason) => {
    const old = issue("old");
    save(old);
    const { nodeTls } = await load({ tlsCa: file("ca"), tlsCert: file("cert"), tlsKey: file("key") });
    save(files);
    await nodeTls?.refresh(Date.now());
    expect(logged()).toContain(reason);
    await nodeTls?.refresh(Date.now());
    expect([logged(), nodeTls?.value]).toEqual(["", old]);
  });

  it("warns once an hour before a certificate expires", async () => {
    save(issue("web", { validFrom: new Date(0), validUntil: new Date(365 * DAY_MS) }));
    const { httpTls } = await load({ httpCert: file("cert"), httpKey: file("key") });
    const levels: unknown[] = [];
    for (const day of [334, 336, 336.01, 336.05, 366]) {
      await httpTls?.refresh(day * DAY_MS);
      levels.push(/"level":"(\w+)".*CN=web/.exec(logged())?.[1]);
    }
    expect(levels).toEqual([undefined, "warn", undefined, "warn", "error"]);
  });

  it.each([`${ADMIN} admin`, "admin 0123", `admin ${ADMIN} more`])(
    "the line %j of a token file is refused by its number",
    async (line) => {
      save({ tokens: `\n${line}` });
      await expect(load({ tokens: file("tokens") })).rejects.toThrow(/^(?!.*0123)--tokens: .*line 2/);
    },
  );

  it.each<[string, string | Buffer | null, (string | null)[]]>([
    ["a deleted token", `raed ${READ}\nwrite ${WRITE}`, ["read", "write", null]],
    ["a token that is commented out", `raed ${READ}\nwrite ${WRITE}\n# admin ${ADMIN}`, ["read", "write", null]],
    ["a token that has become longer", `raed ${READ}\nwrite ${WRITE}\nadmin ${ADMIN}0`, ["read", "write", null]],
    ["a token behind //", `read ${READ}\nwrite ${WRITE}\n// admin ${ADMIN}`, ["read", "write", null]],
    ["a longer token in a wrong line", `read ${READ}\nwrite ${WRITE}\nadmni ${ADMIN}0`, ["read", "write", null]],
    ["all tokens of a deleted file", null, [null, null, null]],
    ["a higher role", `admin ${READ} oops\nwrite ${WRITE}\nread ${ADMIN}`, ["read", "write", "read"]],
    ["the higher of two roles", `read ${READ}\nwrite ${WRITE}\nread ${WRITE}`, ["read", "read", null]],
    ["a deleted token beside text in Latin-1", Buffer.from(`read ${READ}\n# Zoë`, "latin1"), ["read", null, null]],
    [
      "a deleted token beside text in UTF-16",
      Buffer.concat([Buffer.from(`read ${READ}\n`), Buffer.from("# ok", "utf16le")]),
      ["read", null, null],
    ],
  ])(
    "an edit of the tokens that has a mistake still ends %s, and the old text brings all back",
    async (_, text, roles) => {
      const sound = `read ${READ}\nwrite ${WRITE}\nadmin ${ADMIN}`;
      save({ tokens: sound });
      const { tokens } = await load({ tokens: file("tokens") });
      const rolesAfter = async (content: string | Buffer | null) => {
        if (content === null) rmSync(file("tokens"));
        else writeFileSync(file("tokens"), content);
        await tokens?.refresh(Date.now());
        return [READ, WRITE, ADMIN].map((token) =>
          tokens?.value({ headers: { authorization: `Bearer ${token}` } } as OpsRequest),
        );
      };
      expect(await rolesAfter(text)).toEqual(roles);
      expect(logged()).toMatch(/^(?!.*0123).*can't reload/);
      expect(await rolesAfter(sound)).toEqual(["read", "write", "admin"]);
      expect(logged()).toContain("reloaded");
    },
  );

  itOnPosix("tokens from a pipe are read once, and stay", async () => {
    execFileSync("mkfifo", [file("pipe")]);
    const [{ tokens }] = await Promise.all([load({ tokens: file("pipe") }), writeFile(file("pipe"), `admin ${ADMIN}`)]);
    await tokens?.refresh(Date.now());
    expect(tokens?.value({ headers: { authorization: `Bearer ${ADMIN}` } } as OpsRequest)).toBe("admin");
  });

  it("the level of an event is its severity", () => {
    log.event({ type: "CommitAdvanced" } as RaftEvent);
    log.event({ type: "PeerUnreachable", nodeId: "a", peer: "b", term: 2, error: "ECONNREFUSED" } as RaftEvent);
    expect(JSON.parse(logged())).toMatchObject({ level: "warn", message: "PeerUnreachable" });
  });

  it("a log that is not read drops lines, and tells their number later", () => {
    const lines: string[] = [];
    const stalled = new Writable({ write: (line, _, done) => (lines.push(String(line)), done()) });
    const { info } = createLog(stalled, "text", () => 0);
    stalled.cork();
    for (let i = 0; i < 10; i += 1) info("x".repeat(600_000));
    stalled.uncork();
    info("again");
    expect(lines).toHaveLength(3);
    expect(lines[2]).toMatch(/warn .* lines=8\n.*again/);
  });
});
