import dns from "node:dns";
import { createServer, type LookupFunction, type Server, type Socket } from "node:net";
import type { Subject } from "rxjs";
import { STOP_BEFORE_RELOAD } from "../../../base/development-advice.js";
import { formatAddress, parseAddress } from "../../../base/address.js";
import { messageOf, TransportError } from "../../../base/errors.js";
import type { ConnectionChange, Inbound, Rejection, TransportIdentity } from "../../../base/ports.js";
import type { Timers } from "../../../base/real-clock.js";
import { backoffMs } from "../../../base/waits.js";
import type { NodeId } from "../../../core/entry.js";
import { ANOTHER_CLUSTER } from "../../../core/identity.js";
import { awaitGreeting, encodeGreeting, type Greeting, greetingTo, refusalOf } from "./greeting.js";
import { Link } from "./link.js";
import type { TcpSettings } from "./options.js";
import { SendQueue } from "./send-queue.js";
import type { Dial, DialTarget, Sockets, VerifyName } from "./sockets.js";

/** The settings and objects that all connections of a transport share. */
export interface TransportContext {
  readonly identity: TransportIdentity;
  readonly settings: TcpSettings;
  readonly sockets: Sockets;
  readonly messages: Subject<Inbound>;
  readonly connections: Subject<ConnectionChange>;
  readonly rejections: Subject<Rejection>;
  isPeer(id: NodeId): boolean;
}

/** An address at which a dialer seeks its peer. */
interface Route {
  readonly address: string;
  readonly lookup: LookupFunction;
}

type DialerState =
  | { readonly type: "waiting"; readonly timer: NodeJS.Timeout | null }
  | { readonly type: "dialing"; readonly queue: SendQueue; readonly giveUp: (reason: string) => void }
  | { readonly type: "connected"; readonly link: Link }
  | { readonly type: "closed" };

/**
 * Opens the connection to one peer, and opens it again whenever it is lost.
 *
 * ```
 * dialing ──greeted──► connected ──closed──► waiting ──timer──► dialing
 *    └────────────────── failed ────────────────┘
 * ```
 *
 * In the state `dialing`, messages are queued. In the state `waiting`, messages are dropped, because they would be
 * outdated by the time the connection reopens.
 *
 * If the peer's address fails, the dialer tries `fallbackAddress` at once, before it waits.
 */
export class Dialer {
  #state: DialerState = { type: "waiting", timer: null };
  /** Whether the connection was last reported as up or as down in `connections`; null before the first report. */
  #isUp: boolean | null = null;
  /** How many reconnects were scheduled since the connection was last open. Each one doubles the next wait. */
  #failures = 0;
  #hasMetAnotherCluster = false;
  /** The error of the latest report, if it was that of a handshake. */
  #handshakeError: string | null = null;
  readonly #main: Route;
  readonly #fallback: Route | null;
  /** The route of the latest attempt. */
  #route: Route;

  constructor(
    readonly peer: NodeId,
    readonly address: string,
    private readonly context: TransportContext,
    fallbackAddress = address,
  ) {
    this.#main = this.#route = this.#routeTo(address);
    this.#fallback = fallbackAddress === address ? null : this.#routeTo(fallbackAddress);
  }

  #routeTo(address: string): Route {
    const lookup = lookupWithFallback(this.context.settings.timers, () => {
      if (this.#state.type !== "dialing" || this.#route.address !== address) return false;
      this.#state.giveUp(`${address} has a new IP address`);
      return true;
    });
    return { address, lookup };
  }

  /** The queue for messages to the peer; null while messages are dropped. */
  get queue(): SendQueue | null {
    return this.#state.type === "dialing" ? this.#state.queue : (this.link?.queue ?? null);
  }

  /** True if the connection was lost or could not be opened. Stays true until a reconnect succeeds. */
  get isDown(): boolean {
    return this.#isUp === false;
  }

  /** True if the connection is down, and the first attempt to reconnect has failed too. */
  get staysDown(): boolean {
    return this.#failures > 1;
  }

  get link(): Link | null {
    return this.#state.type === "connected" ? this.#state.link : null;
  }

  flush(): void {
    this.link?.flush();
  }

  /** Opens the connection now, without waiting for the timer. Does nothing unless the state is `waiting`. */
  dial(): void {
    if (this.#state.type !== "waiting") return;
    if (this.#state.timer !== null) this.context.settings.timers.clearTimeout(this.#state.timer);
    this.#dialAt(this.#main);
  }

  #dialAt(route: Route): void {
    this.#route = route;
    const target = parseAddress(route.address);
    if (target === null)
      return this.#failed(`${JSON.stringify(route.address.slice(0, 100))} is not an address; expected host:port`);

    const { settings, sockets } = this.context;
    try {
      sockets.refresh();
    } catch (error) {
      return this.#lost(messageOf(error));
    }
    const queue = new SendQueue(settings.maxQueueBytes, settings.maxSocketBytes);
    this.#attempt({ ...target, lookup: route.lookup }, queue, ...sockets.dials);
  }

  /** Connects with `dial`. If the peer is there but hangs up, it may know another secret, so `others` are tried. */
  #attempt(target: DialTarget, queue: SendQueue, dial: Dial, ...others: readonly Dial[]): void {
    const { identity, settings } = this.context;
    const socket = dial.connect(target, this.peer, () => {
      socket.write(encodeGreeting(greetingTo(this.peer, identity)));
    });
    let hasHungUp = false;
    socket.once("connect", () => socket.prependOnceListener("close", () => (hasHungUp = true)));
    const giveUp = awaitGreeting(socket, settings, {
      greeted: (greeting, rest) => {
        const problem = dial.distrust() || this.#problemOf(greeting);
        if (problem === "") return this.#connected(socket, dial, queue, rest);
        socket.on("error", () => undefined).destroy();
        // An outdated fallback address may belong to anybody by now.
        const isForeign = problem.endsWith(ANOTHER_CLUSTER) && this.#route === this.#main;
        if (isForeign) identity.noteForeignPeer?.(this.peer);
        // The user must learn that the peer belongs to another cluster. `#lost` reports nothing if the connection was
        // already reported as down, so also report this problem as a rejection.
        if (isForeign && !this.#hasMetAnotherCluster) {
          this.#hasMetAnotherCluster = true;
          this.context.rejections.next({ from: this.peer, reason: ANOTHER_CLUSTER });
        }
        this.#failed(problem, true);
      },
      failed: (reason) => {
        const [next, ...later] = others;
        if (!hasHungUp) this.#failed(reason);
        else if (next === undefined) this.#failed(dial.explain?.(reason) ?? reason, true);
        else this.#attempt(target, queue, next, ...later);
      },
    });
    this.#state = { type: "dialing", queue, giveUp };
  }

  /** Closes the connection at once and never opens it again. */
  close(reason: string): void {
    const state = this.#closeState(reason);
    if (state.type === "connected") state.link.destroy(reason);
    if (this.#isUp === true) this.#announce(false, reason);
  }

  /** Sends the buffered data, closes the connection and never opens it again. Does not emit a `ConnectionChange`. */
  async end(reason: string): Promise<void> {
    const state = this.#closeState(reason);
    if (state.type === "connected") await state.link.end(reason);
  }

  #closeState(reason: string): DialerState {
    const state = this.#state;
    this.#state = { type: "closed" };
    if (state.type === "waiting" && state.timer !== null) this.context.settings.timers.clearTimeout(state.timer);
    if (state.type === "dialing") state.giveUp(reason);
    return state;
  }

  /**
   * Returns what is wrong with the peer's greeting (its first message, see greeting.ts), or an empty string if the
   * connection is usable.
   */
  #problemOf(greeting: Greeting): string {
    if (greeting.refusal !== "") return `refused by the peer: ${greeting.refusal}`;
    const refusal = refusalOf(greeting, this.context.identity);
    if (refusal !== "") return refusal;
    const { address } = this.#route;
    if (greeting.from !== this.peer) return `the node at ${address} is ${greeting.from}, not ${this.peer}`;
    // The cluster has never agreed to the fallback address, so an empty node there may be meant for another cluster.
    const isProven = greeting.history !== 0 && greeting.history === this.context.identity.history?.();
    return this.#route === this.#main || isProven ? "" : `the node at ${address} has no data of this cluster`;
  }

  #connected(socket: Socket, dial: Dial, queue: SendQueue, rest: Buffer): void {
    const link = new Link(this.context, this.peer, socket, queue, {
      onClosed: (error) => this.#lost(error),
      mayHoldMore: () => true,
      distrust: () => dial.distrust(),
    });
    this.#state = { type: "connected", link };
    this.#failures = 0;
    this.#hasMetAnotherCluster = false;
    this.#announce(true, "");
    link.open(rest);
  }

  #failed(error: string, isHandshake = false): void {
    if (this.#fallback === null || this.#route === this.#fallback) return this.#lost(error, isHandshake);
    // The second attempt may take long. Meanwhile, messages can use the connection that the peer has opened.
    if (this.#state.type !== "closed") this.#announce(false, error);
    if (this.#state.type !== "closed") this.#dialAt(this.#fallback); // a subscriber may have closed this dialer
  }

  #lost(error: string, isHandshake = false): void {
    if (this.#state.type === "closed") return;
    const { reconnectMinMs, reconnectMaxMs, timers } = this.context.settings;
    const delayMs = backoffMs(reconnectMinMs, reconnectMaxMs, this.#failures++);
    const timer = timers.setTimeout(() => this.dial(), delayMs * (0.5 + Math.random() / 2));
    this.#state = { type: "waiting", timer };
    this.#announce(false, error, isHandshake);
  }

  /** A node that waits for its bootstrap must learn why a handshake fails, even if the peer was down at first. */
  #announce(isUp: boolean, error: string, isHandshake = false): void {
    const handshakeError = isHandshake && this.context.identity.history?.() === 0 ? error : null;
    if (this.#isUp === isUp && handshakeError === this.#handshakeError) return;
    this.#isUp = isUp;
    this.#handshakeError = handshakeError;
    this.context.connections.next({
      peer: this.peer,
      up: isUp,
      error,
      ...(handshakeError !== null && { isHandshake }),
    });
  }
}

/** How long a dialer waits for a DNS look-up before it uses the last known IP addresses. */
const LOOKUP_WAIT_MS = 20;

/**
 * Returns the DNS look-up function for one dialer. `dns.lookup` needs Node's thread pool, which the application may
 * occupy for seconds. If a look-up is slow or fails temporarily, the dialer uses the last known IP addresses of the
 * host.
 *
 * Those addresses may be outdated, and dialing them can waste all of `handshakeTimeoutMs`. If the slow look-up
 * eventually returns different addresses, `giveUp` is called to abort the connection attempt, and the next attempt uses
 * the new addresses. `giveUp` returns false if the dialer is not trying to connect at that moment.
 */
function lookupWithFallback(timers: Timers, giveUp: () => boolean): LookupFunction {
  type Callback = Parameters<LookupFunction>[2];
  let known: Parameters<Callback> | null = null;
  let waiting: Callback | null = null; // only the dialer's latest attempt needs an answer
  let isLookingUp = false;
  let hasGivenUp = false;
  const answer: Callback = (...result) => {
    const callback = waiting;
    waiting = null;
    callback?.(...result);
  };
  return (host, options, callback) => {
    const { setTimeout } = timers;
    waiting = callback;
    setTimeout(() => {
      if (known !== null && waiting === callback) answer(...known);
    }, LOOKUP_WAIT_MS).unref();
    if (isLookingUp) return;
    isLookingUp = true;
    dns.lookup(host, options, (error, addresses, family) => {
      isLookingUp = false;
      if (error?.code === "EAI_AGAIN" && known !== null) return answer(...known);
      if (error !== null) return answer(error, addresses, family);
      const isOutdated = waiting === null && known !== null && sortedText(known[1]) !== sortedText(addresses);
      known = [null, addresses, family];
      answer(...known);
      // Never abort two attempts in a row. A name server may return different addresses each time. If every change
      // aborted an attempt, the dialer would never connect.
      hasGivenUp = isOutdated && !hasGivenUp && giveUp();
    });
  };
}

function sortedText(addresses: string | readonly dns.LookupAddress[]): string {
  if (typeof addresses === "string") return addresses;
  return String(addresses.map(({ address }) => address).sort());
}

/**
 * The size limit for the send queues of accepted connections. The limit is small, because this node normally sends
 * on the connections that it has dialed, not on accepted connections.
 */
const MAX_GUEST_QUEUE_BYTES = 1 << 20;

/**
 * Accepts the connections that other nodes open to this node: at most one from each node, and at most `maxConnections`
 * in total.
 *
 * ```
 * accepted ──► stranger ──greeting──► link from a peer, or from a guest
 * ```
 *
 * - A **stranger** is a connection whose greeting has not been accepted yet. The greeting is the first message, in
 *   which a node identifies itself (greeting.ts).
 * - A **guest** is a node of the same cluster that is not among this node's peers. Examples are a new server, and a
 *   server that was down while the membership changed. Guests are allowed because this node's list of peers may be
 *   outdated.
 *
 * When there are too many connections, strangers are closed first, then the connections of guests. Connections of peers
 * stay open.
 */
export class Listener {
  readonly #server: Server;
  /** The sockets of strangers, oldest first. Each value is a function that closes the socket and reports a reason. */
  readonly #pendingSockets = new Map<Socket, (reason: string) => void>();
  readonly #links = new Map<NodeId, Link>();
  /** The number of links whose sockets are not closed yet. */
  #openLinks = 0;
  #isFlooded = false;

  /** @param onAccepted called when a node has connected */
  constructor(
    private readonly context: TransportContext,
    private readonly onAccepted: (peer: NodeId) => void,
  ) {
    this.#server = createServer({ noDelay: true }, (socket) => this.#accept(socket));
  }

  /** @throws {TransportError} that says why the address can't be used, and what to do */
  listen(): Promise<void> {
    const { host, port } = this.context.settings;
    return new Promise((resolve, reject) => {
      const fail = (error: NodeJS.ErrnoException): void => {
        reject(new TransportError(`can't listen on ${formatAddress(host, port)}: ${explain(error)}`, { cause: error }));
      };
      this.#server.once("error", fail);
      // Without `exclusive`, all `node:cluster` workers would share the port, and a peer could reach the wrong node.
      this.#server.listen({ host, port, exclusive: true }, () => {
        this.#server.off("error", fail);
        this.#server.on("error", (error) => this.#reject(null, `accepting failed: ${error.message}`));
        resolve();
      });
    });
  }

  /** The address and port that the server is bound to; null if the server is not listening. */
  get address(): string | null {
    const address = this.#server.address();
    return address === null || typeof address === "string" ? null : formatAddress(address.address, address.port);
  }

  links(): IterableIterator<Link> {
    return this.#links.values();
  }

  /** The connection that node `id` has opened to this node. */
  linkFrom(id: NodeId): Link | undefined {
    return this.#links.get(id);
  }

  /**
   * Closes strangers immediately, and closes each established connection after its buffered data is sent. Resolves when
   * all connections are closed.
   */
  close(): Promise<void> {
    for (const giveUp of [...this.#pendingSockets.values()]) giveUp("stopping");
    for (const link of this.#links.values()) void link.end("stopping");
    return new Promise((resolve) => this.#server.close(() => resolve()));
  }

  #accept(socket: Socket): void {
    if (!this.#makeRoom()) {
      socket.on("error", () => undefined).destroy();
      return;
    }
    const { remoteAddress } = socket; // a closed socket no longer knows it
    const failed = (reason: string, isSilent: boolean): void => {
      this.#pendingSockets.delete(socket);
      if (!isSilent) this.#reject(null, reason, remoteAddress); // health checks connect, but send nothing
    };
    try {
      this.context.sockets.refresh();
    } catch (error) {
      socket.on("error", () => undefined).destroy();
      return failed(messageOf(error), false);
    }
    const ready = (secured: Socket, verifyName: VerifyName): void => {
      const giveUp = awaitGreeting(secured, this.context.settings, {
        greeted: (greeting, rest) => {
          this.#pendingSockets.delete(socket);
          this.#greeted(socket, secured, greeting, rest, () => verifyName(greeting.from));
        },
        failed,
      });
      this.#pendingSockets.set(socket, giveUp);
    };
    const giveUp = this.context.sockets.accept(socket, { ready, failed });
    if (giveUp !== null) this.#pendingSockets.set(socket, giveUp);
  }

  /**
   * Makes room for one more connection, if necessary by closing a stranger or a guest. Returns false if there is no
   * room. During a flood of connections, reports only once that the limit was reached.
   */
  #makeRoom(): boolean {
    const { maxConnections } = this.context.settings;
    if (this.#pendingSockets.size + this.#openLinks < maxConnections) {
      this.#isFlooded = false;
      return true;
    }
    if (!this.#isFlooded) this.#reject(null, `more than ${maxConnections} connections`);
    this.#isFlooded = true;
    const reason = "made room for a newer connection";
    for (const giveUp of this.#pendingSockets.values()) {
      giveUp(reason);
      return true;
    }
    for (const [id, link] of this.#links) {
      if (this.context.isPeer(id)) continue;
      this.#links.delete(id);
      link.destroy(reason);
      return true;
    }
    return false;
  }

  #greeted(raw: Socket, socket: Socket, greeting: Greeting, rest: Buffer, distrust: () => string): void {
    const refusal = distrust() || refusalOf(greeting, this.context.identity);
    const known = this.#links.get(greeting.from);
    const welcome = (): void => this.#welcome(socket, greeting, rest, distrust);
    if (refusal !== "") this.#refuse(socket, greeting, refusal);
    else if (known === undefined) welcome();
    else if (known.isProbed)
      this.#refuse(socket, greeting, "this node id is already connected; checking whether that connection is alive");
    else this.#resolveDuplicate(raw, known, socket, greeting, welcome);
  }

  /**
   * Handles a new connection from a node id that is already connected. Probes the old connection with a ping:
   *
   * - If the old connection does not answer, the node has restarted or lost its connection. The new connection replaces
   *   the old one.
   * - If the old connection answers, a second node uses the same id by mistake. The new connection is refused.
   *   Accepting it would make the two nodes replace each other's connections again and again.
   *
   * During the probe, the new connection still counts as a stranger, and no data is read from it.
   */
  #resolveDuplicate(raw: Socket, known: Link, socket: Socket, greeting: Greeting, welcome: () => void): void {
    const { pingIntervalMs, handshakeTimeoutMs } = this.context.settings;
    const settle = (): boolean => {
      socket.off("close", settle);
      return this.#pendingSockets.delete(raw);
    };
    socket
      .pause()
      .on("error", () => undefined)
      .on("close", settle);
    this.#pendingSockets.set(raw, (reason) => {
      if (!settle()) return;
      socket.destroy();
      this.#reject(greeting.from, reason);
    });
    known.probe(Math.min(pingIntervalMs, handshakeTimeoutMs / 2), (isAlive) => {
      if (!settle()) return;
      if (isAlive) this.#refuse(socket, greeting, "another connection under this id is alive");
      else welcome();
    });
  }

  #refuse(socket: Socket, { clusterId, from }: Greeting, refusal: string): void {
    const answer = encodeGreeting({ history: 0, clusterId, from: this.context.identity.nodeId, to: from, refusal });
    socket.on("error", () => undefined).end(answer, () => socket.destroy());
    this.#reject(from, refusal, socket.remoteAddress);
  }

  #welcome(socket: Socket, { from }: Greeting, rest: Buffer, distrust: () => string): void {
    const { identity, settings } = this.context;
    socket.write(encodeGreeting(greetingTo(from, identity)));
    this.#links.get(from)?.destroy("replaced by a newer connection");
    const queue = new SendQueue(Math.min(settings.maxQueueBytes, MAX_GUEST_QUEUE_BYTES), settings.maxSocketBytes);
    const link = new Link(this.context, from, socket, queue, {
      onClosed: () => {
        this.#openLinks -= 1;
        if (this.#links.get(from) === link) this.#links.delete(from);
      },
      // All guests share `maxFrameBytes` for partly received frames. Each guest may always hold 64 KiB (link.ts).
      mayHoldMore: () => this.context.isPeer(from) || this.#bytesHeldForGuests() <= settings.maxFrameBytes,
      distrust,
    });
    this.#openLinks += 1;
    this.#links.set(from, link);
    this.onAccepted(from);
    link.open(rest);
    socket.resume(); // `#resolveDuplicate` may have paused the socket
  }

  #bytesHeldForGuests(): number {
    let bytes = 0;
    for (const [id, link] of this.#links) if (!this.context.isPeer(id)) bytes += link.heldBytes;
    return bytes;
  }

  #reject(from: NodeId | null, reason: string, remoteAddress?: string): void {
    this.context.rejections.next({ from, reason, ...(remoteAddress === undefined ? {} : { remoteAddress }) });
  }
}

function explain(error: NodeJS.ErrnoException): string {
  switch (error.code) {
    case "EADDRINUSE":
      return `the address is in use; stop the process that holds it, or choose another port. ${STOP_BEFORE_RELOAD}`;
    case "EADDRNOTAVAIL":
      return "this machine has no such address; check that `id` is the id of the node on this machine; if so, set `listen` to a local address or 0.0.0.0";
    case "EACCES":
      return "permission denied; choose port 1024 or higher";
    case "EAI_AGAIN":
    case "ENOTFOUND":
      return "the host name is unknown; correct it, or listen on 0.0.0.0 (option `listen`)";
    default:
      return error.message;
  }
}
