import { Subject } from "rxjs";
import type { Inbound, PeerMessage, Transport } from "../../../lib/base/ports.js";
import { BackpressureTransport } from "../../../lib/node/isolate/worker-adapters.js";

class FakeTransport implements Transport {
  readonly messages = new Subject<Inbound>();
  readonly connections = new Subject<never>();
  readonly rejections = new Subject<never>();
  readonly drops = new Subject<number>();
  readonly sent: [string, PeerMessage][] = [];
  start = (): Promise<void> => Promise.resolve();
  setPeers = (): void => undefined;
  flush = (): void => undefined;
  stop = (): Promise<void> => Promise.resolve();
  send(to: string, message: PeerMessage): void {
    this.sent.push([to, message]);
  }
}

const append = (count: number): PeerMessage => ({
  type: "append",
  term: 1,
  round: 1,
  previous: { index: 0, term: 0 },
  commit: 0,
  entries: Array.from({ length: count }, (_, at) => ({
    index: at + 1,
    term: 1,
    kind: "command" as const,
    payload: new Uint8Array(1),
  })),
});
const command = (id: number): PeerMessage => ({
  type: "forwardRequest",
  id,
  operation: "propose",
  payload: new Uint8Array(2),
  timeoutMs: 100,
});

describe("the transport of an isolated node", () => {
  let inner: FakeTransport;
  let posted: number[];
  let taken: PeerMessage[];
  let isBehind: boolean;
  let inform: () => void;
  let transport: BackpressureTransport;
  beforeEach(() => {
    inner = new FakeTransport();
    posted = [];
    taken = [];
    isBehind = false;
    transport = new BackpressureTransport({
      inner,
      onDropped: (count) => posted.push(count),
      isBehind: () => isBehind,
      whenInformed: () => new Promise((resolve) => (inform = resolve)),
    });
    transport.messages.subscribe(({ message }) => taken.push(message));
  });
  const arrive = (message: PeerMessage): void => inner.messages.next({ from: "b", message });

  it("passes on a forwarded command without asking the application", () => {
    arrive(command(7));
    expect([taken, posted]).toEqual([[command(7)], []]);
  });

  it("does not refuse the second copy of a command that it has passed on, nor pass on one that it has refused", () => {
    arrive(command(1));
    isBehind = true;
    arrive(command(1));
    arrive(command(2));
    isBehind = false;
    arrive(command(2));
    expect(taken).toEqual([command(1)]);
    expect(inner.sent).toMatchObject([["b", { id: 2, outcome: { code: "overloaded" } }]]);
  });

  it("tells a successor to campaign only after the application has seen the end of the lease", async () => {
    transport.send("b", { type: "timeoutNow", term: 1 });
    await new Promise(setImmediate);
    expect(inner.sent).toEqual([]);
    inform();
    await new Promise(setImmediate);
    expect(inner.sent).toMatchObject([["b", { type: "timeoutNow" }]]);
  });

  it("drops entries and refuses commands while the application is too far behind, but passes heartbeats on, and reports the drops later", () => {
    isBehind = true;
    arrive(append(2));
    arrive(append(0));
    arrive(command(1));
    expect(taken).toEqual([append(0)]);
    expect(inner.sent).toMatchObject([["b", { id: 1, outcome: { code: "overloaded" } }]]);
    arrive(append(1));
    expect(posted).toEqual([]);
    isBehind = false;
    arrive(append(1));
    expect(posted).toEqual([2]);
    expect(taken).toEqual([append(0), append(1)]);
  });
});
