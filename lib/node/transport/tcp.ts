import { BehaviorSubject, distinctUntilChanged, type Observable, ReplaySubject, Subject } from "rxjs";
import { isLoopback, parseAddress } from "../../base/address.js";
import { ConfigError, TransportError } from "../../base/errors.js";
import type {
  ConnectionChange,
  Inbound,
  PeerMessage,
  Rejection,
  Transport,
  TransportIdentity,
} from "../../base/ports.js";
import { realTimers } from "../../base/real-clock.js";
import { isValidId, type NodeId } from "../../core/entry.js";
import { socketAddressesOf } from "./tcp/addresses.js";
import { type CertificateExpiry, expiryOf } from "./tcp/certificate-expiry.js";
import { Dialer, Listener, type TransportContext } from "./tcp/connections.js";
import { FRAME_HEADER_BYTES, FRAME_TYPE, PIECE_BYTES, sealFrame, splitIntoPieces } from "./tcp/frames.js";
import type { Link } from "./tcp/link.js";
import { openPortProblems, type TcpSettings, tcpSettings, type TcpTransportOptions } from "./tcp/options.js";
import { SecretSockets } from "./tcp/secret.js";
import type { SendQueue } from "./tcp/send-queue.js";
import { plainSockets, type Sockets } from "./tcp/sockets.js";
import { TlsSockets } from "./tcp/tls.js";
import { WireEncoder } from "./wire-encoder.js";
import { isUrgent, MAX_PAYLOAD_OVERHEAD_BYTES } from "./wire.js";

export { DEFAULT_TCP_OPTIONS, type TcpTransportOptions } from "./tcp/options.js";
export type { SecretSource } from "./tcp/secret.js";
export type { Pem, TlsOptions, TlsSource } from "./tcp/tls.js";

/** The maximum time that `stop` waits for the last messages to be sent. */
const LINGER_MS = 500;

type State =
  | { readonly type: "new" | "starting" | "stopped" }
  | {
      readonly type: "running";
      readonly context: TransportContext;
      readonly listener: Listener;
      readonly pinger: NodeJS.Timeout;
    };

/**
 * Carries messages between nodes over TCP. Each node opens a connection to each of its peers and sends its messages on
 * this connection:
 *
 * ```
 * node a                              node b
 *   Dialer(b) ──── a's messages ───►  Listener
 *   Listener  ◄─── b's messages ────  Dialer(a)
 * ```
 *
 * The peers are the nodes given to `setPeers`. Other nodes of the cluster, such as a new server, may connect too.
 * Messages to such a node travel back on its incoming connection. If a peer's address fails, the node also tries the
 * one in its option `peers`.
 *
 * `send` only queues a message. The queued messages are sent together when the node calls `flush()`, or at the latest
 * in the next microtask. Heartbeats, votes and replies are urgent: they overtake bulk messages, such as appends and
 * snapshots. They can even overtake a long message that is already partly sent. Apart from this, the messages on one
 * connection arrive in the order in which they were sent.
 *
 * Without `secret` or `tls`, connections are neither authenticated nor encrypted, so the transport then listens only on
 * loopback. The cluster id protects only against configuration mistakes, not against attackers.
 *
 * @example
 * const transport = new TcpTransport({ listen: '0.0.0.0:7000', secret: process.env.RXRAFT_SECRET });
 */
export class TcpTransport implements Transport {
  #settings: TcpSettings;
  readonly #encoder = new WireEncoder(FRAME_HEADER_BYTES);
  readonly #messages = new Subject<Inbound>();
  readonly #connections = new Subject<ConnectionChange>();
  readonly #rejections = new Subject<Rejection>();
  readonly #drops = new Subject<number>();
  readonly #exposure = new BehaviorSubject<string | null>(null);
  readonly #renewalRefusals = new BehaviorSubject<string | null>(null);
  readonly #expiry = new ReplaySubject<CertificateExpiry>(1);

  readonly messages: Observable<Inbound> = this.#messages.asObservable();
  readonly connections: Observable<ConnectionChange> = this.#connections.asObservable();
  readonly rejections: Observable<Rejection> = this.#rejections.asObservable();
  readonly drops: Observable<number> = this.#drops.asObservable();
  readonly exposure: Observable<string | null> = this.#exposure.pipe(distinctUntilChanged());

  /** @internal */
  readonly certificateExpiryChanges: Transport["certificateExpiryChanges"] = this.#expiry.pipe(
    distinctUntilChanged((a, b) => a.expiryTime === b.expiryTime && a.warning === b.warning),
  );

  /** @internal */
  readonly renewalRefusals: Transport["renewalRefusals"] = this.#renewalRefusals.asObservable();

  /** @internal */
  readonly socketAddresses: Transport["socketAddresses"];

  #state: State = { type: "new" };
  #stopping: Promise<void> | null = null;
  #addresses: ReadonlyMap<NodeId, string> = new Map();
  #fallbackAddresses = new Map<NodeId, string>();
  readonly #dialers = new Map<NodeId, Dialer>();
  /** Connections with messages that were queued since the last flush. */
  readonly #unflushed = new Set<Dialer | Link>();
  #isFlushScheduled = false;
  /** The number of messages that were dropped since the last flush. */
  #dropped = 0;

  /** @throws {ConfigError} that lists all wrong options */
  constructor(options: TcpTransportOptions) {
    this.#settings = tcpSettings(options);
    this.socketAddresses = socketAddressesOf(options.listen);
  }

  /**
   * The transport of a node with a `dataDir`, which ignores fake timers.
   * @internal
   */
  static inRealTime(options: TcpTransportOptions): TcpTransport {
    const transport = new TcpTransport(options);
    transport.#settings = { ...transport.#settings, timers: realTimers() };
    return transport;
  }

  /** The maximum length of a command that fits into a frame. */
  get maxPayloadBytes(): number {
    return this.#settings.maxFrameBytes - MAX_PAYLOAD_OVERHEAD_BYTES;
  }

  /**
   * The `host:port` at which this node listens, with port 0 replaced by the assigned port. Null if the transport is not
   * running.
   */
  get address(): string | null {
    return this.#state.type === "running" ? this.#state.listener.address : null;
  }

  /** @internal */
  get acceptsOtherMachines(): boolean {
    const { address } = this;
    return address !== null && !isLoopback(parseAddress(address)?.host ?? "");
  }

  /**
   * Starts to listen and connects to the peers. After a failure, `start` may be called again.
   * @throws {TransportError} when the address can't be used, or the certificate does not belong to this node
   * @throws {ConfigError} when a host name leads beyond loopback, and there is neither a secret nor `tls`
   */
  async start(identity: TransportIdentity): Promise<void> {
    if (this.#state.type !== "new")
      throw new TransportError("this transport was started or stopped before; make a new one");
    if (!isValidId(identity.nodeId) || !isValidId(identity.clusterId))
      throw new TransportError(`invalid node id or cluster id: ${JSON.stringify(identity)}`);
    const context = this.#contextOf(identity);
    const listener = new Listener(context, (peer) => this.#dialers.get(peer)?.dial());
    this.#state = { type: "starting" };
    try {
      await listener.listen();
      await this.#refuseOpenPort(listener);
    } catch (error) {
      if (!this.#isStopped()) this.#state = { type: "new" };
      throw error;
    }
    if (this.#isStopped()) {
      await listener.close();
      throw new TransportError("the transport was stopped while it was starting");
    }
    const pinger = this.#settings.timers.setInterval(() => {
      this.#followRenewals(context);
      for (const { link } of this.#dialers.values()) link?.ping();
      for (const link of listener.links()) link.ping();
    }, this.#settings.pingIntervalMs);
    this.#state = { type: "running", context, listener, pinger };
    this.#fallbackAddresses = new Map(identity.fallbackAddresses);
    this.#followRenewals(context);
    this.setPeers(this.#addresses);
  }

  setPeers(addresses: ReadonlyMap<NodeId, string>): void {
    if (this.#isStopped()) return;
    this.#addresses = new Map(addresses);
    if (this.#state.type !== "running") return; // `start` calls `setPeers` again
    const { context, listener } = this.#state;
    for (const [id, dialer] of this.#dialers) {
      const address = addresses.get(id);
      if (address === dialer.address) continue;
      this.#dialers.delete(id);
      // The cluster has left this address behind. An empty node can't tell, because it gets old configurations first.
      if (context.identity.hasData === true && dialer.address === this.#fallbackAddresses.get(id))
        this.#fallbackAddresses.delete(id);
      dialer.close(address === undefined ? "no longer a peer" : "the address has changed");
      if (address === undefined) listener.linkFrom(id)?.destroy("no longer a peer");
    }
    for (const [id, address] of addresses) {
      if (id === context.identity.nodeId || this.#dialers.has(id)) continue;
      const dialer = new Dialer(id, address, context, this.#fallbackAddresses.get(id));
      this.#dialers.set(id, dialer);
      dialer.dial();
    }
  }

  send(to: NodeId, message: PeerMessage): void {
    if (this.#state.type !== "running") return;
    // If our connection to the peer is down, fall back to the connection that the peer has opened to us. We may be
    // dialing an outdated address of a healthy peer: while this node catches up, it takes its peers' addresses from old
    // configuration entries.
    const dialer = this.#dialers.get(to);
    const connection = dialer?.isDown === false ? dialer : (this.#state.listener.linkFrom(to) ?? dialer);
    if (connection === undefined || connection.queue === null) return;
    if (!this.#enqueue(connection.queue, message)) this.#dropped += 1;
    this.#unflushed.add(connection);
    if (this.#isFlushScheduled) return;
    this.#isFlushScheduled = true;
    void Promise.resolve().then(this.#flushScheduled); // fake timers would intercept `queueMicrotask`
  }

  /** @internal */
  hasInbound(peer: NodeId): boolean {
    return this.#state.type === "running" && this.#state.listener.linkFrom(peer) !== undefined;
  }

  /** @internal */
  hasOnlyInbound(peer: NodeId): boolean {
    // When a peer dies, its own connection may outlive ours for a moment. So wait for one more failed attempt.
    return this.#dialers.get(peer)?.staysDown === true && this.hasInbound(peer);
  }

  flush(): void {
    this.#encoder.endTurn();
    for (const connection of this.#unflushed) connection.flush();
    this.#unflushed.clear();
    if (this.#dropped === 0) return;
    const count = this.#dropped;
    this.#dropped = 0;
    this.#drops.next(count);
  }

  stop(): Promise<void> {
    this.#stopping ??= this.#stop();
    return this.#stopping;
  }

  readonly #flushScheduled = (): void => {
    this.#isFlushScheduled = false;
    this.flush();
  };

  /** Encodes and queues a message. Returns false if the message was dropped. */
  #enqueue(queue: SendQueue, message: PeerMessage): boolean {
    const parts = this.#encoder.encode(message);
    let bytes = 0;
    for (const part of parts) bytes += part.length;
    if (bytes - FRAME_HEADER_BYTES > this.#settings.maxFrameBytes) return false; // the peer would refuse the frame
    if (bytes - FRAME_HEADER_BYTES > PIECE_BYTES && !isUrgent(message))
      return queue.pushPieces(splitIntoPieces(parts), bytes);
    sealFrame(parts, bytes, FRAME_TYPE.message);
    return queue.push(parts, bytes, isUrgent(message));
  }

  /** Lets renewed certificates and secrets take effect while no connection opens: `Link.ping` checks against them. */
  #followRenewals({ sockets, identity }: TransportContext): void {
    try {
      sockets.refresh();
    } catch {
      // Open connections keep working. Each new connection fails with this error, and reports it.
    }
    this.#exposure.next(!sockets.isProtected && this.acceptsOtherMachines ? this.address : null);
    const expiry = expiryOf(sockets.validities ?? [], identity.nodeId, Date.now());
    if (expiry !== null) this.#expiry.next(expiry);
  }

  /** Closes the listener before it has accepted a connection. */
  async #refuseOpenPort(listener: Listener): Promise<void> {
    const problems = openPortProblems(parseAddress(listener.address ?? "")?.host ?? "", this.#settings);
    if (problems.length === 0) return;
    await listener.close();
    throw new ConfigError(problems);
  }

  #isStopped(): boolean {
    return this.#state.type === "stopped";
  }

  async #stop(): Promise<void> {
    const state = this.#state;
    this.#state = { type: "stopped" };
    this.flush();
    this.#messages.complete();
    this.#rejections.complete();
    if (state.type === "running") {
      this.#settings.timers.clearInterval(state.pinger);
      await this.#closeConnections(state.listener);
    }
    this.#connections.complete();
    this.#drops.complete();
    this.#exposure.complete();
    this.#renewalRefusals.complete();
    this.#expiry.complete();
  }

  /** Gives the sockets a short time to send their buffered data, then closes them. */
  async #closeConnections(listener: Listener): Promise<void> {
    const dialers = [...this.#dialers.values()];
    const links = [...listener.links(), ...dialers.flatMap(({ link }) => link ?? [])];
    const timer = this.#settings.timers.setTimeout(() => {
      for (const link of links) link.destroy("stopping");
    }, LINGER_MS);
    await Promise.all([listener.close(), ...dialers.map((dialer) => dialer.end("stopping"))]);
    this.#settings.timers.clearTimeout(timer);
    this.#dialers.clear();
  }

  #contextOf(identity: TransportIdentity): TransportContext {
    return {
      identity,
      settings: this.#settings,
      sockets: this.#socketsFor(identity),
      messages: this.#messages,
      connections: this.#connections,
      rejections: this.#rejections,
      isPeer: (id) => this.#addresses.has(id),
    };
  }

  #socketsFor(identity: TransportIdentity): Sockets {
    const { secret, tls, handshakeTimeoutMs, timers } = this.#settings;
    if (secret !== null) return new SecretSockets(secret, handshakeTimeoutMs, timers);
    if (tls === null) return plainSockets;
    return new TlsSockets(tls, identity, handshakeTimeoutMs, timers, (reason) => this.#renewalRefusals.next(reason));
  }
}
