import { BehaviorSubject, type Subscription } from "rxjs";
import { msgpackCodec } from "../../lib/base/codec/index.js";
import { configurationOf, decodeConfiguration, encodeConfiguration } from "../../lib/core/configuration.js";
import type { Entry, LogIndex, NodeId } from "../../lib/core/entry.js";
import type { EventOf, EventType, RaftEvent } from "../../lib/core/events.js";
import { FORMAT } from "../../lib/core/versions.js";
import type { RaftNode } from "../../lib/node/raft-node.js";
import { createRaftNode, type RaftNodeOptions } from "../../lib/open/open.js";
import { MemoryDisk, MemoryStorage } from "../../lib/node/storage/memory.js";
import { MemoryNetwork } from "../../lib/node/transport/memory.js";
import { defined } from "./defined.js";
import { ListMachine } from "./list-machine.js";
import { ManualClock, ProcessClock } from "./manual-clock.js";

export type ListNode<C = string, R = number> = RaftNode<C, R, string, string[]>;
export type ListNodeOptions<C = string, R = number> = RaftNodeOptions<C, R, string, string[]>;

/** The options of a node that a test may set. The cluster sets the others. */
export type NodeSettings<C = string, R = number> = Partial<
  Omit<ListNodeOptions<C, R>, "id" | "storage" | "transport" | "clock" | "runId">
>;

export interface MemoryClusterOptions<C = string, R = number> {
  readonly ids?: readonly NodeId[];
  /** True if the nodes belong to a cluster from the start. False if they start with empty disks and found it. Default true. */
  readonly isFounded?: boolean;
  /** Default: `createRaftNode`. */
  readonly createNode?: typeof createRaftNode;
  readonly settings?: NodeSettings<C, R> | ((id: NodeId) => NodeSettings<C, R>);
  /** Makes a node's state machine from its list. Needed if the commands and results are not those of the list. */
  readonly wrap?: (list: ListMachine) => ListNodeOptions<C, R>["stateMachine"];
  /** Called with each node before it starts. */
  readonly onCreated?: (node: ListNode<C, R>, id: NodeId) => void;
}

/** One run of a node, from its start to its end. */
export interface NodeRun<C = string, R = number> {
  readonly id: NodeId;
  readonly node: ListNode<C, R>;
  readonly machine: ListMachine;
  readonly clock: ProcessClock;
  readonly options: ListNodeOptions<C, R>;
  /** The storage's `full`. It only reports; `disk.holdSync()` makes the writes wait. */
  readonly full: BehaviorSubject<string | null>;
  /** Every event of this run. */
  readonly events: RaftEvent[];
  /** The error or the completion that ended `events`; null while the stream runs. */
  ended: "complete" | Error | null;
  isAlive: boolean;
  /** The time of the crash, if the process crashed. */
  diedAt: number | null;
}

/** Real nodes in one process, with a network, disks and a clock that the test controls. */
export class MemoryCluster<C = string, R = number> {
  readonly clock = new ManualClock();
  readonly network = new MemoryNetwork({ seed: 1, clock: this.clock });
  readonly disks = new Map<NodeId, MemoryDisk>();
  readonly ids: readonly NodeId[];
  readonly runs: NodeRun<C, R>[] = [];
  private readonly subscriptions = new Map<NodeRun<C, R>, Subscription>();

  constructor(private readonly options: MemoryClusterOptions<C, R> = {}) {
    this.ids = options.ids ?? ["a", "b", "c"];
    const first = firstEntry(this.ids);
    for (const [place, id] of this.ids.entries()) {
      const disk = new MemoryDisk({ clock: this.clock, incarnation: place + 1 });
      const hardState = { term: 1, votedFor: null };
      if (options.isFounded !== false)
        disk.image.apply({ type: "append", write: { id: 0, hardState, truncateAfter: null, entries: [first] } });
      this.disks.set(id, disk);
    }
  }

  static async started(options: MemoryClusterOptions = {}): Promise<MemoryCluster> {
    const cluster = new MemoryCluster(options);
    await Promise.all(cluster.ids.map((id) => cluster.start(id)));
    return cluster;
  }

  /** Creates a node without starting it. */
  create(id: NodeId, overrides: NodeSettings<C, R> = {}): NodeRun<C, R> {
    const clock = new ProcessClock(this.clock);
    const { settings } = this.options;
    const count = this.runs.filter((run) => run.id === id).length;
    const machine = new ListMachine();
    const full = new BehaviorSubject<string | null>(null);
    const isFounder = this.ids.includes(id);
    const options: ListNodeOptions<C, R> = {
      id,
      ...(isFounder ? { peers: Object.fromEntries(this.ids.map((each) => [each, `${each}:1`])) } : {}),
      stateMachine: this.options.wrap?.(machine) ?? (machine as unknown as ListNodeOptions<C, R>["stateMachine"]),
      seed: (isFounder ? 1 + this.ids.indexOf(id) : id.charCodeAt(0)) + 100 * count,
      ...(typeof settings === "function" ? settings(id) : settings),
      ...overrides,
      storage: Object.assign(new MemoryStorage(this.disk(id)), { full }),
      transport: this.network.transport(),
      clock,
      runId: `${id}-${count + 1}`,
    };
    const node = (this.options.createNode ?? createRaftNode)(options);
    const run: NodeRun<C, R> = {
      id,
      node,
      machine,
      clock,
      options,
      full,
      events: [],
      ended: null,
      isAlive: true,
      diedAt: null,
    };
    this.runs.push(run);
    const subscription = node.events.subscribe({
      next: (event) => run.events.push(event),
      error: (error: Error) => (run.ended = error),
      complete: () => (run.ended = "complete"),
    });
    this.subscriptions.set(run, subscription);
    this.options.onCreated?.(node, id);
    return run;
  }

  async start(id: NodeId, overrides: NodeSettings<C, R> = {}): Promise<NodeRun<C, R>> {
    const run = this.create(id, overrides);
    await run.node.start();
    return run;
  }

  /** Starts a node that is not one of `ids`, with an empty store. The node waits until the cluster adds it. */
  async join(id: NodeId, overrides: NodeSettings<C, R> = {}): Promise<NodeRun<C, R>> {
    this.disks.set(id, new MemoryDisk({ clock: this.clock }));
    return this.start(id, overrides);
  }

  /** Crashes the process and cuts the power: unsynced writes are lost, and pending operations never end. */
  crash(id: NodeId): void {
    const run = this.run(id);
    run.isAlive = false;
    run.diedAt = this.clock.now();
    run.clock.kill();
    this.subscriptions.get(run)?.unsubscribe();
    this.network.detach(id);
    this.disk(id).crash();
  }

  /** Crashes the process and replaces its disk by an empty one. */
  empty(id: NodeId): void {
    if (this.run(id).isAlive) this.crash(id);
    this.disks.set(id, new MemoryDisk({ clock: this.clock }));
  }

  async restart(id: NodeId, overrides: NodeSettings<C, R> = {}): Promise<NodeRun<C, R>> {
    if (this.run(id).isAlive) this.crash(id);
    return this.start(id, overrides);
  }

  /** Saves a snapshot of a stopped node's log through the index `through`, and compacts this part of the log. */
  async compact(id: NodeId, through: LogIndex): Promise<void> {
    const storage = new MemoryStorage(this.disk(id));
    const state = await storage.open({ clusterId: "rxraft", nodeId: id });
    const entries = await storage.read(1, through, Infinity);
    const machine = new ListMachine();
    const codec = msgpackCodec<string>();
    void machine.apply(
      entries
        .filter(({ kind }) => kind === "command")
        .map(({ index, term, payload }) => ({ index, term, command: codec.decode(payload) })),
    );
    const last = defined(entries.at(-1), "the last entry");
    const configuration = decodeConfiguration(defined(state.configurations.at(-1), "a configuration").payload);
    const meta = {
      last: { index: last.index, term: last.term },
      configuration,
      configurationIndex: state.configurations.at(-1)?.index ?? 0,
    };
    await storage.saveSnapshot(meta, machine.snapshot(), { replaceLog: false });
    await storage.compact(through);
    await storage.close();
  }

  /** The latest run of a node. */
  run(id: NodeId): NodeRun<C, R> {
    return defined(
      this.runs.findLast((run) => run.id === id),
      `a run of ${id}`,
    );
  }

  node(id: NodeId): ListNode<C, R> {
    return this.run(id).node;
  }

  disk(id: NodeId): MemoryDisk {
    return defined(this.disks.get(id), `the disk of ${id}`);
  }

  events(id: NodeId): RaftEvent[] {
    return this.run(id).events;
  }

  /** The events of some types from the latest run of a node. */
  eventsOf<K extends EventType>(id: NodeId, ...types: K[]): EventOf<K>[] {
    return this.events(id).filter(({ type }) => (types as EventType[]).includes(type)) as unknown as EventOf<K>[]; // each has one of the requested types
  }

  advance(ms: number): Promise<void> {
    return this.clock.advance(ms);
  }

  settle(): Promise<void> {
    return this.clock.settle();
  }

  /** Lets time pass until the condition holds. Throws after `limitMs` of virtual time. */
  async until(holds: () => boolean, what = "the condition", limitMs = 30_000): Promise<void> {
    const end = this.clock.now() + limitMs;
    await this.settle();
    while (!holds()) {
      if (this.clock.now() >= end) throw new Error(`waited ${limitMs} ms of virtual time for ${what}, without success`);
      await this.advance(10);
    }
  }

  /** Waits until exactly one of `ids` is an established leader with a valid lease, and returns it. */
  async leader(ids: readonly NodeId[] = this.ids): Promise<NodeRun<C, R>> {
    const leading = (): NodeRun<C, R>[] =>
      ids.map((id) => this.run(id)).filter(({ isAlive, node }) => isAlive && isEstablished(node));
    await this.until(() => leading().length === 1, `a leader among ${ids.join(", ")}`);
    return defined(leading()[0], "the leader");
  }

  /** All members but the leader, in order. */
  others(leader: NodeRun<C, R>): NodeRun<C, R>[] {
    return this.ids.filter((id) => id !== leader.id).map((id) => this.run(id));
  }

  /** Stops every running node. */
  async stop(): Promise<void> {
    this.network.heal();
    const stopped = Promise.all([...new Set(this.runs.map(({ id }) => id))].map((id) => this.stopNode(id)));
    await this.advance(5_000);
    await stopped;
  }

  private async stopNode(id: NodeId): Promise<void> {
    const run = this.run(id);
    if (run.isAlive) await run.node.stop();
  }
}

/** The entry with which the cluster was founded. The disks have the incarnations 1, 2, 3, … */
function firstEntry(ids: readonly NodeId[]): Entry {
  const configuration = configurationOf(Object.fromEntries(ids.map((id) => [id, `${id}:1`])));
  const incarnations = Object.fromEntries(ids.map((id, place) => [id, place + 1]));
  const payload = encodeConfiguration({
    ...configuration,
    identity: { history: 1, incarnations },
    versions: { machine: 0, format: FORMAT },
  });
  return { index: 1, term: 1, kind: "configuration", payload };
}

function isEstablished(node: Pick<ListNode, "metrics">): boolean {
  const { leadership } = node.metrics.value;
  return leadership !== null && leadership.established && leadership.leaseValid;
}

/** The value or the error of a promise; `pending` until it is settled. */
export interface Outcome<T> {
  state: "pending" | "resolved" | "rejected";
  value: T | null;
  error: unknown;
}

/** Records the outcome of a promise without waiting for it. */
export function outcomeOf<T>(promise: Promise<T>): Outcome<T> {
  const outcome: Outcome<T> = { state: "pending", value: null, error: null };
  promise.then(
    (value) => Object.assign(outcome, { state: "resolved", value }),
    (error: unknown) => Object.assign(outcome, { state: "rejected", error }),
  );
  return outcome;
}
