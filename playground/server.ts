import { firstValueFrom, map, merge, type Observer, Subject, takeUntil } from "rxjs";
import { textOf } from "../lib/base/errors.js";
import type { Update } from "../lib/ops/dashboard/source.js";
import {
  type Clock,
  createRaftNode,
  MemoryDisk,
  type MemoryNetwork,
  MemoryStorage,
  type MemoryTransport,
  msgpackCodec,
  type NodeId,
  type ObservedTurn,
  type PeerMessage,
  type RaftEvent,
  type RaftNode,
  type Reduced,
  replicatedMachine,
} from "../lib/index.js";
import type { EntryView, Keys, NodeView } from "./scene.js";

type Write = Keys[number];
export type PlaygroundNode = RaftNode<Write, Reduced, never, unknown>;

/** The environment shared by all servers in a cluster. */
export interface Environment {
  readonly clock: Clock;
  readonly network: MemoryNetwork;
  readonly updates: Observer<Update>;
  readonly events: Pick<Observer<RaftEvent>, "next">;
  readonly founders: readonly NodeId[];
  readonly maxAppendBytes: number;
  /** Returns a different seed on each call. The sequence is deterministic, so runs are repeatable. */
  nextSeed(): number;
  /** Called for every message that a node sends, even if the network can't deliver it. */
  noticeSent(from: NodeId, to: NodeId, message: PeerMessage): void;
}

/** The longest election timeout. */
export const MAX_TIMEOUT_MS = 600;
const DISK_MS = 8;
const SLOW_DISK_MS = 150;
const MAX_KEYS = 8;

/** A simulated machine: a disk, and a real node that can be killed and started again on this disk. */
export class Server {
  node: PlaygroundNode;
  #isUp = true;
  #isDiskSlow = false;
  #wakeAtMs = 0;
  #keys: Keys = [];
  /** The cached result of `view`; null if it must be computed again. */
  #view: NodeView | null = null;
  #log: { readonly version: string; readonly entries: readonly EntryView[] } | null = null;
  readonly #disk: MemoryDisk;
  readonly #codec = msgpackCodec<Write>();
  readonly #killed = new Subject<void>();

  /** Starts the node. @throws {ConfigError} if the id is not valid. */
  constructor(
    readonly id: NodeId,
    private readonly environment: Environment,
  ) {
    this.#disk = new MemoryDisk({
      clock: environment.clock,
      incarnation: environment.nextSeed(),
      syncLatencyMs: () => (this.#isDiskSlow ? SLOW_DISK_MS : DISK_MS),
    });
    this.node = this.#startNode();
  }

  /** Cuts the power: the node gets no time to stop, and writes that are not durable are lost. */
  kill(reason = "it was killed"): void {
    if (!this.#isUp) return;
    this.#isUp = false;
    this.#view = null;
    this.#killed.next();
    this.#disk.crash();
    this.environment.network.detach(this.id);
    this.environment.updates.next({ type: "disconnected", node: this.id, reason });
  }

  restart(): void {
    if (this.#isUp) return;
    this.#isUp = true;
    this.#view = null;
    this.node = this.#startNode();
  }

  setDiskSlow(isSlow: boolean): void {
    this.#isDiskSlow = isSlow;
    this.#view = null;
  }

  /** Calls the node. Rejects if the node is down, or is killed before it answers. */
  async call<T>(request: (node: PlaygroundNode) => T | Promise<T>): Promise<T> {
    if (!this.#isUp) throw new Error(`${this.id} is down; restart it first`);
    const death = this.#killed.pipe(
      map(() => {
        throw new Error(`${this.id} was killed before it answered, so the call may or may not take effect`);
      }),
    );
    return firstValueFrom(merge(Promise.resolve(request(this.node)), death));
  }

  /** The server's state for drawing. Cached: returns the same object until the state changes. */
  get view(): NodeView {
    if (this.#view !== null) return this.#view;
    const { role, term, persistedTerm, votedFor, committed, membership } = this.node.metrics.value;
    const hasTimer = this.#isUp && role !== "leader" && membership.effective.voters.includes(this.id);
    return (this.#view = {
      id: this.id,
      role: this.#isUp ? role : "down",
      term,
      votedFor: persistedTerm === term ? votedFor : null,
      configuration: membership.effective,
      timeoutAtMs: hasTimer ? this.#wakeAtMs : null, // the node's next wake-up is its election timeout
      log: this.#readLog(),
      compacted: this.#disk.image.compacted.index,
      committed: committed.index,
      keys: this.#isUp ? this.#keys : [],
      isDiskSlow: this.#isDiskSlow,
    });
  }

  #startNode(): PlaygroundNode {
    const { id } = this;
    const { clock, network, updates, events, founders, maxAppendBytes } = this.environment;
    const seed = this.environment.nextSeed();
    const isAlive = (): boolean => this.#isUp && this.node === node;
    const stateMachine = replicatedMachine(setKey, []);
    const transport = network.transport();
    const node: PlaygroundNode = createRaftNode({
      id,
      seed,
      runId: `${id}-${seed}`,
      ...(founders.includes(id) && { peers: Object.fromEntries(founders.map((each) => [each, `memory:${each}`])) }),
      // The stories follow the paper, in which a restart forgets the commit index.
      storage: Object.assign(new MemoryStorage(this.#disk), { saveCommit: () => undefined }),
      transport,
      clock: whileAlive(clock, isAlive),
      stateMachine,
      electionTimeoutMinMs: MAX_TIMEOUT_MS / 2,
      electionTimeoutMaxMs: MAX_TIMEOUT_MS,
      commitNoticeDelayMs: 100, // let the next heartbeat carry the commit index, to keep the picture uncluttered
      requestTimeoutMs: 3000,
      maxAppendBytes,
      snapshotPolicy: { entries: 30, keepEntries: 20 },
      turnObserver: (turn) => {
        if (isAlive()) this.#observe(turn, stateMachine.current.value.state);
      },
    });
    const fail = (error: unknown): void => {
      if (isAlive()) this.kill(`it failed: ${textOf(error)}`);
    };
    node.events.pipe(takeUntil(this.#killed)).subscribe({
      next: (event) => {
        events.next(event);
        updates.next({ type: "items", node: id, items: [event] });
        // Tell the dashboard of the connection only after the first event, as happens with a real node. If `connected`
        // came first after a restart, the dashboard would show the node as alive with its state from before the crash.
        if (event.seq === 1) updates.next({ type: "connected", node: id, clockOffsetMs: 0 });
      },
      error: fail,
    });
    node
      .start()
      .then(() => reportMissingPeers(transport))
      .catch(fail);
    return node;
  }

  #observe({ now, wakeAt, output }: ObservedTurn, keys: Keys): void {
    this.#wakeAtMs = this.environment.clock.wallTime() + (wakeAt - now);
    this.#keys = keys;
    this.#view = null;
    for (const { to, message } of output.messages) this.environment.noticeSent(this.id, to, message);
  }

  /** The log, including entries that are not synced yet. Returns the same array until the log changes. */
  #readLog(): readonly EntryView[] {
    const { image } = this.#disk;
    let entries = [...image.entries];
    for (const operation of this.#disk.unsyncedOperations()) {
      if (operation.type !== "append") continue;
      const { write } = operation;
      entries = [...entries.filter(({ index }) => index <= (write.truncateAfter ?? Infinity)), ...write.entries];
    }
    const version = [image.compacted, image.lastLog, entries.at(-1)].flatMap((id) => [id?.index, id?.term]).join();
    if (version === this.#log?.version) return this.#log.entries;
    const views = entries.map(({ index, term, kind, payload }) => ({
      index,
      term,
      kind,
      text: kind === "command" ? this.#codec.decode(payload).join("=") : "",
      isDurable: image.entries.at(index)?.term === term,
    }));
    this.#log = { version, entries: views };
    return views;
  }
}

/** The memory network reports only changes. TCP also reports the peers that it can't reach from the start. */
function reportMissingPeers(transport: MemoryTransport): void {
  for (const [peer, { up }] of transport.routes) if (!up) transport.connectionChanged({ peer, up, error: "no answer" });
}

/** Keeps only the newest keys, so that the state stays small. */
function setKey(keys: Keys, write: Write): Keys {
  return [...keys.filter(([key]) => key !== write[0]), write].slice(-MAX_KEYS);
}

/** Wraps a clock so that a node's timers stop firing once the node is killed. */
function whileAlive(clock: Clock, isAlive: () => boolean): Clock {
  const guarded = (callback: () => void) => (): void => {
    if (isAlive()) callback();
  };
  return {
    now: () => clock.now(),
    wallTime: () => clock.wallTime(),
    schedule: (delayMs, callback) => clock.schedule(delayMs, guarded(callback)),
    yield: (callback) => clock.yield(guarded(callback)),
  };
}
