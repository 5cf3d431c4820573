import assert from "node:assert/strict";
import { filter, firstValueFrom, type Observable, throwError, timeout } from "rxjs";
import type { ConnectionChange, Inbound, PeerMessage, Transport } from "../base/ports.js";
import { configurationOf } from "../core/configuration.js";
import { EMPTY_PAYLOAD, ENTRY_OVERHEAD_BYTES, type Entry, type NodeId } from "../core/entry.js";
import type { Append } from "../core/messages.js";
import type { ComplianceCase } from "./storage-fixture.js";

/** The network of one test case. It creates the transports. */
export interface TransportFixture<T extends Transport = Transport> {
  /** Creates a transport on this network, without starting it. */
  create(id: NodeId): T;
  /** The address at which other transports reach `transport`. Called after `transport` has started. */
  addressOf(id: NodeId, transport: T): string;
}

/**
 * A case fails if it waits longer than this for a message or a connection. The limit is high because the machine may be
 * busy.
 */
const PATIENCE_MS = 60_000;

const CLUSTER = "suite";

/**
 * Tests that a transport adapter keeps the contract of `Transport`. Returns cases for any test runner.
 *
 * @example
 * for (const { name, run } of transportSuite(() => {
 *   const network = new MemoryNetwork();
 *   return { create: () => network.transport(), addressOf: (id) => id };
 * })) test(name, run);
 */
export function transportSuite<T extends Transport>(makeFixture: () => TransportFixture<T>): readonly ComplianceCase[] {
  return CASES.map(([name, check]) => ({
    name,
    async run() {
      const bench = new TransportBench(makeFixture());
      try {
        await check(bench);
      } finally {
        await bench.stopAll();
      }
    },
  }));
}

interface Host {
  readonly id: NodeId;
  readonly transport: Transport;
  readonly address: string;
  readonly received: Inbound[];
  readonly changes: ConnectionChange[];
}

/** The transports of one case, with the messages and connection changes that each has emitted. */
class TransportBench {
  readonly #transports: Transport[] = [];

  constructor(private readonly fixture: TransportFixture) {}

  create(id: NodeId): Transport {
    const transport = this.fixture.create(id);
    this.#transports.push(transport);
    return transport;
  }

  async start(id: NodeId, clusterId = CLUSTER): Promise<Host> {
    const transport = this.create(id);
    const received: Inbound[] = [];
    const changes: ConnectionChange[] = [];
    transport.messages.subscribe((inbound) => received.push(inbound));
    transport.connections.subscribe((change) => changes.push(change));
    await transport.start({ clusterId, nodeId: id });
    return { id, transport, address: this.fixture.addressOf(id, transport), received, changes };
  }

  /** Starts one transport for each id, makes them each other's peers, and waits until all are connected. */
  async connected<const Ids extends readonly NodeId[]>(...ids: Ids): Promise<{ [K in keyof Ids]: Host }> {
    const hosts: Host[] = [];
    for (const id of ids) hosts.push(await this.start(id));
    introduce(...hosts);
    for (const host of hosts) {
      for (const peer of hosts) if (peer !== host) await connection(host, peer.id, true);
    }
    return hosts as { [K in keyof Ids]: Host };
  }

  async stopAll(): Promise<void> {
    for (const transport of this.#transports) await transport.stop();
  }
}

const CASES: readonly (readonly [string, (bench: TransportBench) => Promise<void>])[] = [
  [
    "every kind of message arrives unchanged, with the id of its sender",
    async (bench) => {
      const [a, b] = await bench.connected("a", "b");
      for (const message of sampleMessages(Math.min(70_000, (a.transport.maxPayloadBytes ?? Infinity) / 2))) {
        a.transport.send("b", message);
        a.transport.flush();
        await arrived(b, (inbound) => inbound.message.type === message.type);
        assert.deepEqual(plain(b.received.at(-1)), plain({ from: "a", message }));
        b.received.length = 0;
      }
    },
  ],
  [
    "messages go to the peer they are sent to, and to no other",
    async (bench) => {
      const [a, b, c] = await bench.connected("a", "b", "c");
      a.transport.send("b", round(1));
      c.transport.send("b", round(2));
      a.transport.send("c", round(3));
      await Promise.all([arrived(b, isRound(1)), arrived(b, isRound(2)), arrived(c, isRound(3))]);
      assert.deepEqual(b.received.map(({ from }) => from).sort(), ["a", "c"]);
      assert.equal(c.received.length, 1);
      assert.equal(a.received.length, 0);
    },
  ],
  [
    "messages are sent even without a flush",
    async (bench) => {
      const [a, b] = await bench.connected("a", "b");
      a.transport.send("b", round(1));
      await arrived(b, isRound(1));
    },
  ],
  [
    "a thousand heartbeats arrive in order over a good link",
    async (bench) => {
      const [a, b] = await bench.connected("a", "b");
      for (let number = 1; number <= 1000; number += 1) a.transport.send("b", round(number));
      a.transport.flush();
      await arrived(b, isRound(1000));
      assert.deepEqual(
        b.received.map(({ message }) => (message.type === "heartbeat" ? message.round : 0)),
        Array.from({ length: 1000 }, (_, place) => place + 1),
      );
    },
  ],
  [
    "appends of a mebibyte arrive whole and in order",
    async (bench) => {
      const [a, b] = await bench.connected("a", "b");
      const most = a.transport.maxPayloadBytes ?? Infinity; // a node sends no more than that
      const bytes = Math.min(4096, most - ENTRY_OVERHEAD_BYTES);
      const count = Math.min(256, Math.floor(most / (bytes + ENTRY_OVERHEAD_BYTES)));
      const sent = [1, 2, 3, 4, 5].map((number) =>
        appendOf(sampleEntries(number * 1000, count, bytes, number), number),
      );
      for (const message of sent) a.transport.send("b", message);
      a.transport.flush();
      await arrived(b, ({ message }) => message.type === "append" && message.round === 5);
      assert.deepEqual(plain(b.received), plain(sent.map((message) => ({ from: "a", message }))));
    },
  ],
  [
    "the same array of entries can be sent to several peers",
    async (bench) => {
      const [a, b, c] = await bench.connected("a", "b", "c");
      const entries = sampleEntries(1, 20, 100);
      const [toB, toC] = [appendOf(entries, 1), { ...appendOf(entries, 2), commit: 9 }];
      a.transport.send("b", toB);
      a.transport.send("c", toC);
      a.transport.flush();
      await Promise.all([arrived(b, () => true), arrived(c, () => true)]);
      assert.deepEqual(plain([b.received[0]?.message, c.received[0]?.message]), plain([toB, toC]));
    },
  ],
  [
    "a message to an unknown peer is dropped without an error",
    async (bench) => {
      const [a, b] = await bench.connected("a", "b");
      a.transport.send("nobody", round(1));
      a.transport.send("b", round(2));
      await arrived(b, isRound(2));
      assert.equal(b.received.length, 1);
    },
  ],
  [
    "a node's own id among its peers is ignored",
    async (bench) => {
      const [a, b] = await bench.connected("a", "b");
      introduce(a, b);
      a.transport.send("a", round(1));
      a.transport.send("b", round(2));
      await arrived(b, isRound(2));
      assert.equal(a.received.length, 0);
      assert.ok(a.changes.every(({ peer }) => peer === "b"));
    },
  ],
  [
    "nodes of another cluster can't connect",
    async (bench) => {
      const [a, b] = await bench.connected("a", "b");
      const stranger = await bench.start("stranger", "another");
      stranger.transport.setPeers(new Map([["a", a.address]]));
      stranger.transport.send("a", round(1));
      b.transport.send("a", round(2));
      await arrived(a, isRound(2));
      assert.equal(a.received.length, 1);
      assert.ok(stranger.changes.every(({ up }) => !up));
    },
  ],
  [
    "a node without peers accepts a connection and can answer over it",
    async (bench) => {
      const leader = await bench.start("leader");
      const joiner = await bench.start("joiner");
      leader.transport.setPeers(new Map([["joiner", joiner.address]]));
      await connection(leader, "joiner", true);
      leader.transport.send("joiner", round(1));
      await arrived(joiner, isRound(1));
      joiner.transport.send("leader", round(2));
      await arrived(leader, isRound(2));
      assert.equal(leader.received[0]?.from, "joiner");
    },
  ],
  [
    "a connection goes down when the peer stops, and comes up when the peer has restarted",
    async (bench) => {
      const [a, b] = await bench.connected("a", "b");
      await b.transport.stop();
      await connection(a, "b", false);
      assert.notEqual(a.changes.at(-1)?.error, "");
      a.transport.send("b", round(1)); // dropped
      const again = await bench.start("b");
      introduce(a, again);
      await connection(a, "b", true);
      a.transport.send("b", round(2));
      await arrived(again, isRound(2));
      assert.equal(again.received.length, 1);
    },
  ],
  [
    "a removed peer is disconnected, and gets messages again once it is added again",
    async (bench) => {
      const [a, b, c] = await bench.connected("a", "b", "c");
      introduce(a, c);
      await connection(a, "b", false);
      b.transport.setPeers(new Map());
      introduce(a, b, c);
      await connection(a, "b", true);
      a.transport.send("b", round(1));
      await arrived(b, isRound(1));
    },
  ],
  [
    "peers can be set before the start",
    async (bench) => {
      const b = await bench.start("b");
      const early = bench.create("a");
      early.setPeers(new Map([["b", b.address]]));
      early.send("b", round(1)); // dropped: the transport has not started
      const up = nextOf(early.connections, (change) => change.up, "a did not report its connection to b as up");
      await early.start({ clusterId: CLUSTER, nodeId: "a" });
      await up;
      early.send("b", round(2));
      await arrived(b, isRound(2));
      assert.equal(b.received.length, 1);
      await early.stop();
    },
  ],
  [
    "stop completes the four streams, and later calls do not throw",
    async (bench) => {
      const [a, b] = await bench.connected("a", "b");
      let completed = 0;
      const streams: readonly Observable<unknown>[] = [
        a.transport.messages,
        a.transport.connections,
        a.transport.rejections,
        a.transport.drops,
      ];
      for (const stream of streams) stream.subscribe({ complete: () => (completed += 1) });
      await a.transport.stop();
      assert.equal(completed, 4);
      a.transport.send("b", round(1));
      a.transport.flush();
      introduce(a, b);
      await a.transport.stop();
      assert.equal(b.received.length, 0);
    },
  ],
  [
    "a transport that was never started can be stopped",
    async (bench) => {
      const transport = bench.create("a");
      transport.flush();
      await transport.stop();
      await transport.stop();
    },
  ],
  [
    "messages that were sent before `stop()` still reach a connected peer",
    async (bench) => {
      const [a, b] = await bench.connected("a", "b");
      a.transport.send("b", round(1));
      const arrival = arrived(b, isRound(1));
      await a.transport.stop();
      await arrival;
    },
  ],
  [
    "a second start is refused",
    async (bench) => {
      const [a] = await bench.connected("a", "b");
      await assert.rejects(a.transport.start({ clusterId: CLUSTER, nodeId: "a" }), Error);
    },
  ],
];

const round = (number: number): PeerMessage => ({ type: "heartbeat", term: 1, round: number, commit: 0 });

const isRound =
  (number: number) =>
  ({ message }: Inbound): boolean =>
    message.type === "heartbeat" && message.round === number;

/** Makes the hosts each other's peers. */
function introduce(...hosts: readonly Host[]): void {
  const addresses = new Map(hosts.map(({ id, address }) => [id, address]));
  for (const { transport } of hosts) transport.setPeers(addresses);
}

async function arrived(host: Host, isMeant: (inbound: Inbound) => boolean): Promise<void> {
  if (host.received.some(isMeant)) return;
  await nextOf(host.transport.messages, isMeant, `${host.id} did not receive the expected message`);
}

/** Waits until `host` reports its connection to `peer` as up or, if `up` is false, as down. */
async function connection(host: Host, peer: NodeId, up: boolean): Promise<void> {
  const isSo = (): boolean => host.changes.findLast((change) => change.peer === peer)?.up === up;
  if (isSo()) return;
  const complaint = `${host.id} did not report its connection to ${peer} as ${up ? "up" : "down"}`;
  await nextOf(host.transport.connections, isSo, complaint);
}

/** Resolves with the next value that is meant. @throws {AssertionError} with the complaint, after `PATIENCE_MS`. */
function nextOf<T>(stream: Observable<T>, isMeant: (value: T) => boolean, complaint: string): Promise<T> {
  const giveUp = (): Observable<never> => throwError(() => new assert.AssertionError({ message: complaint }));
  return firstValueFrom(stream.pipe(filter(isMeant), timeout({ first: PATIENCE_MS, with: giveUp })));
}

/**
 * Converts byte arrays to hex strings for comparison. A transport may deliver a subclass such as `Buffer`, which
 * `deepEqual` would treat as different from a `Uint8Array` with the same bytes.
 */
function plain(value: unknown): unknown {
  if (value instanceof Uint8Array) return Buffer.from(value).toString("hex");
  if (Array.isArray(value)) return value.map(plain);
  if (typeof value === "object" && value !== null)
    return Object.fromEntries(Object.entries(value).map(([key, field]) => [key, plain(field)]));
  return value;
}

/** Consecutive command entries of one term. The first payload is filled with 0s, the second with 1s, and so on. */
export function sampleEntries(first: number, count: number, payloadBytes: number, fill = 0): Entry[] {
  return Array.from({ length: count }, (_, place) => {
    const payload = new Uint8Array(payloadBytes).fill(fill + place);
    return { index: first + place, term: 3, kind: "command", payload };
  });
}

/** An append message with these entries. `previous` is the entry before the first of them. */
export function appendOf(entries: readonly Entry[], round = 1): Append {
  return {
    type: "append",
    term: 3,
    round,
    previous: { index: (entries[0]?.index ?? 1) - 1, term: 3 },
    commit: 0,
    entries,
  };
}

/** At least one message of every kind. Some fields have the smallest or the largest allowed value. */
export function sampleMessages(longestBytes = 70_000): readonly PeerMessage[] {
  const large = Number.MAX_SAFE_INTEGER;
  const last = { index: 2 ** 40, term: 7 };
  const configuration = {
    ...configurationOf({ a: "127.0.0.1:1", b: "[::1]:2", c: "" }),
    learners: ["c"],
    voters: ["a", "b"],
  };
  const snapshot = { last, configuration, configurationIndex: 12, bytes: 5_000_000_000 };
  const chunk = { type: "installSnapshot", term: 9, snapshot } as const;
  const receipt = { type: "installSnapshotReply", term: 9, round: 8, last } as const;
  const data = new Uint8Array(1000).fill(8);
  const mixed: Entry[] = [
    { index: large - 3, term: 2, kind: "noop", payload: EMPTY_PAYLOAD },
    { index: large - 2, term: 300, kind: "command", payload: new Uint8Array(longestBytes).fill(5) },
    { index: large - 1, term: 2 ** 45, kind: "configuration", payload: new Uint8Array(255).fill(6) },
    { index: large, term: large, kind: "command", payload: new Uint8Array(256).fill(7) },
  ];
  return [
    { type: "preVoteRequest", term: 8, lastLog: last },
    { type: "preVoteReply", term: 8, granted: true },
    { type: "voteRequest", term: 8, lastLog: { index: 0, term: 0 }, transfer: true },
    { type: "voteReply", term: 8, granted: false },
    { type: "append", term: 9, round: 1, previous: { index: 0, term: 0 }, commit: 0, entries: [] },
    {
      type: "append",
      term: large,
      round: 2 ** 32,
      previous: { index: large - 4, term: 1 },
      commit: 127,
      entries: mixed,
    },
    { type: "appendReply", term: 9, round: 2, matched: large, willing: true, promiseMs: 100 },
    { type: "appendRejected", term: 9, round: 3, rejected: 128, hint: { index: 65_536, term: 4 } },
    { type: "heartbeat", term: 9, round: 4, commit: 256 },
    { type: "heartbeatReply", term: 9, round: 5, willing: false, promiseMs: 100, full: true },
    { ...chunk, round: 6, attempt: large, offset: 4_999_999_000, data, checksum: 0xffffffff, done: true },
    { ...chunk, round: 7, attempt: 1, offset: 0, data: EMPTY_PAYLOAD, checksum: 0, done: false },
    { ...receipt, attempt: 1, received: 1000, gap: true, installed: false, matched: 0 },
    { ...receipt, attempt: 0, received: 5_000_000_000, gap: false, installed: true, matched: large },
    { type: "timeoutNow", term: 9, history: 1, incarnation: large },
    {
      type: "introduction",
      term: 0,
      wantsReply: true,
      founders: 7,
      removedAt: { index: 3, term: 2 },
      history: 0,
      incarnation: 1,
    },
    { type: "forwardRequest", id: 1, operation: "propose", payload: Uint8Array.of(1, 2, 3), timeoutMs: 1500 },
    { type: "forwardRequest", id: large, operation: "readIndex", payload: EMPTY_PAYLOAD, timeoutMs: 0 },
    { type: "forwardReply", id: 1, outcome: { ok: true, index: 10, term: 9, value: Uint8Array.of(4, 5) } },
    { type: "forwardReply", id: 2, outcome: { ok: false, code: "notLeader", message: "ask b — über", leaderId: "b" } },
    { type: "forwardReply", id: 3, outcome: { ok: false, code: "stopped", message: "", leaderId: null } },
  ];
}
