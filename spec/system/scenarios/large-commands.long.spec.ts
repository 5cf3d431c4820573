import dns from "node:dns";
import net, { isIP, type LookupFunction } from "node:net";
import { firstValueFrom, map, take, toArray } from "rxjs";
import type { PeerMessage } from "../../../lib/base/ports.js";
import { appendOf, sampleMessages } from "../../../lib/testing/transport-suite.js";
import { TcpTransport } from "../../../lib/node/transport/tcp.js";
import { WireEncoder } from "../../../lib/node/transport/wire-encoder.js";
import { defined } from "../../support/defined.js";
import { TcpProxy } from "../../support/tcp-proxy.js";
import { first, heartbeat, RawServer } from "../../node/transport/tcp/raw-peer.js";

let a: TcpTransport;
let b: TcpTransport;
let proxy: TcpProxy;

async function start(nodeId: string): Promise<TcpTransport> {
  const transport = new TcpTransport({ listen: "127.0.0.1:0", pingIntervalMs: 60_000, handshakeTimeoutMs: 60_000 });
  await transport.start({ clusterId: "test", nodeId });
  return transport;
}

const nextUp = (): Promise<unknown> => first(a.connections, ({ up }) => up);

function connect(address: string): Promise<unknown> {
  a.setPeers(new Map([["b", address]]));
  return nextUp();
}

beforeEach(async () => {
  [a, b, proxy] = await Promise.all([start("a"), start("b"), TcpProxy.started()]);
  proxy.target = b.address;
});

afterEach(async () => {
  jest.restoreAllMocks();
  await Promise.all([a.stop(), b.stop(), proxy.stop()]);
});

describe("S108 heartbeats overtake bulk data", () => {
  const data = (bytes: number): Uint8Array => Buffer.alloc(bytes, "abcdefg");
  const appends = (count: number, bytes: number): PeerMessage[] =>
    Array.from({ length: count }, (_, at) =>
      appendOf([{ index: at + 1, term: 1, kind: "command", payload: data(bytes) }]),
    );
  const bytesOf = (messages: PeerMessage[]): Buffer =>
    Buffer.concat(messages.flatMap((message) => new WireEncoder(0).encode(message)));
  const chunk = defined(sampleMessages().find((message) => message.type === "installSnapshot"));
  const reply = defined(sampleMessages().find((message) => message.type === "forwardReply"));

  test.each<[string, () => PeerMessage[]]>([
    ["commands of 8 MiB", () => [...appends(2, 8 << 20), appendOf([])]],
    ["a full window of appends", () => appends(16, 1 << 20)],
    ["chunks of a snapshot", () => [0, 1 << 20].map((offset) => ({ ...chunk, offset, data: data(1 << 20) }))],
    [
      "forwarded commands",
      () =>
        [8 << 20, 1].map((bytes, id) => ({
          type: "forwardRequest",
          id,
          operation: "propose",
          timeoutMs: 1,
          payload: data(bytes),
        })),
    ],
  ])("%s arrive whole and in order, after a later reply and a later heartbeat", async (_name, make) => {
    await connect(proxy.address);
    const [bulk, urgent] = [make(), [reply, heartbeat(1)]];
    const arrivals = firstValueFrom(
      b.messages.pipe(
        map(({ message }) => message),
        take(bulk.length + urgent.length),
        toArray(),
      ),
    );
    for (const message of [...bulk, ...urgent]) {
      a.send("b", message);
      a.flush();
    }
    const [received, expected] = [await arrivals, [...urgent, ...bulk]];
    expect(received.map(({ type }) => type)).toEqual(expected.map(({ type }) => type));
    expect(bytesOf(received).equals(bytesOf(expected))).toBe(true);
  });

  test.each([
    [5, 8 << 20],
    [5000, 8 << 10],
  ])("%i appends of %i bytes fill the queue, but not the unlimited buffers of the network", async (count, bytes) => {
    let onHeartbeat = (): void => undefined;
    const network = new RawServer("b", (socket) => {
      socket.cork(); // takes all data, but returns no receipts
      network.serve(socket, () => {
        if (network.received.at(-1)?.type === "heartbeat") onHeartbeat();
      });
    });
    await connect(await network.listen());
    const drop = first(a.drops);
    for (const message of appends(count, bytes)) a.send("b", message);
    await drop;
    for (let round = 1; round <= 20; round += 1) {
      a.send("b", heartbeat(round));
      await new Promise<void>((resolve) => (onHeartbeat = resolve));
    }
    const { bytesRead } = defined(network.sockets[0]);
    await network.close();
    expect(bytesRead).toBeLessThan(600 << 10);
  });
});

describe("S109 look-ups of a host name hang", () => {
  let lookups: ((address: string) => void)[];
  const answer = (address: string): void => defined(lookups.shift())(address);
  const connectByName = (): Promise<unknown> => connect(proxy.address.replace("127.0.0.1", "b.test"));

  beforeEach(() => {
    lookups = [];
    const lookup: LookupFunction = (_host, _options, callback) => {
      lookups.push((address) => callback(null, [{ address, family: isIP(address) }]));
    };
    jest.spyOn(dns, "lookup").mockImplementation(lookup as typeof dns.lookup);
  });

  test("a node reconnects to the last known address, and look-ups don't pile up", async () => {
    const up = connectByName();
    answer("127.0.0.1");
    await up;
    for (let count = 0; count < 3; count += 1) {
      proxy.cut();
      await nextUp();
    }
    expect(lookups).toHaveLength(1);
  });

  test("a late answer with a changed address serves the next attempt", async () => {
    const dial = jest.spyOn(net, "connect");
    const up = connectByName();
    answer("127.0.0.1");
    await up;
    proxy.cut();
    await nextUp();
    answer("::1");
    const dialed = new Promise((resolve) => {
      dial.mockImplementationOnce(((options: net.TcpNetConnectOpts) =>
        net.createConnection(options).once("lookup", (_error, address) => resolve(address))) as typeof net.connect);
    });
    proxy.cut();
    expect(await dialed).toBe("::1");
  });
});
