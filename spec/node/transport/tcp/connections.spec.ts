import dns from "node:dns";
import { type LookupFunction, Socket } from "node:net";
import { Subject } from "rxjs";
import { Dialer } from "../../../../lib/node/transport/tcp/connections.js";
import { tcpSettings } from "../../../../lib/node/transport/tcp/options.js";
import { type DialTarget, plainSockets } from "../../../../lib/node/transport/tcp/sockets.js";

describe("a Dialer that knows the addresses of a silent host", () => {
  let dialer: Dialer;
  let socket: Socket;
  let dialed: unknown;
  let answer: Parameters<LookupFunction>[2];
  const addresses = (...hosts: number[]) => hosts.map((host) => ({ address: `10.0.0.${host}`, family: 4 }));

  beforeEach(() => {
    jest.useFakeTimers();
    const lookup: LookupFunction = (_host, _options, callback) => void (answer = callback);
    jest.spyOn(dns, "lookup").mockImplementation(lookup as typeof dns.lookup);
    const connect = (target: DialTarget): Socket => {
      dialed = null;
      target.lookup(target.host, { all: true }, (error, found) => (dialed = error ?? found));
      return (socket = new Socket());
    };
    dialer = new Dialer("b", "b.test:1", {
      identity: { clusterId: "test", nodeId: "a" },
      settings: tcpSettings({ listen: "127.0.0.1:0" }),
      sockets: { ...plainSockets, dials: [{ connect, distrust: () => "" }] },
      messages: new Subject(),
      connections: new Subject(),
      rejections: new Subject(),
      isPeer: () => true,
    });
    dialer.dial();
    answer(null, addresses(1, 2));
    socket.emit("close");
    dialer.dial();
  });

  afterEach(() => {
    dialer.close("stopping");
    jest.useRealTimers();
    jest.restoreAllMocks();
  });

  it("gives up its attempt when a late answer has other addresses, but not twice in a row", () => {
    jest.advanceTimersByTime(20);
    answer(null, addresses(3));
    expect(socket.destroyed).toBe(true);
    dialer.dial();
    jest.advanceTimersByTime(20);
    expect(dialed).toEqual(addresses(3));
    answer(null, addresses(4));
    expect(socket.destroyed).toBe(false);
  });

  it("keeps its attempt when a late answer has the same addresses in another order", () => {
    jest.advanceTimersByTime(20);
    answer(null, addresses(2, 1));
    expect(socket.destroyed).toBe(false);
  });

  it("dials the known addresses after EAI_AGAIN", () => {
    answer(Object.assign(new Error("try again"), { code: "EAI_AGAIN" }), []);
    expect(dialed).toEqual(addresses(1, 2));
  });
});
