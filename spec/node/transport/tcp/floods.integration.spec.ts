import { spawnSync } from "node:child_process";
import { once } from "node:events";
import type { Socket } from "node:net";
import { TcpTransport, type TcpTransportOptions } from "../../../../lib/node/transport/tcp.js";
import { Authority } from "../../../support/certificates.js";
import { Child } from "../../../support/child.js";
import { expectAfter, useFakeTimers } from "../../../support/fake-timers.js";
import { itOnPosix } from "../../../support/platform.js";
import { transpile } from "../../../support/transpile.js";
import { dialRaw, first, nextAccepted } from "./raw-peer.js";

const WITHOUT_DESCRIPTORS = "spec/node/transport/tcp/children/without-descriptors.ts";
const authority = new Authority("the cluster");

describe.each(["TCP", "TLS"])("a %s port", (protocol) => {
  const started: TcpTransport[] = [];
  afterEach(() => {
    jest.useRealTimers();
    jest.restoreAllMocks();
    return Promise.all(started.splice(0).map((transport) => transport.stop()));
  });

  async function start(nodeId: string, options: Partial<TcpTransportOptions> = {}): Promise<TcpTransport> {
    const tls = protocol === "TLS" ? { tls: authority.node("test", nodeId) } : {};
    const transport = new TcpTransport({ listen: "127.0.0.1:0", handshakeTimeoutMs: 3_600_000, ...tls, ...options });
    started.push(transport);
    await transport.start({ clusterId: "test", nodeId });
    return transport;
  }

  async function connectPeerTo({ address }: TcpTransport): Promise<void> {
    const peer = await start("b");
    peer.setPeers(new Map([["a", address ?? ""]]));
    await first(peer.connections, ({ up }) => up);
  }

  it("keeps its bound, and has room for a peer, after connections were reset before it accepted them", async () => {
    const a = await start("a", { maxConnections: 4 });
    // This process is blocked while the child runs, so every connection is dead when it is accepted.
    const reset = `for (let i = 0; i < 50; i++) net.connect(process.argv[1], "127.0.0.1", function () { this.resetAndDestroy() })`;
    expect(spawnSync(process.execPath, ["-e", reset, a.address?.split(":")[1] ?? ""]).status).toBe(0);
    await connectPeerTo(a);

    const idle: Socket[] = [];
    for (let i = 0; i < 10; i += 1) idle.push((await Promise.all([nextAccepted(), dialRaw(a.address)]))[0]);
    expect(idle.flatMap((socket, i) => (socket.destroyed ? [] : i))).toEqual([7, 8, 9]);
  });

  it.each([
    ["stays silent", ""],
    ["stalls after a byte", protocol === "TLS" ? "\x16" : "R"], // the first byte of a handshake or a greeting
  ])("closes a connection whose client %s, after `handshakeTimeoutMs`", async (_, text) => {
    useFakeTimers();
    const a = await start("a", { handshakeTimeoutMs: 60_000 });
    const [accepted, client] = await Promise.all([nextAccepted(), dialRaw(a.address)]);
    client.write(text);
    await expectAfter(60_000, () => accepted.destroyed);
    if (!accepted.closed) await once(accepted, "close");
    client.destroy();
  });

  it.each<[string, (socket: Socket) => unknown]>([
    ["closes its half", (socket) => socket.end("\x16")],
    ["resets after a byte", (socket) => socket.write("\x16", () => socket.resetAndDestroy())],
  ])("closes a connection whose client %s", async (_, act) => {
    const a = await start("a");
    const [accepted, client] = await Promise.all([nextAccepted(), dialRaw(a.address)]);
    act(client);
    if (!accepted.closed) await once(accepted, "close").catch(() => undefined); // a reset is an error
    expect(accepted.destroyed).toBe(true);
    client.destroy();
  });

  itOnPosix("connects again after a time without file descriptors", async () => {
    const script = transpile([WITHOUT_DESCRIPTORS]).file(WITHOUT_DESCRIPTORS);
    const child = new Child("sh", ["-c", 'ulimit -n 128; exec "$@"', "sh", process.execPath, script, protocol]);
    expect(await child.ended).toMatchObject({
      code: 0,
      stderr: "",
      lines: [expect.stringContaining("EMFILE"), "not accepted", "connected"],
    });
  });
});
