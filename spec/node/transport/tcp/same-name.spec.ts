import { once } from "node:events";
import type { ConnectionChange } from "../../../../lib/base/ports.js";
import { TcpTransport, type TcpTransportOptions } from "../../../../lib/node/transport/tcp.js";
import { expectAfter, useFakeTimers } from "../../../support/fake-timers.js";
import { first, greetRaw, heartbeat, messageFrame, nextAccepted } from "./raw-peer.js";

const started: TcpTransport[] = [];

async function start(id: string, options: Partial<TcpTransportOptions> = {}): Promise<TcpTransport> {
  const transport = new TcpTransport({ listen: "127.0.0.1:0", ...options });
  await transport.start({ clusterId: "test", nodeId: id });
  started.push(transport);
  return transport;
}

afterEach(async () => {
  jest.useRealTimers();
  for (const transport of started.splice(0)) await transport.stop();
});

describe("S79 a second connection with the same node id", () => {
  it("replaces a first connection that does not answer", async () => {
    useFakeTimers();
    const a = await start("a", { pingIntervalMs: 20, maxSilentIntervals: 1000 });
    const [accepted, one] = await Promise.all([nextAccepted(), greetRaw(a.address)]);
    const [probed, gone] = [once(one, "data"), once(one, "close")];
    const greeted = greetRaw(a.address);
    await probed;
    await expectAfter(20, () => accepted.destroyed);
    const [two] = await Promise.all([greeted, gone]);
    const arrival = first(a.messages);
    two.write(messageFrame(heartbeat(1)));
    expect((await arrival).from).toBe("peer");
    two.destroy();
  });

  it("is accepted at once when the first connection closes", async () => {
    const a = await start("a", { pingIntervalMs: 3_600_000, handshakeTimeoutMs: 3_600_000 });
    const one = await greetRaw(a.address);
    const probed = new Promise((resolve) => one.once("data", resolve));
    const two = greetRaw(a.address);
    await probed;
    one.destroy();
    const arrival = first(a.messages);
    (await two).write(messageFrame(heartbeat(1)));
    await arrival;
    (await two).destroy();
  });

  it("is refused while the first connection is alive", async () => {
    const patient = { pingIntervalMs: 3_600_000, handshakeTimeoutMs: 3_600_000 };
    const [a, b] = [await start("a", patient), await start("b", patient)];
    a.setPeers(new Map([["b", b.address ?? ""]]));
    const up = first(b.connections, ({ up: isConnected }) => isConnected);
    b.setPeers(new Map([["a", a.address ?? ""]]));
    await up;
    const changes: ConnectionChange[] = [];
    b.connections.subscribe((change) => changes.push(change));
    for (let attempt = 1; attempt <= 5; attempt += 1) {
      const rejection = first(a.rejections);
      const impostor = await greetRaw(a.address, { from: "b" });
      expect(await rejection).toEqual({
        from: "b",
        reason: "another connection under this id is alive",
        remoteAddress: "127.0.0.1",
      });
      impostor.destroy();
    }
    const arrival = first(a.messages);
    b.send("a", heartbeat(1));
    expect(await arrival).toEqual({ from: "b", message: heartbeat(1) });
    expect(changes).toEqual([]);
  });

  it("keeps out a third connection until the second one is accepted or refused", async () => {
    const a = await start("a", { pingIntervalMs: 3_600_000, handshakeTimeoutMs: 3_600_000 });
    const one = await greetRaw(a.address);
    const probed = new Promise((resolve) => one.once("data", resolve));
    const two = greetRaw(a.address);
    await probed;
    const rejection = first(a.rejections);
    const three = await greetRaw(a.address);
    expect(await rejection).toEqual({
      from: "peer",
      reason: "this node id is already connected; checking whether that connection is alive",
      remoteAddress: "127.0.0.1",
    });
    one.destroy();
    for (const socket of [await two, three]) socket.destroy();
  });
});
