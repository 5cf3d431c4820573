import { Subject } from "rxjs";
import type { Action, Update } from "../lib/ops/dashboard/source.js";
import { MemoryNetwork, type NodeId, type PeerMessage, type RaftEvent } from "../lib/index.js";
import { VirtualClock } from "../lib/testing/virtual-clock.js";
import {
  type Flight,
  leaderOf,
  linkName,
  type LinkState,
  linkState,
  type NodeView,
  type Scene,
  SceneHistory,
} from "./scene.js";
import { Server, type Environment } from "./server.js";

export const MIN_NODES = 3;
export const MAX_NODES = 7;

/** The nodes are drawn in a ring. A message to a neighbour takes `NEAR_MS`; any other takes `FAR_MS`. */
const NEAR_MS = 25;
const FAR_MS = 35;
const SLOW_LINK_MS = 120;
const FOUNDING_MS = 1300;

export interface ClusterOptions {
  /** The number of initial members (founders). Their ids are A, B, C and so on. */
  readonly size: number;
  /** Seeds the random election timeouts. Default 0. */
  readonly seed?: number;
  /** The size limit of an append message. Set it to 1 to send one entry per message. Default 64 KiB. */
  readonly maxAppendBytes?: number;
}

/**
 * The playground's cluster: real nodes with in-memory adapters and a virtual clock. Runs are deterministic: the same
 * options, and the same calls at the same virtual times, give the same run.
 */
export class Cluster implements Environment {
  readonly clock = new VirtualClock({ wallTimeAtStart: Date.now() });
  readonly network = new MemoryNetwork({ clock: this.clock });
  readonly updates = new Subject<Update>();
  /** The events of all nodes, across their restarts. */
  readonly events = new Subject<RaftEvent>();
  readonly history = new SceneHistory();
  readonly founders: readonly NodeId[];
  readonly maxAppendBytes: number;
  /** If set, the network drops every message for which this function returns true. */
  loses: ((from: NodeId, to: NodeId, message: PeerMessage) => boolean) | null = null;
  links: Scene["links"] = new Map();
  readonly #servers = new Map<NodeId, Server>();
  #flights: readonly Flight[] = [];
  #pendingRemovals = 0;
  #seed: number;

  constructor({ size, seed = 0, maxAppendBytes = 64 << 10 }: ClusterOptions) {
    this.#seed = seed;
    this.founders = ["A", "B", "C", "D", "E", "F", "G"].slice(0, size);
    this.maxAppendBytes = maxAppendBytes;
    this.network.intercept((from, to, message) => {
      const isLost = this.loses?.(from, to, message) ?? false;
      this.#addFlight(from, to, message, isLost);
      return isLost ? "drop" : { delayMs: this.#delayMs(from, to) };
    });
  }

  /**
   * Starts the founders, and gives them time to elect a leader: node A, because its id sorts first. Then runs the clock
   * until the next exchange of messages (a round of heartbeats) has ended, and the cluster is at rest.
   */
  async start(): Promise<void> {
    this.updates.next({ type: "access", role: "admin" });
    for (const id of this.founders) this.addServer(id);
    this.record();
    await this.run(FOUNDING_MS);
    await this.run(FOUNDING_MS, () => !this.isAtRest);
    if (!(await this.run(FOUNDING_MS, () => this.isAtRest))) throw new Error("the nodes did not bootstrap a cluster");
  }

  /**
   * Lets `ms` of virtual time pass. Stops early and returns true once `until` holds. Calls must not overlap. The nodes
   * behave the same however the time is split up: `run(10)` twice is equivalent to `run(20)`.
   */
  async run(ms: number, until: () => boolean = () => false): Promise<boolean> {
    const { clock } = this;
    const endMs = clock.now() + ms;
    await settled();
    for (;;) {
      if (clock.nextAt > clock.now() && until()) return true;
      if (clock.nextAt > endMs) break;
      clock.runNext();
      await settled();
      this.record();
    }
    clock.schedule(endMs - clock.now(), () => undefined);
    clock.runNext();
    return false;
  }

  /** Saves the current scene (nodes, links and messages), so that the time slider can return to it. */
  record(): void {
    this.history.add(this.scene);
  }

  get scene(): Scene {
    const timeMs = this.clock.wallTime();
    // Allow 1 µs for floating-point error, or a message that has just arrived could still count as in flight.
    this.#flights = this.#flights.filter(({ arrivesMs }) => arrivesMs > timeMs + 0.001);
    const nodes = [...this.#servers.values()].map(({ view }) => view);
    return { timeMs, nodes, links: this.links, flights: this.#flights };
  }

  get leader(): NodeView | undefined {
    return leaderOf(this.scene.nodes);
  }

  /** True if every running node has stored and committed the leader's whole log, and no message is on its way. */
  get isAtRest(): boolean {
    const { nodes, flights } = this.scene;
    const last = leaderOf(nodes)?.log.at(-1)?.index;
    const isDone = ({ committed, log }: NodeView): boolean =>
      committed === last && log.every((entry) => entry.isDurable);
    return flights.length === 0 && nodes.every((node) => node.role === "down" || isDone(node));
  }

  server(id: NodeId): Server {
    const server = this.#servers.get(id);
    if (server === undefined) throw new Error(`there is no node "${id}"; add it first`);
    return server;
  }

  view(id: NodeId): NodeView {
    return this.server(id).view;
  }

  /** Starts a node with an empty disk. Unless the node is a founder, it waits until the cluster adds it. */
  addServer(id: NodeId): void {
    if (this.#servers.size >= MAX_NODES)
      throw new Error(`the playground has room for ${MAX_NODES} nodes; remove a member first`);
    this.#servers.set(id, new Server(id, this));
  }

  /** Sets the state of the links between `id` and each of `peers`, in both directions. Default: all other nodes. */
  setLinks(id: NodeId, state: LinkState, peers: readonly NodeId[] = [...this.#servers.keys()]): void {
    const links = new Map(this.links);
    for (const peer of peers.filter((each) => each !== id)) {
      if (state === "fast") links.delete(linkName(id, peer));
      else links.set(linkName(id, peer), state);
      const change = state === "cut" ? "block" : "unblock";
      this.network[change](id, peer);
      this.network[change](peer, id);
    }
    this.links = links;
  }

  /** Ends every fault: repairs all links and slow disks, and restarts the nodes that are down. */
  repair(): void {
    for (const server of this.#servers.values()) {
      this.setLinks(server.id, "fast");
      server.setDiskSlow(false);
      server.restart();
    }
  }

  /** Sends a write to the leader. Resolves with a status message once the write is committed. */
  async write(key: string, value: string): Promise<string> {
    const { index } = await this.#leadingServer().call((node) => node.propose([key, value]));
    return `${key}=${value} is committed as entry ${index}.`;
  }

  /** Carries out an action of the dashboard. See `Source.perform`. */
  async perform(action: Action): Promise<string> {
    if (action.type === "signIn") return "The playground needs no token.";
    const id = action.node;
    switch (action.type) {
      case "transfer":
        return `${await this.#leadingServer().call((node) => node.transferLeadership(id))} leads now.`;
      case "stepDown":
        await this.server(id).call((node) => node.stepDown());
        return `${id} does not lead now.`;
      case "pause":
        await this.server(id).call((node) => node.pauseElections());
        return `${id} will start an election only if no other node wins one.`;
      case "resume":
        await this.server(id).call((node) => node.resumeElections());
        return `${id} takes part in elections again.`;
      case "snapshot": {
        const { last } = await this.server(id).call((node) => node.takeSnapshot());
        return `${id} has saved a snapshot through entry ${last.index}.`;
      }
      case "add": {
        const leader = this.#leadingServer();
        if (!this.#servers.has(id)) this.addServer(id);
        const add = { [id]: { address: `memory:${id}`, autoPromote: !action.isLearner } };
        await leader.call((node) => node.changeMembership({ add }));
        return `${id} has joined as a learner${action.isLearner ? "" : ", and votes once it has caught up"}.`;
      }
      case "remove":
        if (this.#servers.size - this.#pendingRemovals <= MIN_NODES)
          throw new Error(`the playground needs ${MIN_NODES} nodes; add a member first`);
        this.#pendingRemovals += 1;
        try {
          await this.#leadingServer().call((node) => node.changeMembership({ remove: [id] }));
        } finally {
          this.#pendingRemovals -= 1;
        }
        this.server(id).kill("it was removed");
        this.setLinks(id, "fast");
        this.#servers.delete(id);
        return `${id} is no longer a member.`;
    }
  }

  nextSeed(): number {
    return ++this.#seed;
  }

  noticeSent(from: NodeId, to: NodeId, message: PeerMessage): void {
    // `network.intercept` never sees messages on a cut link. Record them here, so that they are drawn as lost.
    if (linkState(this, from, to) === "cut") this.#addFlight(from, to, message, true);
  }

  #leadingServer(): Server {
    const { leader } = this;
    if (leader === undefined) throw new Error("there is no leader; try again after the election");
    return this.server(leader.id);
  }

  #addFlight(from: NodeId, to: NodeId, message: PeerMessage, isLost: boolean): void {
    const sentMs = this.clock.wallTime();
    const arrivesMs = sentMs + this.#delayMs(from, to);
    this.#flights = [...this.#flights, { from, to, message, sentMs, arrivesMs, isLost }];
  }

  #delayMs(from: NodeId, to: NodeId): number {
    if (linkState(this, from, to) === "slow") return SLOW_LINK_MS;
    const ids = [...this.#servers.keys()];
    const distance = Math.abs(ids.indexOf(from) - ids.indexOf(to));
    return distance === 1 || distance === ids.length - 1 ? NEAR_MS : FAR_MS;
  }
}

/**
 * The number of microtasks that `settled` waits for. It is enough for any promise chain in a node. A longer chain would
 * do no harm: it would just finish later in virtual time.
 */
const MICROTASKS = 100;

/**
 * Lets the nodes' promises settle, using only microtasks. Node.js code would wait for `setImmediate`, but browsers
 * don't have it. Waiting for `setTimeout` would let the browser draw the page between two callbacks that are due at the
 * same virtual time.
 */
async function settled(): Promise<void> {
  for (let count = 0; count < MICROTASKS; count++) await Promise.resolve();
}
