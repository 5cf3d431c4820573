import { createPrivateKey } from "node:crypto";
import dns from "node:dns";
import { once } from "node:events";
import type net from "node:net";
import tls from "node:tls";
import { Subject } from "rxjs";
import { parseAddress } from "../../../lib/base/address.js";
import type { Rejection } from "../../../lib/base/ports.js";
import { findFree } from "../../../lib/cli/cluster.js";
import { ConfigError, createRaftNode, MemoryStorage, ofType } from "../../../lib/index.js";
import {
  TcpTransport,
  type TcpTransportOptions,
  type TlsOptions,
  type TlsSource,
} from "../../../lib/node/transport/tcp.js";
import { encodeGreeting, readGreeting } from "../../../lib/node/transport/tcp/greeting.js";
import { Authority, type TlsCredentials } from "../../support/certificates.js";
import { defined } from "../../support/defined.js";
import { ListMachine } from "../../support/list-machine.js";
import { dialRaw, first, frame, heartbeat, messageFrame } from "../../node/transport/tcp/raw-peer.js";

const CLUSTER = "test";
const remoteAddress = "127.0.0.1";
const authority = new Authority("the cluster");
const foreign = new Authority("somebody else");
const twin = new Authority("the cluster"); // the same name, another key

const started: TcpTransport[] = [];
const sockets: net.Socket[] = [];
const servers: net.Server[] = [];

async function start(
  id: string,
  source: TlsSource | null,
  options: Partial<TcpTransportOptions> = {},
): Promise<TcpTransport> {
  const transport = new TcpTransport({
    listen: "127.0.0.1:0",
    reconnectMinMs: 5,
    reconnectMaxMs: 20,
    ...(source === null ? {} : { tls: source }),
    ...options,
  });
  await transport.start({ clusterId: CLUSTER, nodeId: id });
  started.push(transport);
  return transport;
}

const startNode = (id: string, options: Partial<TcpTransportOptions> = {}): Promise<TcpTransport> =>
  start(id, authority.node(CLUSTER, id), options);

/** Connects without `TcpTransport`, and accepts any server. Shows a certificate only if `options` has one. */
async function dialTls(address: string | null, options: tls.ConnectionOptions = {}): Promise<tls.TLSSocket> {
  const socket = tls.connect({ ...defined(parseAddress(address ?? "")), ...options, rejectUnauthorized: false });
  sockets.push(socket);
  socket.on("error", () => undefined);
  await once(socket, "secureConnect");
  return socket;
}

/** Sends a greeting as `from`. Resolves with the refusal in the answer; empty if the greeting is accepted. */
async function greet(socket: net.Socket, from: string, to = "a"): Promise<string> {
  socket.write(encodeGreeting({ history: 0, clusterId: CLUSTER, from, to, refusal: "" }));
  const [answer] = (await once(socket, "data")) as [Buffer];
  return defined(readGreeting(answer)).greeting.refusal;
}

/** Lets `dialler` connect to `peer` at `address`. Resolves with the error of the first failed attempt. */
async function failureOf(dialler: TcpTransport, peer: string, address: string | null): Promise<string> {
  const down = first(dialler.connections, (change) => change.peer === peer && !change.up);
  dialler.setPeers(new Map([[peer, address ?? ""]]));
  return (await down).error;
}

afterEach(async () => {
  for (const transport of started.splice(0)) await transport.stop();
  for (const socket of sockets.splice(0)) socket.destroy();
  for (const server of servers.splice(0)) server.close();
});

describe("S77 an incoming connection", () => {
  let a: TcpTransport;
  let b: TcpTransport;
  beforeEach(async () => {
    [a, b] = [await startNode("a", { maxFrameBytes: 1 << 20 }), await startNode("b")];
    const up = first(b.connections, (change) => change.up);
    b.setPeers(new Map([["a", a.address ?? ""]]));
    await up;
  });
  afterEach(async () => {
    const arrival = first(a.messages, ({ from }) => from === "b");
    b.send("a", heartbeat(1));
    await arrival; // b's own connection is still open
  });

  const cases: readonly (readonly [string, () => tls.ConnectionOptions, string, string])[] = [
    ["without a certificate", () => ({}), "b", "the other side shows no certificate"],
    [
      "with a certificate of another authority",
      () => foreign.node(CLUSTER, "b"),
      "b",
      "the certificate is not accepted: self signed cert in chain",
    ],
    [
      "with a certificate of another authority that has the same name",
      () => twin.node(CLUSTER, "b"),
      "b",
      "the certificate is not accepted: cert signature failure",
    ],
    [
      "with an expired certificate",
      () => authority.issue({ name: "b", uris: ["rxraft://test/b"], validUntil: new Date(Date.now() - 1000) }),
      "b",
      "the certificate is not accepted: cert has expired",
    ],
    [
      "with a certificate that is not valid yet",
      () => authority.issue({ name: "b", uris: ["rxraft://test/b"], validFrom: new Date(Date.now() + 600_000) }),
      "b",
      "the certificate is not accepted: cert not yet valid",
    ],
    [
      "with the certificate of another node",
      () => authority.node(CLUSTER, "c"),
      "b",
      "the certificate names URI:rxraft://test/c; it must name rxraft://test/b",
    ],
    [
      "if the peer claims to be b, but has the certificate of bb",
      () => authority.node(CLUSTER, "bb"),
      "b",
      "the certificate names URI:rxraft://test/bb; it must name rxraft://test/b",
    ],
    [
      "with the certificate of another cluster",
      () => authority.node("other", "b"),
      "b",
      "the certificate names URI:rxraft://other/b; it must name rxraft://test/b",
    ],
    [
      "if the certificate has only a common name",
      () => authority.issue({ name: "b" }),
      "b",
      "the certificate names nothing; it must name rxraft://test/b",
    ],
    [
      "if the certificate has the node's URI only as its common name",
      () => authority.issue({ name: "rxraft://test/b" }),
      "b",
      "the certificate names nothing; it must name rxraft://test/b",
    ],
    [
      "if the certificate has only host names",
      () => authority.issue({ name: "b", hosts: ["b", "localhost"] }),
      "b",
      "the certificate names DNS:b, DNS:localhost; it must name rxraft://test/b",
    ],
    [
      "if the certificate has one host name that looks like several names",
      () => authority.issue({ name: "c", hosts: ["x, URI:rxraft://test/b, DNS:y"] }),
      "b",
      "the certificate names DNS:(quoted); it must name rxraft://test/b",
    ],
    [
      "if the certificate has one URI that looks like several names",
      () => authority.issue({ name: "c", uris: ['x:y", URI:rxraft://test/b, URI:z"'] }),
      "b",
      "the certificate names URI:(quoted); it must name rxraft://test/b",
    ],
  ];
  it.each(cases)("is refused %s, and the peer learns the reason", async (_name, options, claimed, reason) => {
    const rejection = first(a.rejections);
    const socket = await dialTls(a.address, options());
    const closed = once(socket, "close");
    expect(await greet(socket, claimed)).toBe(reason);
    expect(await rejection).toEqual({ from: claimed, reason, remoteAddress });
    await closed;
  });

  it("is refused before any message after the greeting is read", async () => {
    const heard: string[] = [];
    a.messages.subscribe(({ from }) => heard.push(from));
    const rejection = first(a.rejections);
    const socket = await dialTls(a.address, foreign.node(CLUSTER, "c"));
    const closed = once(socket.resume(), "close");
    socket.write(
      Buffer.concat([
        encodeGreeting({ history: 0, clusterId: CLUSTER, from: "c", to: "a", refusal: "" }),
        messageFrame(heartbeat(1)),
      ]),
    );
    await Promise.all([rejection, closed]);
    expect(heard).toEqual([]);
  });

  it("is accepted under any node name in its certificate; a frame above the limit still closes the connection", async () => {
    const socket = await dialTls(a.address, authority.node(CLUSTER, "c", "d"));
    expect(await greet(socket, "d")).toBe("");
    const arrival = first(a.messages, ({ from }) => from === "d");
    socket.write(messageFrame(heartbeat(1)));
    await arrival;
    const rejection = first(a.rejections);
    const closed = once(socket.resume(), "close");
    socket.write(frame(new Uint8Array(10), (1 << 20) + 1));
    await closed;
    expect((await rejection).reason).toMatch(/^frame of 1048577 bytes/);
  });

  it("is refused without TLS", async () => {
    const rejection = first(a.rejections);
    const plain = await start("c", null);
    const reason = "a connection without TLS; this node requires TLS";
    expect(await failureOf(plain, "a", a.address)).toBe(`refused by the peer: ${reason}`);
    expect(await rejection).toEqual({ from: "c", reason, remoteAddress });
  });

  it("is refused with an old version of TLS", async () => {
    const rejection = first(a.rejections);
    await expect(dialTls(a.address, { ...authority.node(CLUSTER, "c"), maxVersion: "TLSv1.2" })).rejects.toThrow(
      /protocol version/,
    );
    expect(await rejection).toEqual({
      from: null,
      reason: "the TLS handshake failed: unsupported protocol",
      remoteAddress,
    });
  });

  it("is refused when it sends garbage", async () => {
    const rejection = first(a.rejections);
    const socket = await dialRaw(a.address);
    const closed = once(socket.resume(), "close");
    socket.write(Buffer.from("16030100ff" + "ee".repeat(300), "hex"));
    await closed;
    expect((await rejection).reason).toMatch(/^the TLS handshake failed: /);
  });

  it("is reported if it ends during the TLS handshake, but not if it never sent a byte", async () => {
    const rejections: Rejection[] = [];
    a.rejections.subscribe((rejection) => rejections.push(rejection));
    for (const bytes of [new Uint8Array(), Buffer.from("1603010100", "hex")]) {
      const socket = await dialRaw(a.address);
      const closed = once(socket.resume(), "close");
      socket.end(bytes);
      await closed;
    }
    if (rejections.length === 0) await first(a.rejections);
    expect(rejections).toEqual([{ from: null, reason: "closed during the TLS handshake", remoteAddress }]);
  });

  it("can't resume a TLS session: every connection shows its certificate", async () => {
    const options = authority.node(CLUSTER, "c");
    const socket = await dialTls(a.address, options);
    const session = new Promise<Buffer>((resolve) => socket.once("session", resolve));
    expect(await greet(socket, "c")).toBe("");
    const again = await dialTls(a.address, { ...options, session: await session });
    expect(again.isSessionReused()).toBe(false);
  });
});

describe("S77 an outgoing connection", () => {
  const cases: readonly (readonly [string, () => tls.TlsOptions, string])[] = [
    [
      "shows a certificate of another authority",
      () => foreign.node(CLUSTER, "b"),
      "self-signed certificate in certificate chain",
    ],
    [
      "shows the certificate of another node",
      () => authority.node(CLUSTER, "c"),
      "the certificate names URI:rxraft://test/c; it must name rxraft://test/b",
    ],
    [
      "shows a certificate with only a host name",
      () => authority.issue({ name: "b", hosts: ["localhost"] }),
      "the certificate names DNS:localhost; it must name rxraft://test/b",
    ],
    [
      "shows an expired certificate",
      () => authority.issue({ name: "b", uris: ["rxraft://test/b"], validUntil: new Date(Date.now() - 1000) }),
      "certificate has expired",
    ],
  ];
  it.each(cases)("is closed before any data is sent if the server %s", async (_name, options, reason) => {
    let heardBytes = 0;
    const server = tls.createServer(options(), (socket) => {
      sockets.push(socket);
      socket
        .on("error", () => undefined)
        .on("data", (chunk: Buffer) => {
          heardBytes += chunk.length;
        });
    });
    servers.push(server.on("connection", (socket: net.Socket) => sockets.push(socket)));
    server.listen(0, "127.0.0.1");
    await once(server, "listening");
    const a = await startNode("a");
    expect(await failureOf(a, "b", `127.0.0.1:${(server.address() as net.AddressInfo).port}`)).toBe(reason);
    expect(heardBytes).toBe(0);
  });

  it("fails if the peer does not use TLS; the peer reports why", async () => {
    const plain = await start("b", null);
    const rejection = first(plain.rejections);
    const a = await startNode("a");
    expect(await failureOf(a, "b", plain.address)).toMatch(/before secure TLS connection was established|ECONNRESET/);
    expect(await rejection).toEqual({
      from: null,
      reason: "a TLS connection; this node has neither a secret nor certificates",
      remoteAddress,
    });
  });

  it("says that it was refused if a peer with two IP addresses is down", async () => {
    const b = await start("b", null);
    const address = defined(b.address).replace("127.0.0.1", "b.test");
    await b.stop();
    const a = await start("a", null);
    const both = [
      { address: "127.0.0.1", family: 4 },
      { address: "::1", family: 6 },
    ];
    const lookup: net.LookupFunction = (_host, _options, done) => void setImmediate(() => done(null, both));
    jest.spyOn(dns, "lookup").mockImplementationOnce(lookup as typeof dns.lookup);
    const failure = await failureOf(a, "b", address);
    await a.stop();
    jest.restoreAllMocks();
    expect(failure).toMatch(/^connect ECONNREFUSED 127\.0\.0\.1:\d+; connect E\w+ ::1/);
  });

  it("fails if another node of the cluster answers at the peer's address", async () => {
    const c = await startNode("c");
    const a = await startNode("a");
    expect(await failureOf(a, "b", c.address)).toBe(
      "the certificate names URI:rxraft://test/c; it must name rxraft://test/b",
    );
  });

  it("reports the reason if the peer refuses the connection", async () => {
    const b = await startNode("b");
    const stranger = await start("a", { ...foreign.node(CLUSTER, "a"), ca: [authority.pem, foreign.pem] });
    expect(await failureOf(stranger, "b", b.address)).toBe(
      "refused by the peer: the certificate is not accepted: self signed cert in chain",
    );
  });
});

describe("S79 a flood of TLS handshakes", () => {
  it("counts towards `maxConnections`, is reported once, and disconnects no peer", async () => {
    const a = await startNode("a", { maxConnections: 8, handshakeTimeoutMs: 60_000 });
    const rejections: Rejection[] = [];
    a.rejections.subscribe((rejection) => rejections.push(rejection));
    const b = await startNode("b");
    a.setPeers(new Map([["b", b.address ?? ""]]));
    b.setPeers(new Map([["a", a.address ?? ""]]));
    await first(b.connections, (change) => change.up);
    const flood = await Promise.all(Array.from({ length: 50 }, () => dialRaw(a.address)));
    const closed = flood.map((socket) => once(socket.resume(), "close"));
    await Promise.all(closed.slice(0, 43)); // the limit of 8 leaves seven connections beside that of b
    expect(rejections).toEqual([{ from: null, reason: "more than 8 connections" }]);
    const arrival = first(a.messages, ({ from }) => from === "b");
    b.send("a", heartbeat(1));
    await arrival;
    for (const socket of flood) socket.destroy();
    await Promise.all(closed);
  });

  it("ends after a time, because each handshake has a timeout", async () => {
    const a = await startNode("a", { handshakeTimeoutMs: 300 });
    const rejection = first(a.rejections);
    const half = await dialRaw(a.address);
    half.write(Buffer.from("1603010100", "hex"));
    expect(await rejection).toEqual({ from: null, reason: "no TLS handshake within 300 ms", remoteAddress });
    await once(half.resume(), "close");
  });
});

describe("certificates", () => {
  it("new connections use renewed certificates without a restart", async () => {
    let current: TlsOptions = authority.node(CLUSTER, "a");
    const next = new Authority("the next");
    const a = await start("a", () => current);
    const newcomer = next.node(CLUSTER, "b");
    expect(await greet(await dialTls(a.address, newcomer), "b")).toMatch(/^the certificate is not accepted/);
    current = { ...next.node(CLUSTER, "a"), ca: [authority.pem, next.pem] };
    const b = await start("b", newcomer);
    const up = first(b.connections, (change) => change.up);
    b.setPeers(new Map([["a", a.address ?? ""]])); // b trusts only the new authority
    await up;
  });

  it("connections in both directions close when their authority is removed, but not at a renewal", async () => {
    const next = new Authority("the next");
    let current: TlsOptions = { ...next.node(CLUSTER, "a"), ca: next.pem + authority.pem };
    const reads = new Subject<void>();
    const a = await start("a", () => (reads.next(), current), { pingIntervalMs: 10, maxSilentIntervals: 1000 });
    const b = await start("b", { ...authority.node(CLUSTER, "b"), ca: [authority.pem, next.pem] });
    const changes = (): Promise<unknown> => Promise.all([first(a.connections), first(b.connections)]);
    const opened = changes();
    a.setPeers(new Map([["b", b.address ?? ""]]));
    b.setPeers(new Map([["a", a.address ?? ""]]));
    expect(await opened).toMatchObject([{ up: true }, { up: true }]);

    const closed = changes();
    current = { ...next.node(CLUSTER, "a"), ca: [authority.pem, next.pem] };
    await first(reads);
    const arrival = first(a.messages);
    b.send("a", heartbeat(1));
    expect(await Promise.race([closed, arrival])).toMatchObject({ from: "b" });

    current = next.node(CLUSTER, "a");
    expect(await closed).toMatchObject([{ error: "refused: an authority was removed from ca" }, { up: false }]);
    const rejection = await first(a.rejections, ({ reason }) => reason.includes("not accepted"));
    expect(rejection.from).toBe("b");
  });

  const uris = [`rxraft://${CLUSTER}/a`];
  const indented = foreign.pem.replaceAll(/^/gm, "  ");

  it.each<[string, () => TlsOptions, RegExp]>([
    ["of another authority", () => ({ ...foreign.node(CLUSTER, "a"), ca: authority.pem }), /as a server's/],
    ["of a twin of the authority", () => ({ ...twin.node(CLUSTER, "a"), ca: authority.pem }), /as a server's/],
    ["only for servers", () => authority.issue({ name: "new", uris, onlyAs: "server" }), /as a client's.*purpose/],
    ["only for clients", () => authority.issue({ name: "new", uris, onlyAs: "client" }), /as a server's.*purpose/],
    ["expired", () => authority.issue({ name: "new", uris, validUntil: new Date(Date.now() - 60_000) }), /expired/],
    ["of another node", () => authority.node(CLUSTER, "c"), /it must name/],
    ["with another key", () => ({ ...authority.node(CLUSTER, "a"), key: foreign.node(CLUSTER, "a").key }), /not fit/],
    [
      "beside a damaged authority",
      () => ({ ...authority.node(CLUSTER, "a"), ca: authority.pem + indented }),
      /2 in ca/,
    ],
  ])("a renewed certificate that is %s is refused, and the old one stays", async (_, renewed, reason) => {
    let current: TlsOptions = authority.issue({ name: "old", uris });
    const a = await start("a", () => current, { pingIntervalMs: 10, maxSilentIntervals: 1000 });
    const refusals = defined(a.renewalRefusals);
    const shownName = async () =>
      (await dialTls(a.address, authority.node(CLUSTER, "b"))).getPeerCertificate().subject.CN;
    current = renewed();
    expect(await first(refusals, Boolean)).toMatch(reason);
    expect(await shownName()).toBe("old");
    expect(await failureOf(a, "b", (await startNode("c")).address)).toContain("it must name"); // so it still dials
    current = authority.issue({ name: "sound", uris });
    await first(refusals, (refusal) => refusal === null);
    expect(await shownName()).toBe("sound");
  });

  it("a renewed certificate that is not valid yet is taken once it is", async () => {
    let current = authority.node(CLUSTER, "a");
    const a = await start("a", () => current, { pingIntervalMs: 10 });
    const refusals = defined(a.renewalRefusals);
    current = authority.issue({ name: "early", uris, validFrom: new Date(Date.now() + 3_000) });
    expect(await first(refusals, Boolean)).toContain("not yet valid");
    await first(refusals, (refusal) => refusal === null);
    expect((await dialTls(a.address, authority.node(CLUSTER, "b"))).getPeerCertificate().subject.CN).toBe("early");
  });

  it("connections that fail because the function throws don't count towards `maxConnections`", async () => {
    const source = jest.fn(() => authority.node(CLUSTER, "a"));
    const a = await start("a", source, { maxConnections: 2 });
    source.mockImplementation(() => {
      throw new Error("the vault is closed");
    });
    for (let attempt = 1; attempt <= 4; attempt += 1) {
      const rejection = first(a.rejections);
      await expect(dialTls(a.address, authority.node(CLUSTER, "b"))).rejects.toMatchObject({ code: "ECONNRESET" });
      expect((await rejection).reason).toBe("the vault is closed");
    }
  });

  it.each([
    ["is indented", indented],
    ["has lost a line", foreign.pem.replace(/\n.*\n/, "\n")],
    ["has lost its first line", foreign.pem.replace(/.*\n/, "")],
    ["has lost its last line", foreign.pem.replace(/-----END.*/, "")],
  ])("a bundle is refused if its second certificate %s", (_, damaged) => {
    const good = authority.node(CLUSTER, "a");
    for (const field of ["ca", "cert"] as const) {
      const create = () =>
        new TcpTransport({ listen: "127.0.0.1:0", tls: { ...good, [field]: good[field] + damaged } });
      expect(create).toThrow(ConfigError);
      expect(create).toThrow(`certificate 2 in ${field} is not valid PEM`);
    }
  });

  it.each([
    ["remarks", `# the old one\n${foreign.pem}\nsubject=CN = new\n${authority.pem}\n# the end`],
    ["Windows line breaks", (foreign.pem + authority.pem).replaceAll("\n", "\r\n")],
    ["no last line break", (foreign.pem + authority.pem).trimEnd()],
    ["a byte order mark before each certificate", `\uFEFF${foreign.pem}\uFEFF${authority.pem}`],
  ])("a bundle may have %s", async (_, ca) => {
    const a = await start("a", { ...authority.node(CLUSTER, "a"), ca });
    expect(await greet(await dialTls(a.address, authority.node(CLUSTER, "b")), "b")).toBe("");
  });

  it("a new cluster says why its handshakes fail, although the peer was down at first", async () => {
    const [portA, portB] = await findFree(2);
    const peers = { a: `127.0.0.1:${portA}`, b: `127.0.0.1:${portB}` };
    const timing = { electionTimeoutMinMs: 50, electionTimeoutMaxMs: 100, heartbeatIntervalMs: 10 };
    const nodeOf = (id: "a" | "b") => {
      const tls = { ...authority.node(CLUSTER, id), ca: foreign.pem };
      const adapters = { storage: new MemoryStorage(), transport: new TcpTransport({ listen: peers[id], tls }) };
      return createRaftNode({ id, peers, clusterId: CLUSTER, ...timing, ...adapters, stateMachine: new ListMachine() });
    };
    await using a = nodeOf("a");
    await using b = nodeOf("b");
    const delay = (text: string) =>
      first(a.events.pipe(ofType("FoundingDelayed")), ({ message }) => message.includes(text));
    await Promise.all([delay("No answer: b; start them"), a.start()]);
    const [{ message }] = await Promise.all([delay("Failed handshake"), b.start()]);
    expect(message).toMatch(/^(?!.*start them).*Failed handshake: b \(.*certificate.*\)/);
    await Promise.all([delay("No answer: b; start them"), b.stop()]);
  });

  it("`start` fails with the certificate of another node, and succeeds later with the right certificate", async () => {
    let current = authority.node(CLUSTER, "b");
    const transport = new TcpTransport({ listen: "127.0.0.1:0", tls: () => current });
    started.push(transport);
    await expect(transport.start({ clusterId: CLUSTER, nodeId: "a" })).rejects.toThrow(
      "the TLS options are not those of this node: the certificate names URI:rxraft://test/b; it must name rxraft://test/a",
    );
    current = authority.node(CLUSTER, "a");
    await transport.start({ clusterId: CLUSTER, nodeId: "a" });
  });

  const encrypted = (key: string): string | Buffer =>
    createPrivateKey(key).export({ type: "pkcs8", format: "pem", cipher: "aes-256-cbc", passphrase: "abcd" });

  it("an encrypted key works with its passphrase", async () => {
    const own = authority.node(CLUSTER, "a");
    const a = await start("a", { ...own, key: encrypted(own.key), passphrase: "abcd" });
    expect(await greet(await dialTls(a.address, authority.node(CLUSTER, "b")), "b")).toBe("");
  });

  const bad: readonly (readonly [string, (good: TlsCredentials) => Partial<TlsOptions>, string])[] = [
    ["without `ca`", () => ({ ca: [] }), "ca is missing"],
    ["with a `ca` that is not in PEM format", () => ({ ca: "./ca.pem" }), "ca is not a certificate in PEM"],
    [
      "with one element of `ca` that is not in PEM format",
      ({ ca }) => ({ ca: [ca, "x"] }),
      "ca is not a certificate in PEM",
    ],
    ["with an empty `cert`", () => ({ cert: "" }), "cert is not a certificate in PEM"],
    ["with the path of a key", () => ({ key: "./a.key" }), "key is not a private key in PEM"],
    [
      "with escaped line breaks in the key",
      ({ key }) => ({ key: key.replaceAll("\n", "\\n") }),
      "key is not a private key in PEM; its line breaks are written as a backslash and an n",
    ],
    ["with an encrypted key", ({ key }) => ({ key: encrypted(key) }), "key is encrypted, and no passphrase is given"],
    ["with a wrong passphrase", ({ key }) => ({ key: encrypted(key), passphrase: "x" }), "passphrase does not decrypt"],
    ["without a key", () => ({ key: undefined as never }), "key is missing"],
    ["with the key of another node", () => ({ key: authority.node(CLUSTER, "b").key }), "key does not fit cert: "],
    [
      "with the certificate of an authority",
      () => ({ cert: authority.pem }),
      "cert is the certificate of an authority (CA:TRUE)",
    ],
  ];
  it.each(bad)(
    "TLS options %s are refused by the constructor, and the error doesn't contain the key",
    (_name, change, reason) => {
      const options = { ...authority.node(CLUSTER, "a"), ...change(authority.node(CLUSTER, "a")) };
      const construct = (): TcpTransport => new TcpTransport({ listen: "127.0.0.1:0", tls: options });
      expect(construct).toThrow(`tls is "${reason}`);
      expect(construct).not.toThrow("PRIVATE");
    },
  );
});
