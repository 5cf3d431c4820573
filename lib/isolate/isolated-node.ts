import { resolve as resolvePath } from "node:path";
import { Worker } from "node:worker_threads";
import { defer, type Observable } from "rxjs";
import {
  type Applied,
  CALL_OPTIONS,
  type CallOptions,
  type MembershipOptions,
  type ReadOptions,
  timeoutOf,
} from "../base/call.js";
import { collectProblems } from "../base/check.js";
import {
  ConfigError,
  type ConfigProblem,
  EncodingError,
  FatalError,
  MembershipChangeError,
  messageOf,
  ProposalIndeterminateError,
  StoppedError,
  StorageError,
  textOf,
  TransferError,
} from "../base/errors.js";
import { type Committed, prepareCommand, type Storage, systemClock, type Transport } from "../base/ports.js";
import type { Configuration } from "../core/configuration.js";
import type { LogIndex, NodeId } from "../core/entry.js";
import type { RaftEvent, RaftEventBody } from "../core/events.js";
import type { MembershipChange } from "../core/membership.js";
import type { SnapshotMeta } from "../core/messages.js";
import { type CommittedMembership, MEMBERSHIP_OPTIONS } from "../engine/calls/admin-calls.js";
import { readTimeoutOf } from "../engine/calls/reads.js";
import { type NodeLimits, type NodeOptions, type ResolvedOptions, resolveOptions } from "../engine/options.js";
import type {
  DataMetrics,
  ObservableValue,
  RaftMetrics,
  ReplicationMetrics,
  ServerMetrics,
} from "../events/metrics.js";
import { reportUnhandled } from "../events/stream.js";
import { committedEntries } from "../node/committed-entries.js";
import { takeFreshSnapshot } from "../node/node.js";
import type { CommittedOptions, ExportedSnapshot, RaftNode } from "../node/raft-node.js";
import { SnapshotReaders } from "../storage/file/snapshots.js";
import { type Pem, TcpTransport, type TlsOptions, type TlsSource } from "../transport/tcp.js";
import { readTls } from "../transport/tcp/tls.js";
import {
  Answers,
  type CallKind,
  EventRelay,
  MachineHost,
  RemoteLog,
  WorkerCall,
  WorkerCalls,
} from "./application-side.js";
import { ByteStreams } from "./byte-streams.js";
import { Channel } from "./channel.js";
import { ErrorCodec } from "./error-codec.js";
import type { AdminMethod, BacklogBounds, CommandMethod, ToApplication, ToWorker, WorkerSetup } from "./messages.js";
import { workerCode } from "./worker-code.js";

type State = "initial" | "starting" | "running" | "stopped" | "failed";

/**
 * A node in a thread of its own. The state machine stays in the application's thread. When that thread is busy, calls,
 * events and the state machine are delayed, but the node still votes and sends heartbeats on time.
 *
 * ```
 * application's thread: IsolatedNode             node's thread: WorkerNode
 *   WorkerCalls         ── propose, read, … ──►    core, storage, transport
 *   Answers             ◄── answers, errors ───
 *   MachineHost         ◄── commands ──────────    MachineProxy
 *   EventRelay          ◄── events ────────────    EventSink
 *   RemoteLog           ◄── entries ───────────
 * ```
 *
 * messages.ts lists the messages. A `Channel` carries them.
 *
 * The node does nothing before `start()`. The constructor throws a `ConfigError` that lists all wrong options.
 */
export class IsolatedNode<C, R, Q = never, A = never> implements RaftNode<C, R, Q, A> {
  readonly id: NodeId;
  readonly events: Observable<RaftEvent>;
  readonly metrics: ObservableValue<RaftMetrics>;
  readonly serverMetrics: Observable<ServerMetrics>;
  readonly dataMetrics: Observable<DataMetrics>;
  readonly replicationMetrics: Observable<ReplicationMetrics>;

  private readonly resolved: ResolvedOptions;
  private readonly setup: WorkerSetup;
  private readonly relay: EventRelay;
  private readonly calls: WorkerCalls;
  private readonly errors = new ErrorCodec(true);
  private readonly post = (message: ToWorker): void => this.thread?.post(message);
  private readonly streams = new ByteStreams(this.errors, this.post);
  private readonly host: MachineHost<C, R, Q, A>;
  private readonly answers: Answers<C, R, Q, A>;
  private readonly log: RemoteLog;
  private readonly snapshotReaders = new SnapshotReaders();
  private state: State = "initial";
  private thread: NodeThread | null = null;
  private starting: Promise<void> = Promise.resolve();
  private settleStart: { readonly resolve: () => void; readonly reject: (error: unknown) => void } | null = null;
  private stopping: Promise<void> | null = null;
  /** The fatal error; null unless the node failed. */
  private fault: unknown = null;

  constructor(private readonly options: IsolatedNodeOptions<C, R, Q, A>) {
    const { resolved, setup } = checkOptions(options);
    const { commandCodec, stateMachine: machine, reporter, onUnhandledError = reportUnhandled } = options;
    const { post, errors, streams } = this;
    this.id = options.id;
    Object.assign(this, { [Symbol.for("rxraft.hasSessions")]: machine.notices !== undefined });
    this.resolved = resolved;
    this.setup = setup;
    this.relay = new EventRelay({
      nodeId: options.id,
      runId: resolved.runId,
      ...(reporter === undefined ? {} : { reporter }),
      onUnhandledError,
    });
    this.calls = new WorkerCalls(resolved.limits);
    this.host = new MachineHost({ machine, commandCodec, calls: this.calls, post, errors, streams });
    this.answers = new Answers(this.calls, this.host, errors);
    this.log = new RemoteLog(this.relay.metrics.metrics, errors, post);
    this.events = this.relay.events;
    ({
      metrics: this.metrics,
      serverMetrics: this.serverMetrics,
      dataMetrics: this.dataMetrics,
      replicationMetrics: this.replicationMetrics,
    } = this.relay.metrics);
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
    this.starting = new Promise((resolve, reject) => (this.settleStart = { resolve, reject }));
    try {
      this.thread = new NodeThread(this.setup, (message) => this.handle(message));
    } catch (cause) {
      this.threadEnded(new Error(`the node's thread can't start (${textOf(cause)}); allow worker threads`, { cause }));
      return this.starting;
    }
    void this.thread.ended.then((error) => this.threadEnded(error));
    if (typeof this.options.tls === "function") followTls(this.options.tls, this.thread);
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
      const timeoutMs = timeoutOf(options, this.resolved.limits.requestTimeoutMs);
      const { signal, traceparent } = options;
      this.assertRunning();
      signal?.throwIfAborted();
      const { commandCodec, stateMachine } = this.options;
      const payload = commandCodec.encode(prepareCommand(stateMachine, command));
      // Decode the payload now, so that an undecodable command fails here and never enters the log. The state machine
      // later applies this decoded copy.
      const copy = commandCodec.decode(payload);
      const call = this.calls.add(new WorkerCall("propose", signal, copy, timeoutMs, payload.length));
      // An abort does not reject the call in this thread. Instead, the node is asked to reject the call, because only
      // the node knows whether the command may still take effect.
      if (signal !== undefined) call.watch(signal, () => this.post({ type: "abort", id: call.id }));
      this.post({ type: "propose", id: call.id, timeoutMs, isAbortable: signal !== undefined, payload, traceparent });
      return call.promise as Promise<Applied<R>>; // the value is a result of the application's state machine
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  read(query: Q, options: ReadOptions = {}): Promise<A> {
    const send = (id: number, timeoutMs: number): void => {
      const { signal, consistency = "linearizable", maxStalenessMs = Infinity } = options;
      this.post({ type: "read", id, timeoutMs, isAbortable: signal !== undefined, consistency, maxStalenessMs });
    };
    return this.call("read", options, query, send) as Promise<A>;
  }

  proposeBatch(commands: readonly C[], options: CallOptions = {}): Promise<Applied<R>[]> {
    return Promise.all(commands.map((command) => this.propose(command, options)));
  }

  get stalenessMs(): number {
    return this.answers.stalenessMs;
  }

  changeMembership(change: MembershipChange, options: MembershipOptions = {}): Promise<CommittedMembership> {
    return this.admin("changeMembership", change, options) as Promise<CommittedMembership>;
  }

  transferLeadership(to: NodeId | null = null, options: CallOptions = {}): Promise<NodeId> {
    return this.admin("transferLeadership", to, options) as Promise<NodeId>;
  }

  takeSnapshot(): Promise<SnapshotMeta> {
    return this.admin("takeSnapshot", null, {}) as Promise<SnapshotMeta>;
  }

  /**
   * The application's thread reads the snapshot file itself. This is safe, because the node replaces snapshot
   * files and never modifies them in place.
   */
  async exportSnapshot(options: ReadOptions = {}): Promise<ExportedSnapshot> {
    await takeFreshSnapshot(this, options);
    const snapshot = await this.snapshotReaders.open(this.setup.dataDir);
    if (snapshot === null) throw new StorageError("exportSnapshot", "storage saved a snapshot and now has none");
    return snapshot;
  }

  stepDown(): void {
    this.command("stepDown");
  }

  campaign(): void {
    this.command("campaign");
  }

  pauseElections(): void {
    this.command("pauseElections");
  }

  resumeElections(): void {
    this.command("resumeElections");
  }

  compactLog(through: LogIndex): void {
    if (!Number.isInteger(through))
      throw new ConfigError([{ option: "through", value: through, allowed: "the index of an entry" }]);
    this.command("compactLog", through);
  }

  committed(options: CommittedOptions = {}): Observable<Committed<C>> {
    return defer(() => {
      this.assertRunning();
      return committedEntries(this.log, this.options.commandCodec, options);
    });
  }

  /** Sends a call to the node. If the signal aborts the call, the call rejects at once. */
  private call(
    kind: WorkerCall["kind"],
    options: CallOptions,
    content: unknown,
    send: (id: number, timeoutMs: number) => void,
  ): Promise<unknown> {
    try {
      const { requestTimeoutMs } = this.resolved.limits;
      const timeoutMs =
        kind === "read"
          ? readTimeoutOf(options, requestTimeoutMs)
          : timeoutOf(options, requestTimeoutMs, kind === "changeMembership" ? MEMBERSHIP_OPTIONS : CALL_OPTIONS);
      const { signal } = options;
      this.assertRunning();
      signal?.throwIfAborted();
      const call = this.calls.add(new WorkerCall(kind, signal, content, timeoutMs));
      if (signal !== undefined) {
        call.watch(signal, () => {
          this.post({ type: "abort", id: call.id });
          call.reject(signal.reason);
        });
      }
      try {
        send(call.id, timeoutMs);
      } catch (cause) {
        call.reject(
          new EncodingError(
            `the arguments of ${kind} can't be sent to the node's thread (${textOf(cause)}); pass plain data`,
            { cause },
          ),
        );
      }
      return call.promise;
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  private admin(method: AdminMethod, argument: unknown, options: CallOptions): Promise<unknown> {
    return this.call(method, options, undefined, (id) => {
      const { signal, ...plain } = options;
      this.post({ type: "call", id, method, args: [argument, plain], isAbortable: signal !== undefined });
    });
  }

  private command(method: CommandMethod, ...args: readonly unknown[]): void {
    this.assertRunning();
    this.post({ type: "command", method, args });
  }

  private handle(message: ToApplication): void {
    switch (message.type) {
      case "events":
        return this.relayTurn(message.events, message.at, message.wallTime);
      case "readable":
      case "answered":
      case "refused":
        return this.answers.handle(message);
      case "apply":
      case "machine":
        return this.host.handle(message);
      case "entries":
      case "readFailed":
        return this.log.handle(message);
      case "dropped":
        return this.relay.publishOwn([
          { type: "MessagesDropped", term: this.metrics.value.term, count: message.count, queue: "inbound" },
        ]);
      case "ping":
        return this.post({ type: "pong" });
      case "started":
        return this.settleStart?.resolve();
      case "startFailed":
        return this.settleStart?.reject(this.errors.decode(message.error));
      case "failed":
        return this.fail(this.errors.decode(message.error));
      case "closed":
        if (message.error !== null) return this.thread?.end(this.errors.decode(message.error) as Error);
        return void this.log.whenIdle().then(() => this.thread?.end(null));
      default:
        return this.streams.handle(message);
    }
  }

  /**
   * Publishes the events of one turn. If they show that the node has started, or has stopped because of `stop()`, also
   * updates `state`.
   */
  private relayTurn(events: readonly RaftEventBody[], at: number, wallTime: number): void {
    if (this.state === "starting" && events.some(({ type }) => type === "NodeStarted")) this.state = "running";
    this.relay.publish(events, at, wallTime);
    if (!events.some((event) => event.type === "NodeStopped" && event.reason === "requested")) return;
    this.state = "stopped";
    this.relay.complete();
  }

  private fail(fault: unknown): void {
    if (this.state === "failed" || this.state === "stopped") return;
    this.state = "failed";
    this.fault = fault;
    this.relay.error(fault);
  }

  private async finish(): Promise<void> {
    await this.starting.catch(() => undefined); // the caller of `start` gets this error
    if (this.thread === null) {
      if (this.state === "failed") return;
      this.relayTurn(
        [{ type: "NodeStopped", term: this.metrics.value.term, reason: "requested" }],
        systemClock.now(),
        systemClock.wallTime(),
      );
      this.host.close();
      return;
    }
    this.post({ type: "stop" });
    const error = await this.thread.ended;
    await this.snapshotReaders.close();
    if (error !== null && this.state === "stopped") throw error;
  }

  /**
   * Settles all calls and streams that still wait for the thread. `error` is null if the node has closed its storage
   * and transport without an error.
   */
  private threadEnded(error: Error | null): void {
    if (this.state !== "failed" && this.state !== "stopped") {
      const cause = error ?? new Error("the node's thread ended unexpectedly");
      this.relay.publishOwn(finalEvents(this.metrics.value, "isolate", cause.message));
      this.fail(new FatalError("isolate", { cause }));
      this.settleStart?.reject(this.fault);
    }
    this.host.close();
    const { fault } = this;
    this.streams.abandon(fault ?? new StoppedError("stopped"));
    this.log.end(fault ?? new StoppedError("stopped"));
    this.calls.end((kind) => unansweredError(kind, fault, this.metrics.value.membership.effective));
  }

  private assertRunning(): void {
    const { state, stopping } = this;
    if (state === "running" && stopping === null) return;
    throw new StoppedError(state === "running" ? "stopping" : state === "initial" ? "not started" : state);
  }
}

/** The options of an isolated node. `dataDir` and `listen` replace `storage` and `transport`. */
export interface IsolatedNodeOptions<C, R, Q, A> extends Omit<NodeOptions<C, R, Q, A>, "storage" | "transport"> {
  readonly dataDir: string;
  readonly listen: string;
  readonly tls?: TlsSource;
  /** Limits for the messages that the application's thread has not handled yet. Default: see `backlogBounds`. */
  readonly bounds?: BacklogBounds;
}

/**
 * Stands in for the storage while the options are checked. Also stands in for the transport if the transport's options
 * are wrong. The node's thread creates the real storage and transport.
 */
const PLACEHOLDER = {} as Storage & Transport;

/**
 * Checks the options before the thread is created.
 * @throws {ConfigError} that lists all options that are wrong or can't be sent to another thread
 */
export function checkOptions<C, R, Q, A>(
  options: IsolatedNodeOptions<C, R, Q, A>,
): { readonly resolved: ResolvedOptions; readonly setup: WorkerSetup } {
  const { dataDir, listen, tls, bounds, ...rest } = options;
  const problems: ConfigProblem[] = [];
  for (const option of ["clock", "turnObserver"] as const) {
    if (options[option] !== undefined)
      problems.push({
        option,
        value: options[option],
        allowed:
          "undefined, because functions can't be sent to the node's thread; to use this option, set `isolate` to false",
      });
  }
  if (typeof (dataDir as unknown) !== "string") problems.push({ option: "dataDir", value: dataDir, allowed: "a path" });
  const transport = collectProblems(
    problems,
    () => new TcpTransport({ listen, ...(tls === undefined ? {} : { tls }) }),
  );
  const resolved = collectProblems(problems, () =>
    resolveOptions({ ...rest, storage: PLACEHOLDER, transport: transport ?? PLACEHOLDER }),
  );
  if (problems.length > 0 || resolved === null) throw new ConfigError(problems);
  return {
    resolved,
    setup: {
      options: plainOptions(options, resolved),
      dataDir: resolvePath(dataDir),
      listen,
      tls: tls === undefined ? null : plainTls(readTls(tls)),
      bounds: bounds ?? backlogBounds(resolved.limits),
      timeOrigin: performance.timeOrigin,
    },
  };
}

/** Returns the options for the node's thread, with the defaults filled in. */
function plainOptions<C, R, Q, A>(
  { peers }: IsolatedNodeOptions<C, R, Q, A>,
  { core, limits, snapshotPolicy, clusterId, runId }: ResolvedOptions,
): WorkerSetup["options"] {
  return { ...limits, ...core, snapshotPolicy, clusterId, runId, ...(peers === undefined ? {} : { peers }) };
}

/** Derives the default backlog limits. `failBytes` is large enough for several maximum-size commands in transit. */
function backlogBounds({ maxMemoryBytes, maxCommandBytes }: NodeLimits): BacklogBounds {
  return {
    holdBytes: maxMemoryBytes / 4,
    failBytes: Math.max(maxMemoryBytes, 8 * maxCommandBytes, 64 << 20),
    hungMs: 30_000,
  };
}

const TLS_INTERVAL_MS = 1_000;

/**
 * Polls `source` and sends changed certificates to the node's thread, until that thread ends. The node's thread can't
 * call `source` itself, because functions can't be sent between threads.
 */
function followTls(source: () => TlsOptions, thread: NodeThread): void {
  let sent: TlsOptions | null = null;
  const timer = setInterval(() => {
    try {
      const tls = source();
      if (tls !== sent) thread.post({ type: "tls", tls: plainTls(tls) });
      sent = tls;
    } catch (error) {
      sent = null;
      thread.post({ type: "tls", tls: messageOf(error) });
    }
  }, TLS_INTERVAL_MS);
  void thread.ended.then(() => clearInterval(timer));
}

/** Converts each `Buffer` to text, because a `Buffer` arrives in another thread as a `Uint8Array`. */
function plainTls({ ca, cert, key, passphrase }: TlsOptions): TlsOptions {
  const text = (pem: Pem): string => pem.toString();
  return {
    ca: typeof ca === "string" || Buffer.isBuffer(ca) ? text(ca) : ca.map(text),
    cert: text(cert),
    key: text(key),
    ...(passphrase === undefined ? {} : { passphrase }),
  };
}

/** The thread of a node, and the channel to this thread. */
export class NodeThread {
  /** Resolves with null after a clean shutdown, or with an error if the thread crashed or closing failed. */
  readonly ended: Promise<Error | null>;
  private readonly worker: Worker;
  private readonly channel: Channel<ToApplication, ToWorker>;
  private settle: (error: Error | null) => void = () => undefined;
  private isClosed = false;
  private crash: Error | null = null;

  constructor(setup: WorkerSetup, onMessage: (message: ToApplication) => void) {
    this.worker = new Worker(workerCode, {
      eval: true,
      workerData: setup,
      // Under load, this saves about 30 MiB compared with the default, at the same speed.
      resourceLimits: { maxYoungGenerationSizeMb: 12 },
      name: `rxraft ${setup.options.id}`,
      // Keep the thread from loading the application's `--require` and `--import` modules, which may have side effects
      // such as opening a port.
      execArgv: [],
      env: { ...process.env, NODE_OPTIONS: "" },
    });
    this.channel = new Channel(this.worker, onMessage);
    this.ended = new Promise((resolve) => {
      this.settle = resolve;
      this.worker.on("error", (error) => (this.crash = error));
      this.worker.on("exit", (code) => {
        this.channel.close();
        resolve(
          this.isClosed
            ? null
            : (this.crash ?? new Error(`the node's thread ended unexpectedly, with exit code ${code}`)),
        );
      });
    });
  }

  post(message: ToWorker): void {
    this.channel.post(message);
  }

  /** Ends the thread after the node has closed its storage and transport. `error` is null unless closing failed. */
  end(error: Error | null): void {
    this.isClosed = true;
    void this.worker.terminate();
    // Report a failure without waiting for the thread to exit. If the disk hangs, the thread can't exit until the disk
    // responds, and the data directory stays locked for that long.
    if (error !== null) this.settle(error);
  }
}

/**
 * Returns the error for a call that the node's thread did not answer. `fault` is the node's fatal error, or null after
 * a normal stop.
 */
export function unansweredError(kind: CallKind, fault: unknown, current: Configuration): Error {
  const state = fault === null ? "stopped" : "failed";
  switch (kind) {
    case "propose":
      return fault === null
        ? new ProposalIndeterminateError("stopped")
        : new ProposalIndeterminateError("fatalError", { cause: fault });
    case "read":
    case "takeSnapshot":
      return new StoppedError(state);
    case "changeMembership":
      return new MembershipChangeError(`the node ${state}`, current, "indeterminate");
    case "transferLeadership":
      return new TransferError("aborted", `the node ${state}`);
    default:
      return kind satisfies never;
  }
}

/** Returns the last events of a node whose thread has died. The node could not report these events itself. */
export function finalEvents(metrics: RaftMetrics, operation: string, error: string): RaftEventBody[] {
  const { term, role, leadership, leaderId, replication, runningState, pendingProposals } = metrics;
  const words: RaftEventBody[] = [];
  if (runningState === "running") {
    if (role === "candidate") words.push({ type: "ElectionLost", term, reason: "stopped" });
    if (role === "preCandidate") words.push({ type: "PreVoteConcluded", term, granted: false, by: [], against: [] });
    if (leadership?.leaseValid === true) words.push({ type: "LeaseChanged", term, valid: false });
    if (leadership !== null) {
      for (const peer of Object.keys(replication))
        words.push({ type: "ReplicationStopped", term, peer, reason: "leadershipLost" });
      words.push({ type: "LeadershipLost", term, reason: "fatalError" });
    }
    if (leaderId !== null) words.push({ type: "LeaderLost", term, previousLeaderId: leaderId });
    if (role !== "follower" && role !== "learner")
      words.push({ type: "RoleChanged", term, from: role, to: "follower", reason: "fatalError" });
    if (pendingProposals > 0)
      words.push({ type: "ProposalsDropped", term, count: pendingProposals, reason: "indeterminate" });
  }
  words.push({ type: "FatalErrorRaised", term, operation, error });
  words.push({ type: "NodeStopped", term, reason: "fatalError" });
  return words;
}
