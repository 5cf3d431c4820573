import { defer, type Observable } from "rxjs";
import { type Applied, type CallOptions, type MembershipOptions, type ReadOptions, timeoutOf } from "../base/call.js";
import { MACHINE_PACE_BYTES, paced } from "../base/chunks.js";
import {
  ConfigError,
  CorruptLogError,
  FatalError,
  messageOf,
  type OutdatedError,
  StoppedError,
  StorageError,
} from "../base/errors.js";
import {
  type Clock,
  type Committed,
  prepareCommand,
  type RecoveredState,
  type StateMachine,
  type Storage,
  type StorageIdentity,
  systemClock,
} from "../base/ports.js";
import type { Configuration } from "../core/configuration.js";
import type { Entry, LogIndex, NodeId } from "../core/entry.js";
import type { RaftEvent, RaftEventBody } from "../core/events.js";
import type { MembershipChange, NewNode } from "../core/membership.js";
import type { SnapshotMeta } from "../core/messages.js";
import { RaftCore } from "../core/raft.js";
import { restoreMachine } from "../engine/applier.js";
import { type CommittedMembership, MEMBERSHIP_OPTIONS } from "../engine/calls/admin-calls.js";
import { Proposal } from "../engine/calls/proposals.js";
import { NO_QUERY, PendingRead, readTimeoutOf } from "../engine/calls/reads.js";
import { Engine } from "../engine/engine.js";
import { leave } from "../engine/leave.js";
import { type NodeOptions, type ResolvedOptions, resolveOptions } from "../engine/options.js";
import type {
  DataMetrics,
  ObservableValue,
  RaftMetrics,
  ReplicationMetrics,
  ServerMetrics,
} from "../events/metrics.js";
import { type EventSink, NodeEvents, reportUnhandled } from "../events/stream.js";
import { committedEntries } from "./committed-entries.js";
import type { CommittedOptions, ExportedSnapshot, LocalNode, RaftNode } from "./raft-node.js";

/**
 * Creates a node. The node does nothing until `start()` is called, so earlier subscribers miss no event.
 * @param sink sends the events to another thread, if the node runs in a thread of its own.
 * @throws {ConfigError} if an option is invalid. The error lists every invalid option.
 */
export function createNode<C, R, Q = never, A = never>(
  options: NodeOptions<C, R, Q, A>,
  sink?: EventSink,
): LocalNode<C, R, Q, A> {
  return new LifecycleNode(options, resolveOptions(options), sink);
}

/**
 * Implements the public interface of a node. The `Engine` does the work of a running node. This class starts and stops
 * the engine, and passes calls to it.
 */
class LifecycleNode<C, R, Q, A> implements LocalNode<C, R, Q, A> {
  readonly id: NodeId;
  readonly events: Observable<RaftEvent>;
  readonly metrics: ObservableValue<RaftMetrics>;
  readonly serverMetrics: Observable<ServerMetrics>;
  readonly dataMetrics: Observable<DataMetrics>;
  readonly replicationMetrics: Observable<ReplicationMetrics>;

  private readonly clock: Clock;
  private readonly nodeEvents: NodeEvents;
  private state: "initial" | "starting" | "running" | "stopped" | "failed" = "initial";
  private engine: Engine | null = null;
  private starting: Promise<void> = Promise.resolve();
  private stopping: Promise<void> | null = null;
  /** Resolves when transport and storage are closed after a fatal error. */
  private failing: Promise<void> = Promise.resolve();

  constructor(
    private readonly options: NodeOptions<C, R, Q, A>,
    private readonly resolved: ResolvedOptions,
    sink: EventSink | undefined,
  ) {
    const { id, clock = defaultClock(), reporter, onUnhandledError = reportUnhandled } = options;
    this.id = id;
    Object.assign(this, { [Symbol.for("rxraft.hasSessions")]: options.stateMachine.notices !== undefined });
    this.clock = clock;
    this.nodeEvents = new NodeEvents({ nodeId: id, runId: resolved.runId, reporter, onUnhandledError }, clock, sink);
    const { events, metrics } = this.nodeEvents;
    this.events = events;
    this.metrics = metrics.metrics;
    this.serverMetrics = metrics.serverMetrics;
    this.dataMetrics = metrics.dataMetrics;
    this.replicationMetrics = metrics.replicationMetrics;
  }

  start(): Promise<void> {
    if (this.stopping !== null && this.state === "initial") return Promise.reject(new StoppedError("stopping"));
    if (this.state !== "initial")
      return Promise.reject(
        new StoppedError(
          this.state,
          `this node is ${this.state}, and a node starts only once; create a new node to start again`,
        ),
      );
    this.state = "starting";
    this.starting = this.begin();
    return this.starting;
  }

  stop(): Promise<void> {
    this.stopping ??= this.finish();
    return this.stopping;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }

  propose(command: C, options: CallOptions = {}): Promise<Applied<R>> {
    try {
      const { commandCodec, stateMachine } = this.options;
      const payload = commandCodec.encode(prepareCommand(stateMachine, command));
      const proposal = new Proposal(payload, this.clock.now(), timeoutOf(options, this.requestTimeoutMs));
      proposal.traceparent = options.traceparent ?? null;
      this.submit(proposal, options.signal);
      return proposal.promise as Promise<Applied<R>>; // the state machine returns results of type `R`
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  submit(proposal: Proposal, signal?: CallOptions["signal"]): void {
    try {
      const { calls } = this.runningEngine();
      signal?.throwIfAborted();
      if (signal !== undefined) calls.abortOn(signal, proposal);
      calls.propose(proposal);
    } catch (error) {
      proposal.reject(error);
    }
  }

  proposeBatch(commands: readonly C[], options: CallOptions = {}): Promise<Applied<R>[]> {
    return Promise.all(commands.map((command) => this.propose(command, options)));
  }

  read(query: Q, options: ReadOptions = {}): Promise<A> {
    try {
      const timeoutMs = readTimeoutOf(options, this.requestTimeoutMs);
      const { signal, consistency = "linearizable", maxStalenessMs } = options;
      const { calls } = this.runningEngine();
      signal?.throwIfAborted();
      const read = new PendingRead(query, consistency, this.clock.now(), timeoutMs);
      if (signal !== undefined) calls.abortOn(signal, read);
      calls.read(read, maxStalenessMs);
      return read.promise as Promise<A>; // the state machine returns answers of type `A`
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  get stalenessMs(): number {
    return this.engine?.calls.stalenessMs ?? Infinity;
  }

  async changeMembership(change: MembershipChange, options: MembershipOptions = {}): Promise<CommittedMembership> {
    const { admin } = this.runningEngine();
    const timeoutMs = timeoutOf(options, this.requestTimeoutMs, MEMBERSHIP_OPTIONS);
    options.signal?.throwIfAborted();
    return admin.changeMembership(change, options, timeoutMs);
  }

  async transferLeadership(to: NodeId | null = null, options: CallOptions = {}): Promise<NodeId> {
    const timeoutMs = timeoutOf(options, this.resolved.core.electionTimeoutMaxMs);
    const { signal } = options;
    const { admin } = this.runningEngine();
    signal?.throwIfAborted();
    return admin.transferLeadership(to, timeoutMs, signal);
  }

  stepDown(): void {
    this.runningEngine().enqueue({ type: "stepDown" });
  }

  campaign(): void {
    this.runningEngine().enqueue({ type: "campaign" });
  }

  pauseElections(): void {
    this.runningEngine().enqueue({ type: "pauseElections", paused: true });
  }

  resumeElections(): void {
    this.runningEngine().enqueue({ type: "pauseElections", paused: false });
  }

  async takeSnapshot(): Promise<SnapshotMeta> {
    return this.runningEngine().snapshots.take("manual");
  }

  async exportSnapshot(options: ReadOptions = {}): Promise<ExportedSnapshot> {
    await takeFreshSnapshot(this, options);
    const snapshot = await this.options.storage.readSnapshot();
    if (snapshot === null) throw new StorageError("exportSnapshot", "storage saved a snapshot and now has none");
    return snapshot;
  }

  compactLog(through: LogIndex): void {
    if (!Number.isInteger(through))
      throw new ConfigError([{ option: "through", value: through, allowed: "the index of an entry" }]);
    this.runningEngine().enqueue({ type: "compact", through });
  }

  committed(options: CommittedOptions = {}): Observable<Committed<C>> {
    return defer(() => committedEntries(this.runningEngine(), this.options.commandCodec, options));
  }

  async readApplied(from: LogIndex, maxBytes: number): Promise<readonly Entry[]> {
    return (this.engine ?? this.runningEngine()).readApplied(from, maxBytes);
  }

  private async begin(): Promise<void> {
    const { options, resolved, clock } = this;
    try {
      const identity = { clusterId: resolved.clusterId, nodeId: options.id };
      const { state, outdated } = await recover(options.storage, options.stateMachine, identity, clock);
      await options.transport.start({ ...identity, history: () => this.engine?.requiredHistory ?? 0 });
      this.engine = new Engine({
        ...options,
        founders: options.peers === undefined ? null : configurationOfPeers(options.peers),
        core: new RaftCore(resolved.core, state, clock.now()),
        clock,
        events: this.nodeEvents,
        resolved,
        onFault: (operation, error) => this.fail(operation, error),
      });
      this.state = "running";
      this.engine.begin(outdated);
    } catch (error) {
      this.fail("start", error);
      await this.failing;
      throw error;
    }
  }

  /**
   * Waits for pending proposals, then transfers leadership. Both together take at most `drainTimeoutMs`. Then closes
   * transport and storage.
   */
  private async finish(): Promise<void> {
    await this.starting.catch(() => undefined); // the promise of `start()` reports this error
    const { state, engine } = this;
    if (state === "failed") return this.failing;
    if (engine !== null) await leave(engine, this.clock, this.resolved.limits.drainTimeoutMs);
    // A failed engine calls `fail` in a microtask. Wait for that microtask, so that `hasFailed` sees the failure.
    if (engine?.finishTurns() === false) await Promise.resolve();
    if (this.hasFailed()) return this.failing;
    this.end("stopped", undefined, [{ type: "NodeStopped", term: this.metrics.value.term, reason: "requested" }]);
    this.state = "stopped";
    this.nodeEvents.complete();
    try {
      await this.options.transport.stop();
    } finally {
      if (state !== "initial") await this.options.storage.close();
    }
  }

  /**
   * Ends the node after a fatal error: publishes the last events, rejects all pending calls, errors the streams, and
   * closes transport and storage.
   */
  private fail(operation: string, cause: unknown): void {
    if (this.state === "failed" || this.state === "stopped") return;
    const error = new FatalError(operation, { cause });
    const { term } = this.metrics.value;
    const events: RaftEventBody[] = [];
    if (cause instanceof CorruptLogError) {
      const action = operation === "start" ? "refusedToStart" : "stopped";
      events.push({ type: "CorruptionDetected", term, where: cause.message, action });
    }
    const message = messageOf(cause);
    events.push({ type: "FatalErrorRaised", term, operation, error: message });
    events.push({ type: "NodeStopped", term, reason: "fatalError" });
    this.state = "failed";
    this.end("fatalError", error, events);
    this.nodeEvents.error(error);
    this.failing = this.closeAdapters();
  }

  private async closeAdapters(): Promise<void> {
    const { transport, storage } = this.options;
    for (const close of [() => transport.stop(), () => storage.close()]) {
      try {
        await close();
      } catch {
        continue; // ignored: the error that made the node fail was already published
      }
    }
  }

  private end(reason: "stopped" | "fatalError", cause: unknown, lastEvents: readonly RaftEventBody[]): void {
    if (this.engine !== null) this.engine.end(reason, cause, lastEvents);
    else this.nodeEvents.publish(lastEvents, this.clock.now());
  }

  /**
   * `state` can change during an `await` in `finish`. Reading it through a method stops TypeScript from narrowing its
   * type.
   */
  private hasFailed(): boolean {
    return this.state === "failed";
  }

  private get requestTimeoutMs(): number {
    return this.resolved.limits.requestTimeoutMs;
  }

  /** @throws {StoppedError} if the node is not running. */
  private runningEngine(): Engine {
    const { state, engine, stopping } = this;
    if (state === "running" && stopping === null && engine !== null) return engine;
    throw new StoppedError(state === "running" ? "stopping" : state === "initial" ? "not started" : state);
  }
}

/**
 * Opens the storage, and restores the state machine from the latest snapshot. `outdated` is null unless the snapshot
 * needs a newer version of the state machine.
 */
async function recover<C, R, Q, A>(
  storage: Storage,
  stateMachine: StateMachine<C, R, Q, A>,
  identity: StorageIdentity,
  clock: Clock,
): Promise<{ readonly state: RecoveredState; readonly outdated: OutdatedError | null }> {
  const state = await storage.open(identity);
  await stateMachine.reset();
  const snapshot = state.snapshot === null ? null : await storage.readSnapshot();
  if (snapshot === null) return { state, outdated: null };
  return { state, outdated: await restoreMachine(stateMachine, paced(snapshot.chunks, clock, MACHINE_PACE_BYTES)) };
}

/** Returns the first configuration of a new cluster. */
function configurationOfPeers(peers: Readonly<Record<NodeId, NewNode>>): Configuration {
  const nodes = Object.entries(peers).map(([id, node]) => [id, typeof node === "string" ? { address: node } : node]);
  return {
    voters: Object.keys(peers).sort(),
    votersOutgoing: [],
    learners: [],
    nodes: Object.fromEntries(nodes) as Configuration["nodes"],
  };
}

/**
 * The system clock, but with the global `performance` cached. In Node.js that global is a getter, and calling it for
 * every timestamp took 5 % of the time of an in-memory proposal.
 */
function defaultClock(): Clock {
  const { performance } = globalThis;
  return { ...systemClock, now: () => performance.now() };
}

/** Performs a read with `options`, then takes a snapshot. The snapshot includes every command that the read saw. */
export async function takeFreshSnapshot<C, R, Q, A>(node: RaftNode<C, R, Q, A>, options: ReadOptions): Promise<void> {
  await node.read(NO_QUERY as Q, options);
  // If a snapshot began before the read and is still being taken, the first call returns that old snapshot. The second
  // call always returns a snapshot that is new enough.
  await node.takeSnapshot();
  await node.takeSnapshot();
}
