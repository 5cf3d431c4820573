import { once } from "node:events";
import net from "node:net";
import type { TransportIdentity } from "../../../../lib/base/ports.js";
import { TcpTransport } from "../../../../lib/node/transport/tcp.js";
import { first, heartbeat, nextDialed } from "./raw-peer.js";

const HISTORY = 7;
const NOWHERE = "not an address";
const started: TcpTransport[] = [];

async function start(nodeId: string, identity: Partial<TransportIdentity> = {}): Promise<TcpTransport> {
  const options = { reconnectMinMs: 5, reconnectMaxMs: 20 };
  const transport = new TcpTransport({ listen: "127.0.0.1:0", ...options });
  await transport.start({ clusterId: "test", nodeId, hasData: true, history: () => HISTORY, ...identity });
  started.push(transport);
  return transport;
}

const atB = (address: string | null): Map<string, string> => new Map([["b", address ?? ""]]);

async function expectDelivery(from: TcpTransport, to: TcpTransport, setPeers: () => void): Promise<void> {
  const up = first(from.connections, ({ up }) => up);
  setPeers();
  await up;
  const arrival = first(to.messages);
  from.send("b", heartbeat(1));
  expect(await arrival).toEqual({ from: "a", message: heartbeat(1) });
}

/** Resolves once `count` attempts to connect have failed. */
async function failedAttempts(count: number): Promise<void> {
  for (let i = 0; i < count; i += 1) {
    const socket = await nextDialed();
    await new Promise((resolve) => socket.once("close", resolve));
  }
}

afterEach(async () => {
  for (const transport of started.splice(0)) await transport.stop();
});

describe("the address of a member in `peers`", () => {
  it("is dialed if another node answers at the logged address", async () => {
    const [other, b] = [await start("c"), await start("b")];
    const a = await start("a", { fallbackAddresses: atB(b.address) });
    await expectDelivery(a, b, () => a.setPeers(atB(other.address)));
  });

  it("is not dialed while the logged address works", async () => {
    const [old, b] = [await start("b"), await start("b")];
    const a = await start("a", { fallbackAddresses: atB(old.address) });
    await expectDelivery(a, b, () => a.setPeers(atB(b.address)));
  });

  it.each([
    ["an empty node", "b", 0],
    ["a node of another cluster", "b", HISTORY + 1],
    ["another member", "c", HISTORY],
  ])("does not let %s take the member's place", async (_, id, history) => {
    const stranger = await start(id, { history: () => history });
    const a = await start("a", { fallbackAddresses: atB(stranger.address) });
    const reports: unknown[] = [];
    a.connections.subscribe(({ up }) => reports.push(up));
    a.rejections.subscribe((rejection) => reports.push(rejection));
    const failed = failedAttempts(2);
    a.setPeers(atB(NOWHERE));
    await failed;
    expect(reports).toEqual([false]);
  });

  it("is forgotten once the cluster has moved the member away from it", async () => {
    const hangsUp = net.createServer((socket) => socket.destroy()).listen(0, "127.0.0.1");
    await once(hangsUp, "listening");
    const old = await start("b");
    const a = await start("a", { fallbackAddresses: atB(old.address) });
    await expectDelivery(a, old, () => a.setPeers(atB(old.address)));
    const changes: boolean[] = [];
    a.connections.subscribe(({ up }) => changes.push(up));
    const failed = failedAttempts(3);
    a.setPeers(atB(`127.0.0.1:${(hangsUp.address() as net.AddressInfo).port}`));
    await failed;
    hangsUp.close();
    expect(changes).not.toContain(true);
  });
});
