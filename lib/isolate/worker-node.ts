import { type CallOptions, Interruption } from "../base/call.js";
import { OverloadedError, ProposalIndeterminateError, RaftError } from "../base/errors.js";
import { bytesCodec, type Clock, type Committed, systemClock } from "../base/ports.js";
import type { LogIndex, NodeId, Term } from "../core/entry.js";
import type { MembershipChange } from "../core/membership.js";
import { DEFAULT_CORE_OPTIONS } from "../core/options.js";
import { Queue } from "../core/queue.js";
import { BLOCKED_MS } from "../engine/applier.js";
import { Proposal } from "../engine/calls/proposals.js";
import { RANGES } from "../engine/options.js";
import type { EventSink } from "../events/stream.js";
import { createNode } from "../node/node.js";
import type { LocalNode } from "../node/raft-node.js";
import { FileStorage } from "../storage/file.js";
import { TcpTransport, type TlsOptions } from "../transport/tcp.js";
import { ByteStreams } from "./byte-streams.js";
import { Channel, type FramePort, pacedPort } from "./channel.js";
import { ABORTED, ErrorCodec } from "./error-codec.js";
import type { ApplyRun, ToApplication, ToWorker, WorkerSetup } from "./messages.js";
import { BackpressureTransport, MachineProxy } from "./worker-adapters.js";

type Node = LocalNode<Uint8Array, unknown, number, void>;
type Limited = Pick<CallOptions, "signal">;

/**
 * The application counts as hung if it leaves a ping unanswered for `BacklogBounds.hungMs`. `#watchApplication` checks
 * for the answer this many times during that period.
 */
const HUNG_CHECKS = 15;
/**
 * A state machine counts as fast if it applied its last batch in less than this time. To save CPU time, `#postBatch`
 * may briefly hold back the next batch of a fast state machine. A slow state machine gets its batch at once, because it
 * may already be falling behind.
 */
const FAST_BATCH_MS = 1;

/**
 * Runs in the node's thread. Creates the node with its storage and transport, and handles the application's messages.
 */
export class WorkerNode {
  readonly #channel: Channel<ToWorker, ToApplication>;
  readonly #errors = new ErrorCodec(false);
  readonly #streams = new ByteStreams(this.#errors, (message) => this.#post(message));
  readonly #clock: Clock;
  readonly #machine: MachineProxy;
  readonly #node: Node;
  readonly #own = new OwnProposals((id, error) => {
    this.#callers -= 1;
    if (error === null) this.#aborters.delete(id);
    else this.#refuse(id, error);
  });
  /** The callbacks of the unanswered pings, oldest first. Each `pong` calls the oldest. */
  readonly #pings = new Queue<() => void>();
  /** How many of the application's proposals and reads are unanswered. */
  #callers = 0;
  #isBatchLazy = false;
  /** The current certificates, or an error message if the application could not provide them. */
  #tls: TlsOptions | string;
  /** The signals that abort the application's unanswered calls, by call id. */
  readonly #aborters = new Map<number, Interruption>();
  /** The refusals that are not posted yet, oldest first. */
  #refusals: { readonly ids: number[]; readonly error: unknown }[] = [];

  constructor(port: FramePort, { options, dataDir, listen, tls, bounds, timeOrigin }: WorkerSetup) {
    const post = (message: ToApplication): void => this.#post(message);
    this.#clock = clockSince(timeOrigin);
    this.#channel = new Channel(pacedPort(port), (message) => this.#handle(message));
    this.#tls = tls ?? "TLS is off";
    this.#machine = new MachineProxy({
      post,
      errors: this.#errors,
      streams: this.#streams,
      postBatch: (batch) => this.#postBatch(batch),
    });
    const isBehind = (): boolean => this.#channel.backlogBytes >= bounds.holdBytes;
    const transport = new BackpressureTransport({
      inner: new TcpTransport({ listen, ...(tls === null ? {} : { tls: () => this.#currentTls() }) }),
      post,
      isBehind,
      whenInformed: () => this.#whenInformed(options.electionTimeoutMinMs ?? DEFAULT_CORE_OPTIONS.electionTimeoutMinMs),
    });
    const sink: EventSink = {
      publish: (events, at) => this.#channel.postLazily({ type: "events", at, wallTime: Date.now(), events }),
      error: (fault) => this.#end(fault),
    };
    this.#node = createNode<Uint8Array, unknown, number, void>(
      {
        ...options,
        // Set these two limits to their maximum, because the application's thread enforces them. This thread still
        // counts a proposal as pending for a moment after its caller has the result. With the same limits, it could
        // therefore refuse a proposal that the application's thread has rightly accepted.
        maxPendingProposals: RANGES.maxPendingProposals[1],
        maxPendingBytes: RANGES.maxPendingBytes[1],
        clock: this.#clock,
        storage: new FileStorage({ path: dataDir }),
        transport,
        stateMachine: this.#machine,
        commandCodec: bytesCodec,
        turnObserver: () => {
          if (this.#channel.backlogBytes >= bounds.failBytes)
            throw new OverloadedError("bytes of messages that wait for the application", bounds.failBytes);
        },
      },
      sink,
    );
    this.#watchApplication(bounds.hungMs, isBehind);
  }

  start(): void {
    this.#node.start().then(
      () => this.#post({ type: "started" }),
      (error: unknown) => this.#post({ type: "startFailed", error: this.#errors.encode(error) }),
    );
  }

  #post(message: ToApplication): void {
    this.#channel.post(message);
  }

  /**
   * Sends committed commands to the application. The message may be delayed by up to 2 ms if the state machine is fast
   * and this node has no pending proposals or reads. A follower then wakes the application's thread once for several
   * writes. With a single client, this saves a tenth of the cluster's CPU time.
   */
  #postBatch(batch: readonly Committed<Uint8Array>[]): void {
    const message: ToApplication = { type: "apply", runs: this.#own.runsOf(batch) };
    this.#isBatchLazy = this.#callers === 0 && this.#machine[BLOCKED_MS] < FAST_BATCH_MS;
    if (this.#isBatchLazy) this.#channel.postLazily(message);
    else this.#post(message);
  }

  #addCaller(): void {
    this.#callers += 1;
    if (this.#isBatchLazy) this.#channel.hurry();
    this.#isBatchLazy = false;
  }

  /** Calls `onAnswer` once the application has handled all messages that were posted so far. */
  #ping(onAnswer: () => void): void {
    this.#pings.push(onAnswer);
    this.#post({ type: "ping" });
  }

  #whenInformed(timeoutMs: number): Promise<void> {
    return new Promise((resolve) => {
      queueMicrotask(() => this.#ping(resolve)); // let the current turn post its events first
      this.#clock.schedule(timeoutMs, resolve);
    });
  }

  /**
   * Transfers leadership if the application hangs, or is so far behind that this node refuses commands. Without the
   * transfer, this thread would keep sending heartbeats, and the cluster would be stuck with a leader that can't run
   * jobs or accept writes.
   */
  #watchApplication(hungMs: number, isBehind: () => boolean): void {
    let silentChecks = 0;
    setInterval(() => {
      if (silentChecks === 0) this.#ping(() => (silentChecks = 0));
      const isHung = silentChecks >= HUNG_CHECKS || (silentChecks > 0 && isBehind());
      silentChecks += 1;
      // If the transfer fails, the next check tries again.
      if (isHung && this.#node.metrics.value.role === "leader") this.#node.transferLeadership().catch(() => undefined);
    }, hungMs / HUNG_CHECKS).unref();
  }

  #currentTls(): TlsOptions {
    if (typeof this.#tls === "string") throw new Error(this.#tls);
    return this.#tls;
  }

  #handle(message: ToWorker): void {
    switch (message.type) {
      case "propose":
        return this.#propose(message);
      case "read": {
        const { id, consistency, timeoutMs, maxStalenessMs } = message;
        return this.#read(
          id,
          this.#node.read(id, { consistency, timeoutMs, maxStalenessMs, ...this.#signalOf(message) }),
        );
      }
      case "call":
        return this.#call(message);
      case "command":
        return this.#command(message);
      case "abort":
        return this.#aborters.get(message.id)?.abort(ABORTED);
      case "applied":
      case "machineDone":
      case "notice":
        return this.#machine.handle(message);
      case "tls":
        this.#tls = message.tls;
        return;
      case "readLog":
        return void this.#node.readApplied(message.from, message.maxBytes).then(
          (entries) => this.#post({ type: "entries", entries }),
          (error: unknown) => this.#post({ type: "readFailed", error: this.#errors.encode(error) }),
        );
      case "pong":
        return this.#pings.shift()?.();
      case "stop":
        return this.#stop();
      default:
        return this.#streams.handle(message);
    }
  }

  /**
   * Submits a proposal without copying its payload.
   *
   * The payload is a view of a frame (a batch of messages from the `Channel`), so it keeps the whole frame in memory.
   * This wastes little: a frame mostly holds other payloads, which are freed at about the same time. Copying the
   * payload would take longer than the rest of this method.
   */
  #propose(message: Extract<ToWorker, { type: "propose" }>): void {
    const { id, payload, timeoutMs } = message;
    const proposal = new OwnProposal(id, payload, this.#clock.now(), timeoutMs, this.#own);
    proposal.traceparent = message.traceparent ?? null;
    this.#addCaller();
    this.#node.submit(proposal, this.#signalOf(message).signal);
  }

  #read(id: number, allowed: Promise<void>): void {
    this.#addCaller();
    allowed.then(
      () => {
        this.#callers -= 1;
        this.#aborters.delete(id);
        this.#post({ type: "readable", id, freshAt: this.#clock.now() - this.#node.stalenessMs });
      },
      (error: unknown) => {
        this.#callers -= 1;
        this.#refuse(id, error);
      },
    );
  }

  #call(message: Extract<ToWorker, { type: "call" }>): void {
    const { id } = message;
    this.#callNode(message).then(
      (value) => {
        this.#aborters.delete(id);
        this.#post({ type: "answered", id, value });
      },
      (error: unknown) => this.#refuse(id, error),
    );
  }

  #callNode(message: Extract<ToWorker, { type: "call" }>): Promise<unknown> {
    const [first, limits] = message.args;
    const options = { ...(limits as object | undefined), ...this.#signalOf(message) };
    switch (message.method) {
      case "changeMembership":
        return this.#node.changeMembership(first as MembershipChange, options);
      case "transferLeadership":
        return this.#node.transferLeadership(first as NodeId | null, options);
      case "takeSnapshot":
        return this.#node.takeSnapshot();
      default:
        return message.method satisfies never;
    }
  }

  /**
   * Calls a node method that returns nothing, such as `stepDown`. Does nothing if the node is no longer running: the
   * application may have sent the message before it learned that the node stopped.
   */
  #command({ method, args }: Extract<ToWorker, { type: "command" }>): void {
    if (this.#node.metrics.value.runningState !== "running") return;
    this.#node[method](args[0] as LogIndex);
  }

  /**
   * Tells the application's thread to reject a call. The message is posted in a microtask, so that it follows the
   * events of the current turn. Consecutive refusals with equal errors share one message. With a message for each call,
   * 100,000 timeouts would block this thread for 4 s.
   */
  #refuse(id: number, error: unknown): void {
    this.#aborters.delete(id);
    const last = this.#refusals.at(-1);
    if (last === undefined) queueMicrotask(() => this.#postRefusals());
    if (last !== undefined && areEqualErrors(last.error, error)) last.ids.push(id);
    else this.#refusals.push({ ids: [id], error });
  }

  #postRefusals(): void {
    for (const { ids, error } of this.#refusals)
      this.#post({ type: "refused", ids, error: this.#errors.encode(error) });
    this.#refusals = [];
  }

  #signalOf({ id, isAbortable }: { readonly id: number; readonly isAbortable: boolean }): Limited {
    if (!isAbortable) return {};
    const aborter = new Interruption();
    this.#aborters.set(id, aborter);
    return { signal: aborter };
  }

  #stop(): void {
    this.#node.stop().then(
      () => this.#post({ type: "closed", error: null }),
      (error: unknown) => this.#post({ type: "closed", error: this.#errors.encode(error) }),
    );
  }

  /** Reports the fatal error and closes the node's storage and transport. */
  #end(fault: unknown): void {
    this.#post({ type: "failed", error: this.#errors.encode(fault) });
    this.#stop();
  }
}

/** True if a caller could tell the two errors apart only by their stack traces. */
function areEqualErrors(one: unknown, other: unknown): boolean {
  if (one === other) return true;
  if (!(one instanceof RaftError && other instanceof RaftError)) return false;
  if (one.message !== other.message || one.cause !== other.cause) return false;
  return (Object.keys(one) as (keyof RaftError)[]).every((field) => one[field] === other[field]);
}

/** Returns a clock whose `now` agrees with `performance.now` in the application's thread. */
function clockSince(timeOrigin: number): Clock {
  const offset = performance.timeOrigin - timeOrigin;
  return { ...systemClock, now: () => performance.now() + offset };
}

/** Consecutive commands that the application has proposed. `count` grows while `runsOf` reads the batch. */
interface OwnRun {
  readonly index: number;
  readonly term: number;
  readonly id: number;
  count: number;
}

/**
 * Finds the application's own proposals among the committed commands. For these proposals, the `apply` message carries
 * the call ids instead of the commands. The application's thread can then resolve the calls as soon as it has applied
 * the commands, without waiting for another message from this thread.
 */
export class OwnProposals {
  /** The pending proposals whose places in the log are known, by term and then by index. */
  readonly #byTerm = new Map<Term, Map<LogIndex, OwnProposal>>();

  /** @param onEnded called once for each proposal. `error` is null if the proposal has succeeded. */
  constructor(private readonly onEnded: (id: number, error: unknown) => void) {}

  add(proposal: OwnProposal): void {
    const { index, term } = proposal;
    const byIndex = this.#byTerm.get(term);
    if (byIndex === undefined) this.#byTerm.set(term, new Map([[index, proposal]]));
    else byIndex.set(index, proposal);
  }

  end({ id, index, term }: OwnProposal, error: unknown): void {
    const byIndex = this.#byTerm.get(term);
    byIndex?.delete(index);
    if (byIndex?.size === 0) this.#byTerm.delete(term);
    this.onEnded(id, error);
  }

  runsOf(batch: readonly Committed<Uint8Array>[]): ApplyRun[] {
    const runs: ApplyRun[] = [];
    let last: OwnRun | null = null;
    for (const committed of batch) {
      const id = this.#find(committed);
      const { index, term } = committed;
      if (id === null) {
        runs.push(committed);
        last = null;
      } else if (
        last !== null &&
        id === last.id + last.count &&
        index === last.index + last.count &&
        term === last.term
      ) {
        last.count += 1;
      } else {
        last = { index, term, id, count: 1 };
        runs.push(last);
      }
    }
    return runs;
  }

  #find({ index, term }: Committed<Uint8Array>): number | null {
    const proposal = this.#byTerm.get(term)?.get(index);
    if (proposal === undefined) return null;
    proposal.isHandedOver = true;
    return proposal.id;
  }
}

/** A proposal made by this node's application. The caller's promise lives in the application's thread. */
export class OwnProposal extends Proposal {
  /** The command's place in the log; both 0 while it is unknown. */
  index: LogIndex = 0;
  term: Term = 0;
  /** True once this proposal's id has been sent to the application in an `apply` message. */
  isHandedOver = false;

  constructor(
    /** The id of the call in the application's thread. */
    readonly id: number,
    payload: Uint8Array,
    startedAt: number,
    timeoutMs: number,
    private readonly own: OwnProposals,
  ) {
    super(payload, startedAt, timeoutMs);
  }

  override markAppended(index: LogIndex, term: Term): void {
    super.markAppended(index, term);
    this.index = index;
    this.term = term;
    if (!this.isDone) this.own.add(this);
  }

  /**
   * Called when the command has been applied. Normally the application's thread has already resolved the call.
   *
   * On a follower, however, the result can get lost. A follower learns the command's index from the leader's reply,
   * which may arrive late after a reconnect. If the command goes to the state machine before the reply arrives,
   * `runsOf` can't match the command to this proposal. The call then fails with `resultLost`.
   */
  override resolve(): void {
    this.#end(this.isHandedOver ? null : new ProposalIndeterminateError("resultLost"));
  }

  override reject(error: unknown): void {
    this.#end(error);
  }

  #end(error: unknown): void {
    if (this.isDone) return;
    this.finish();
    this.own.end(this, error);
  }
}
