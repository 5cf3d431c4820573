import { createServer, type Server, type Socket } from "node:net";
import { readGreeting } from "../../../lib/node/transport/tcp/greeting.js";
import { Connection, type LinkCondition, OPEN } from "./connection.js";

/** The network between the nodes. Each node has a proxy, and each pair of nodes has a condition for each direction. */
export class Network {
  readonly #conditions = new Conditions();
  readonly #proxies = new Map<string, Proxy>();
  /** Of the further clusters that the same processes run. */
  readonly #sideProxies = new Map<string, readonly Proxy[]>();

  constructor(
    /** Returns a random number from 0 to 1. It is used for jitter and damaged bits. */
    readonly random: () => number,
  ) {}

  /** Starts a proxy at `port`, through which the other nodes reach this node. */
  async add(node: string, port: number, nodePort: number): Promise<void> {
    const proxy = new Proxy(node, nodePort, this.#conditions.of, this.random);
    await proxy.listen(port);
    this.#proxies.set(node, proxy);
  }

  /** Starts a further proxy for a node. It shares the conditions and resets of the first, but damages no bytes. */
  async addSide(node: string, port: number, nodePort: number): Promise<void> {
    const proxy = new Proxy(node, nodePort, this.#conditions.of, this.random);
    await proxy.listen(port);
    this.#sideProxies.set(node, [...(this.#sideProxies.get(node) ?? []), proxy]);
  }

  async remove(node: string): Promise<void> {
    const proxies = this.#proxiesOf(node);
    this.#proxies.delete(node);
    this.#sideProxies.delete(node);
    await Promise.all(proxies.map((proxy) => proxy.close()));
  }

  /** Sets the condition of the direction `from` → `to`. */
  set(from: string, to: string, condition: LinkCondition): void {
    this.#conditions.set(from, to, condition);
    this.#update(from, to);
  }

  /** Sets the condition between two groups of nodes, in both directions. */
  between(left: readonly string[], right: readonly string[], condition: LinkCondition): void {
    for (const a of left) {
      for (const b of right) {
        this.set(a, b, condition);
        this.set(b, a, condition);
      }
    }
  }

  /** Removes all conditions. */
  heal(): void {
    for (const [from, to] of this.#conditions.clear()) this.#update(from, to);
  }

  /** Resets the connections between two nodes; returns how many there were. */
  reset(a: string, b: string): number {
    const counts = [
      ...this.#proxiesOf(a).map((each) => each.reset(b)),
      ...this.#proxiesOf(b).map((each) => each.reset(a)),
    ];
    return counts.reduce((sum, count) => sum + count, 0);
  }

  /** Damages the next chunks from one node to another. Returns false if they are not connected. */
  damage(from: string, to: string, chunks: number): boolean {
    return this.#proxies.get(to)?.damage(from, chunks) ?? false;
  }

  /** The number of connections that one node has opened to another so far. */
  opened(from: string, to: string): number {
    return this.#proxies.get(to)?.opened(from) ?? 0;
  }

  async close(): Promise<void> {
    await Promise.all([...this.#proxies.keys()].map((node) => this.remove(node)));
  }

  /** A pair has two connections, since each node opens one. */
  #update(a: string, b: string): void {
    for (const proxy of this.#proxiesOf(a)) proxy.update(b);
    for (const proxy of this.#proxiesOf(b)) proxy.update(a);
  }

  #proxiesOf(node: string): Proxy[] {
    return [this.#proxies, this.#sideProxies].flatMap((proxies) => proxies.get(node) ?? []);
  }
}

/** The largest size of a greeting. A client that sends more without a greeting is not a node. */
const MAX_GREETING_BYTES = 2048;

/** Returns the condition of the direction `from` → `to`. */
type ConditionOf = (from: string, to: string) => LinkCondition;

/**
 * Forwards the connections of other nodes to one node. The other nodes know only the proxy's address. The greeting
 * says which node connects, so that each pair of nodes can have its own conditions.
 */
class Proxy {
  readonly #server: Server;
  readonly #connections = new Set<Connection>();
  /** The number of connections that each peer has opened so far. */
  readonly #opened = new Map<string, number>();
  /** Sockets without a complete greeting. */
  readonly #strangers = new Set<Socket>();

  constructor(
    readonly node: string,
    /** The port on which the node listens. */
    readonly nodePort: number,
    readonly conditionOf: ConditionOf,
    readonly random: () => number,
  ) {
    this.#server = createServer({ noDelay: true }, (socket) => this.#greet(socket));
  }

  /** Rejects if the port is not free. */
  listen(port: number): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#server.once("error", reject);
      this.#server.listen(port, "127.0.0.1", () => {
        this.#server.off("error", reject);
        resolve();
      });
    });
  }

  /** Applies the current conditions between this node and a peer. */
  update(peer: string): void {
    for (const connection of this.#from(peer)) {
      connection.there = this.conditionOf(peer, this.node);
      connection.back = this.conditionOf(this.node, peer);
    }
  }

  /** Resets the peer's connections to this node; returns how many there were. */
  reset(peer: string): number {
    const connections = this.#from(peer);
    for (const connection of connections) connection.reset();
    return connections.length;
  }

  /** Damages the next chunks from the peer. Returns false if the peer is not connected. */
  damage(peer: string, chunks: number): boolean {
    const connections = this.#from(peer);
    for (const connection of connections) connection.damage(chunks);
    return connections.length > 0;
  }

  /** The number of connections that the peer has opened to this node so far. */
  opened(peer: string): number {
    return this.#opened.get(peer) ?? 0;
  }

  async close(): Promise<void> {
    const closed = new Promise((resolve) => this.#server.close(resolve));
    for (const socket of this.#strangers) socket.destroy();
    for (const connection of this.#connections) connection.reset();
    await closed;
  }

  #from(peer: string): readonly Connection[] {
    return [...this.#connections].filter(({ from }) => from === peer);
  }

  #greet(socket: Socket): void {
    this.#strangers.add(socket);
    let received: Buffer = Buffer.alloc(0);
    const forget = (): void => {
      this.#strangers.delete(socket);
      socket.off("data", onData).off("close", forget).off("error", ignore);
    };
    const ignore = (): void => undefined;
    const onData = (chunk: Buffer): void => {
      received = Buffer.concat([received, chunk]);
      const greeted = greetingOf(received);
      if (greeted === null && received.length < MAX_GREETING_BYTES) return;
      forget();
      if (greeted === null) socket.destroy();
      else this.#connect(socket, greeted.from, received.subarray(0, greeted.bytes), received.subarray(greeted.bytes));
    };
    socket.on("data", onData).on("close", forget).on("error", ignore);
  }

  #connect(socket: Socket, from: string, greeting: Uint8Array, rest: Uint8Array): void {
    const connection = new Connection(socket, {
      from,
      port: this.nodePort,
      greeting,
      rest,
      there: this.conditionOf(from, this.node),
      back: this.conditionOf(this.node, from),
      random: this.random,
      onClosed: () => this.#connections.delete(connection),
    });
    this.#connections.add(connection);
    this.#opened.set(from, this.opened(from) + 1);
  }
}

/** The sender and the length of the greeting; null if it is incomplete or invalid. */
function greetingOf(bytes: Buffer): { readonly from: string; readonly bytes: number } | null {
  try {
    const read = readGreeting(bytes);
    return read === null ? null : { from: read.greeting.from, bytes: bytes.length - read.rest.length };
  } catch {
    return null; // the connection is closed once it has sent more than a greeting
  }
}

/** Conditions by pair of nodes. The default is open. */
class Conditions {
  readonly #set = new Map<string, LinkCondition>();

  readonly of: ConditionOf = (from, to) => this.#set.get(`${from}>${to}`) ?? OPEN;

  set(from: string, to: string, condition: LinkCondition): void {
    this.#set.set(`${from}>${to}`, condition);
  }

  /** Removes all conditions. Returns the pairs that had one. */
  clear(): readonly (readonly [from: string, to: string])[] {
    const pairs = [...this.#set]
      .filter(([, { type }]) => type !== "open")
      .map(([pair]) => pair.split(">") as [string, string]);
    this.#set.clear();
    return pairs;
  }
}
