import { type Observable, Subject } from "rxjs";
import { refuseUnknownOptions } from "../../base/check.js";
import { hintedCommit } from "../../base/commit-hint.js";
import { channelOf } from "../../base/side-channels.js";
import { ConfigError, TransportError } from "../../base/errors.js";
import {
  type Clock,
  type ConnectionChange,
  type Inbound,
  type PeerMessage,
  type Rejection,
  systemClock,
  type Transport,
  type TransportIdentity,
} from "../../base/ports.js";
import { Broadcast } from "../../base/subjects.js";
import type { NodeId } from "../../core/entry.js";
import { Random } from "../../core/random.js";

export interface MemoryNetworkOptions {
  /** Seeds every random choice: the same seed and the same calls give the same run. Default 1. */
  readonly seed?: number;
  /** Schedules the delivery of delayed messages. Default: real time. */
  readonly clock?: Pick<Clock, "schedule">;
}

/** Faults of a link. If delays vary, messages may also arrive out of order. */
export interface LinkFaults {
  /** Probability that a message is lost, 0 to 1. */
  readonly lossRate: number;
  /** Probability that a message arrives twice, 0 to 1. Each copy has its own delay. */
  readonly duplicateRate: number;
  /** The shortest and the longest delay. [0, 0] delivers a message before `send` returns. */
  readonly delayMs: readonly [number, number];
}

/** The decision of an `Intercept` hook about a message. `delayMs` replaces the delay of the link. */
export type Interception = "deliver" | "drop" | { readonly delayMs: number };

/** A hook that decides what happens to a message. */
export type Intercept = (from: NodeId, to: NodeId, message: PeerMessage) => Interception;

const FAULTLESS: LinkFaults = Object.freeze({
  lossRate: 0,
  duplicateRate: 0,
  delayMs: Object.freeze([0, 0] as const),
});

/**
 * A network inside one process, for tests. It can lose, delay, reorder and duplicate messages, and it can be
 * partitioned. All random choices come from one seed. Messages are not copied. Without faults, they are delivered at
 * once.
 *
 * When a method such as `isolate` cuts or restores links, the affected transports emit on `connections` before the
 * method returns. There is one exception: if a `connections` subscriber calls the method, the transports emit after
 * that subscriber has returned. A delayed message is lost if its link is down at the time of delivery. When a link comes
 * up, the nodes exchange their last committed entries. Neither faults nor `intercept` apply to this greeting.
 *
 * @example
 * const network = new MemoryNetwork({ seed: 7 });
 * const transports = ['a', 'b', 'c'].map(() => network.transport()); // start each as one of the nodes
 * network.setFaults({ lossRate: 0.1, delayMs: [1, 20] });
 * network.isolate('a');
 * network.heal();
 */
export class MemoryNetwork {
  /** The started transports, by `clusterId/nodeId`. */
  readonly #transports = new Map<string, MemoryTransport>();
  /** The directions of links that were cut, as `from/to`. */
  readonly #blocked = new Set<string>();
  readonly #isolated = new Set<NodeId>();
  /** Faults of single links, by `from/to`. */
  readonly #linkFaults = new Map<string, LinkFaults>();
  #faults: LinkFaults = FAULTLESS;
  #intercept: Intercept | null = null;
  /** Changes that the transports have not emitted yet. */
  #pending: { readonly transport: MemoryTransport; readonly change: ConnectionChange }[] = [];
  #isAnnouncing = false;
  readonly #random: Random;
  readonly #clock: Pick<Clock, "schedule">;

  constructor(options: MemoryNetworkOptions = {}) {
    refuseUnknownOptions(options, ["seed", "clock"]);
    this.#random = new Random(options.seed ?? 1);
    this.#clock = options.clock ?? systemClock;
  }

  /**
   * Creates a transport for one node. It joins the network when it is started. A restarted node needs a new transport.
   */
  transport(): MemoryTransport {
    return new MemoryTransport(this);
  }

  /**
   * Sets the faults of one direction of a link. If `link` is omitted, sets the default for all links that have no
   * setting of their own. Faults that are not listed in `faults` are turned off.
   */
  setFaults(faults: Partial<LinkFaults>, link?: { readonly from: NodeId; readonly to: NodeId }): void {
    const whole = { ...FAULTLESS, ...faults };
    checkFaults(whole);
    if (link === undefined) this.#faults = whole;
    else this.#linkFaults.set(`${link.from}/${link.to}`, whole);
    this.refresh();
  }

  /**
   * Calls `hook` for every message, before the link's faults apply. Messages on cut links never reach the hook. Null
   * removes the hook.
   */
  intercept(hook: Intercept | null): void {
    this.#intercept = hook;
    this.refresh();
  }

  /** Cuts one direction of a link: messages that `from` sends to `to` are lost. */
  block(from: NodeId, to: NodeId): void {
    this.#blocked.add(`${from}/${to}`);
    this.refresh();
  }

  /** Restores one direction of a link that `block` or `partition` has cut. */
  unblock(from: NodeId, to: NodeId): void {
    this.#blocked.delete(`${from}/${to}`);
    this.refresh();
  }

  /** Cuts all links between the two groups, in both directions. */
  partition(groupA: readonly NodeId[], groupB: readonly NodeId[]): void {
    for (const a of groupA) {
      for (const b of groupB) {
        this.#blocked.add(`${a}/${b}`);
        this.#blocked.add(`${b}/${a}`);
      }
    }
    this.refresh();
  }

  /** Cuts all links of a node in both directions, including links to nodes that start later. */
  isolate(id: NodeId): void {
    this.#isolated.add(id);
    this.refresh();
  }

  /** Restores all links that were cut. Does not undo `setFaults` or `intercept`. */
  heal(): void {
    this.#blocked.clear();
    this.#isolated.clear();
    this.refresh();
  }

  /** Simulates the death of a process: the node's transport stops working, and a new transport may use the same id. */
  detach(id: NodeId): void {
    for (const [key, transport] of this.#transports) {
      if (transport.identity?.nodeId !== id) continue;
      this.#transports.delete(key);
      transport.disconnect();
    }
    this.refresh();
  }

  /** For `MemoryTransport`: adds a transport to the network. @throws {Error} when its id is in use @internal */
  join(transport: MemoryTransport): void {
    const key = keyOf(transport);
    if (this.#transports.has(key))
      throw new TransportError(`${key} is on this network already; stop or detach it first`);
    this.#transports.set(key, transport);
    this.refresh();
  }

  /** For `MemoryTransport`: removes a transport from the network. @internal */
  leave(transport: MemoryTransport): void {
    if (transport.identity !== null && this.#transports.get(keyOf(transport)) === transport)
      this.#transports.delete(keyOf(transport));
    this.refresh();
  }

  /** For `MemoryTransport`: sends a message, subject to the `intercept` hook and the link's faults. @internal */
  transmit(from: MemoryTransport, to: NodeId, message: PeerMessage): void {
    const fromId = from.identity?.nodeId ?? "";
    const receiver = this.#receiver(from, to);
    if (receiver === null) return;
    const channel = channelOf(message);
    if (channel === "commitHints" || channel === "facts") return receiver.receive(fromId, message); // a part of connecting
    const faults = this.#linkFaults.get(`${fromId}/${to}`) ?? this.#faults;
    const decision = this.#intercept?.(fromId, to, message) ?? "deliver";
    if (decision === "drop") return;
    if (faults.lossRate > 0 && this.#random.next() < faults.lossRate) return;
    const copies = faults.duplicateRate > 0 && this.#random.next() < faults.duplicateRate ? 2 : 1;
    for (let copy = 0; copy < copies; copy += 1) {
      const [min, max] = faults.delayMs;
      const delayMs = decision !== "deliver" ? decision.delayMs : max > min ? this.#random.between(min, max) : min;
      if (delayMs === 0) receiver.receive(fromId, message);
      else this.#clock.schedule(delayMs, () => this.#deliverLate(fromId, to, receiver, message));
    }
  }

  /** For `MemoryTransport`: updates all routes, then makes the transports emit the changes. @internal */
  refresh(): void {
    for (const transport of this.#transports.values()) {
      transport.guests.clear();
      for (const [to, route] of transport.routes) {
        const wasUp = route.up;
        this.#update(route, transport, to);
        if (route.up === wasUp) continue;
        const error = route.up ? "" : this.#receiver(transport, to) === null ? "peer stopped" : "link cut";
        this.#pending.push({ transport, change: { peer: to, up: route.up, error } });
      }
    }
    for (const transport of this.#transports.values())
      for (const peer of transport.routes.keys()) this.#addWayBack(transport, peer);

    // A subscriber may change the network and so call `refresh` again. The nested call only queues its changes, and the
    // loop of the outer call emits them.
    if (this.#isAnnouncing) return;
    this.#isAnnouncing = true;
    for (let next = this.#pending.shift(); next !== undefined; next = this.#pending.shift())
      next.transport.connectionChanged(next.change);
    this.#isAnnouncing = false;
  }

  /** `transport` has a route to `peer`. If `peer` has no route back, adds one to its `guests`, so that it can reply. */
  #addWayBack(transport: MemoryTransport, peer: NodeId): void {
    const receiver = this.#receiver(transport, peer);
    const id = transport.identity?.nodeId;
    if (receiver === null || id === undefined || receiver.routes.has(id)) return;
    const route: Route = { up: false, direct: null };
    this.#update(route, receiver, id);
    receiver.guests.set(id, route);
  }

  #update(route: Route, from: MemoryTransport, to: NodeId): void {
    const fromId = from.identity?.nodeId ?? "";
    const receiver = this.#receiver(from, to);
    route.up = receiver !== null && !this.#isCut(fromId, to);
    const { lossRate, duplicateRate, delayMs } = this.#linkFaults.get(`${fromId}/${to}`) ?? this.#faults;
    const isDirect = this.#intercept === null && lossRate === 0 && duplicateRate === 0 && delayMs[1] === 0;
    route.direct = route.up && isDirect ? receiver : null;
  }

  #deliverLate(fromId: NodeId, to: NodeId, receiver: MemoryTransport, message: PeerMessage): void {
    const isConnected = this.#transports.get(keyOf(receiver)) === receiver && !this.#isCut(fromId, to);
    if (isConnected) receiver.receive(fromId, message);
  }

  #isCut(from: NodeId, to: NodeId): boolean {
    return this.#blocked.has(`${from}/${to}`) || this.#isolated.has(from) || this.#isolated.has(to);
  }

  /** Returns the transport of node `to` in the cluster of `from`, or null if it is not started. */
  #receiver(from: MemoryTransport, to: NodeId): MemoryTransport | null {
    return this.#transports.get(`${from.identity?.clusterId ?? ""}/${to}`) ?? null;
  }
}

function keyOf(transport: MemoryTransport): string {
  return `${transport.identity?.clusterId ?? ""}/${transport.identity?.nodeId ?? ""}`;
}

/** @throws {ConfigError} when a fault is out of its range */
function checkFaults(faults: LinkFaults): void {
  refuseUnknownOptions(faults, ["lossRate", "duplicateRate", "delayMs"]);
  const { lossRate, duplicateRate, delayMs } = faults;
  if (!(lossRate >= 0 && lossRate <= 1))
    throw new ConfigError([{ option: "lossRate", value: lossRate, allowed: "0 to 1" }]);
  if (!(duplicateRate >= 0 && duplicateRate <= 1))
    throw new ConfigError([{ option: "duplicateRate", value: duplicateRate, allowed: "0 to 1" }]);
  if (!(delayMs[0] >= 0 && delayMs[1] >= delayMs[0] && Number.isFinite(delayMs[1]))) {
    throw new ConfigError([
      { option: "delayMs", value: delayMs, allowed: "two finite numbers ≥ 0, the smaller one first" },
    ]);
  }
}

/** One direction of a link, as the sending node sees it. The network updates the route whenever the link changes. */
interface Route {
  /** True if the receiver is started and the link is not cut. */
  up: boolean;
  /** The receiver, if `send` may call it directly. Null if the route is down, or if faults or a hook apply. */
  direct: MemoryTransport | null;
}

/**
 * A transport inside one process, created by `MemoryNetwork.transport()`. Messages are not copied. Without faults,
 * `send` calls the receiver's subscribers before it returns.
 */
export class MemoryTransport implements Transport {
  /** The routes to the peers. */
  readonly routes = new Map<NodeId, Route>();
  /**
   * The routes for replies to guests. A guest is a node that has this node as a peer, but is not a peer of this node.
   */
  readonly guests = new Map<NodeId, Route>();
  #identity: TransportIdentity | null = null;
  #isStopped = false;
  /**
   * The hints that have come before the first `setPeers`, when the node did not listen yet; null afterwards. A peer repeats
   * its hint in answer to this node's, but a guest is never asked.
   */
  #earlyHints: Map<NodeId, PeerMessage> | null = new Map();
  readonly #messages = new Broadcast<Inbound>();
  readonly #connections = new Subject<ConnectionChange>();
  readonly #rejections = new Subject<Rejection>();
  readonly #drops = new Subject<number>();

  readonly messages: Observable<Inbound> = this.#messages.asObservable();
  readonly connections: Observable<ConnectionChange> = this.#connections.asObservable();
  /** Never emits: messages can't be malformed. */
  readonly rejections: Observable<Rejection> = this.#rejections.asObservable();
  /** Never emits: nothing is queued. */
  readonly drops: Observable<number> = this.#drops.asObservable();

  constructor(private readonly network: MemoryNetwork) {}

  /** Null before `start`. */
  get identity(): TransportIdentity | null {
    return this.#identity;
  }

  async start(identity: TransportIdentity): Promise<void> {
    if (this.#identity !== null)
      throw new TransportError(`this transport was started before, as node ${this.#identity.nodeId}; make a new one`);
    if (this.#isStopped) throw new TransportError("this transport was stopped; make a new one");
    this.#identity = identity;
    try {
      this.network.join(this);
    } catch (error) {
      this.#identity = null;
      throw error;
    }
  }

  setPeers(addresses: ReadonlyMap<NodeId, string>): void {
    if (this.#isStopped) return;
    const removed: NodeId[] = [];
    for (const [id, route] of this.routes) {
      if (addresses.has(id)) continue;
      this.routes.delete(id);
      if (route.up) removed.push(id);
    }
    for (const id of addresses.keys()) {
      if (id !== this.#identity?.nodeId && !this.routes.has(id)) this.routes.set(id, { up: false, direct: null });
    }
    for (const id of removed) this.#connections.next({ peer: id, up: false, error: "no longer a peer" });
    const earlyHints = this.#earlyHints ?? [];
    this.#earlyHints = null;
    this.network.refresh();
    for (const [from, hint] of earlyHints) if (this.hasInbound(from)) this.receive(from, hint);
  }

  send(to: NodeId, message: PeerMessage): void {
    const route = this.routes.get(to) ?? this.guests.get(to);
    if (route?.up !== true) return;
    if (route.direct !== null)
      route.direct.receive((this.#identity as TransportIdentity).nodeId, message); // a route is up only after `start`
    else this.network.transmit(this, to, message);
  }

  /** @internal */
  hasInbound(peer: NodeId): boolean {
    return this.guests.get(peer)?.up === true;
  }

  flush(): void {
    // Nothing to do: `send` does not queue messages.
  }

  /** For `MemoryNetwork`: delivers a message. @internal */
  receive(from: NodeId, message: PeerMessage): void {
    if (this.#earlyHints !== null && hintedCommit(message) !== null) this.#earlyHints.set(from, message);
    this.#messages.next({ from, message });
  }

  /** For `MemoryNetwork`: announces that the route to a peer is up or down. @internal */
  connectionChanged(change: ConnectionChange): void {
    this.#connections.next(change);
  }

  /** For `MemoryNetwork`: simulates a crash of the process. The observables go silent, but don't complete. @internal */
  disconnect(): void {
    this.#isStopped = true;
    this.routes.clear();
    this.guests.clear();
  }

  stop(): Promise<void> {
    const wasRunning = !this.#isStopped;
    this.disconnect();
    if (wasRunning) this.network.leave(this);
    this.#messages.complete();
    this.#connections.complete();
    this.#rejections.complete();
    this.#drops.complete();
    return Promise.resolve();
  }
}
