import type { LogIndex, NodeId, Term } from "../core/entry.js";
import type { RaftEvent, RaftEventBody } from "../core/events.js";
import type { MembershipChange } from "../core/membership.js";
import { OverloadedError } from "../errors.js";
import { Interruption } from "../node/call.js";
import { createNode } from "../node/create-node.js";
import { DEFAULT_LIMITS } from "../node/options.js";
import { Proposal } from "../node/proposals.js";
import type { Applied, CallOptions, LocalNode } from "../node/raft-node.js";
import type { ObservedTurn } from "../node/turn-loop.js";
import { bytesCodec, type Clock, type Committed, type RaftReporter, systemClock } from "../ports.js";
import { FileStorage } from "../storage/file.js";
import { TcpTransport } from "../transport/tcp.js";
import { Channel, type FramePort } from "./channel.js";
import {
  ABORTED,
  type ApplyRun,
  ByteStreams,
  ErrorCodec,
  type ToApplication,
  type ToWorker,
  type WorkerSetup,
} from "./messages.js";
import { BackpressureTransport, LogFeeds, MachineProxy, OwnResult, resultCodec } from "./worker-adapters.js";

type Node = LocalNode<Uint8Array, unknown, number, void>;
type Limited = Pick<CallOptions, "signal">;

/**
 * Runs in the node's thread. Creates the node with its storage and transport, and handles the application's messages.
 */
export class WorkerNode {
  readonly #channel: Channel<ToWorker, ToApplication>;
  readonly #errors = new ErrorCodec(false);
  readonly #streams = new ByteStreams(this.#errors, (message) => this.#post(message));
  readonly #recorder = new TurnRecorder((message) => this.#channel.postLazily(message));
  readonly #clock: Clock;
  readonly #machine: MachineProxy;
  readonly #transport: BackpressureTransport;
  readonly #node: Node;
  readonly #feeds: LogFeeds;
  readonly #answers: ProposalAnswers;
  readonly #own = new OwnProposals();
  /** The signals that abort the application's unanswered calls, by call id. */
  readonly #aborters = new Map<number, Interruption>();

  constructor(port: FramePort, { options, dataDir, listen, tls, bounds, timeOrigin }: WorkerSetup) {
    const post = (message: ToApplication): void => this.#post(message);
    this.#clock = clockSince(timeOrigin);
    this.#channel = new Channel(port, (message) => this.#handle(message));
    const maxPending = options.maxPendingProposals ?? DEFAULT_LIMITS.maxPendingProposals;
    this.#answers = new ProposalAnswers(post, this.#errors, (id) => this.#aborters.delete(id));
    this.#machine = new MachineProxy({
      post,
      errors: this.#errors,
      streams: this.#streams,
      runsOf: (batch) => this.#own.runsOf(batch),
      wantsValues: () => this.#transport.hasUnanswered,
    });
    this.#transport = new BackpressureTransport({
      inner: new TcpTransport({ listen, ...(tls === null ? {} : { tls }) }),
      post,
      isBehind: () => this.#channel.backlogBytes >= bounds.holdBytes,
      maxChecks: maxPending,
      now: () => this.#clock.now(),
    });
    this.#node = createNode<Uint8Array, unknown, number, void>({
      ...options,
      clock: this.#clock,
      storage: new FileStorage({ path: dataDir }),
      transport: this.#transport,
      stateMachine: this.#machine,
      commandCodec: bytesCodec,
      valueCodec: resultCodec,
      reporter: this.#recorder,
      turnObserver: (turn) => {
        this.#recorder.handleTurn(turn);
        if (this.#channel.backlogBytes >= bounds.failBytes)
          throw new OverloadedError("bytes of messages that wait for the application", bounds.failBytes);
      },
    });
    this.#feeds = new LogFeeds(this.#node, this.#errors, post);
    this.#node.events.subscribe({ error: (fault: unknown) => this.#end(fault) });
  }

  start(): void {
    this.#node.start().then(
      () => this.#post({ type: "started" }),
      (error: unknown) => this.#post({ type: "startFailed", error: this.#errors.encode(error) }),
    );
  }

  #post(message: ToApplication): void {
    this.#recorder.flush();
    this.#channel.post(message);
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
      case "checked":
        return this.#transport.handleChecked(message.request, message.error);
      case "subscribeLog":
        return this.#feeds.open(message.id, message.from);
      case "entriesTaken":
        return this.#feeds.taken(message.id, message.bytes);
      case "unsubscribeLog":
        return this.#feeds.close(message.id);
      case "stop":
        return this.#stop();
      default:
        return this.#streams.handle(message);
    }
  }

  /**
   * The payload is a view of a frame (a batch of messages from the `Channel`), so it keeps the whole frame in memory.
   * This wastes little: a frame mostly holds other payloads, which are freed at about the same time. Copying the
   * payload would take longer than the rest of this method.
   */
  #propose(message: Extract<ToWorker, { type: "propose" }>): void {
    const { id, payload, timeoutMs } = message;
    const proposal = new OwnProposal(id, payload, this.#clock.now(), timeoutMs, this.#answers);
    this.#own.add(proposal);
    this.#node.submit(proposal, this.#signalOf(message).signal);
  }

  #read(id: number, allowed: Promise<void>): void {
    allowed.then(
      () => {
        this.#aborters.delete(id);
        this.#post({ type: "readable", id, freshAt: this.#clock.now() - this.#node.stalenessMs });
      },
      (error: unknown) => this.#refuse(id, error),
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
   * Runs a command that has no answer. Ignores the command if the node has ended: the application may send a command
   * before it learns of the end.
   */
  #command({ method, args }: Extract<ToWorker, { type: "command" }>): void {
    if (this.#node.metrics.value.runningState !== "running") return;
    this.#node[method](args[0] as LogIndex);
  }

  #refuse(id: number, error: unknown): void {
    this.#aborters.delete(id);
    this.#post({ type: "refused", id, error: this.#errors.encode(error) });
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

/** Returns a clock whose `now` agrees with `performance.now` in the application's thread. */
function clockSince(timeOrigin: number): Clock {
  const offset = performance.timeOrigin - timeOrigin;
  return { ...systemClock, now: () => performance.now() + offset };
}

/**
 * Sends all events to the application. The application's thread adds the sequence numbers, the node id and the run id.
 * `handleTurn` sends the events of a turn together. `flush` sends the events that were reported outside of turns, such
 * as the last events of the node.
 */
class TurnRecorder implements RaftReporter {
  /** Events that were reported but not sent yet. */
  #events: RaftEvent[] = [];

  constructor(private readonly post: (message: ToApplication) => void) {}

  report(event: RaftEvent): void {
    this.#events.push(event);
  }

  /** Sends the events of a turn that has ended. */
  handleTurn({ now, events }: ObservedTurn): void {
    const first = this.#events[0];
    if (first === undefined) return;
    this.post({ type: "events", at: now, wallTime: first.wallTime, events });
    this.#events = [];
  }

  /** Sends events that were reported outside of a turn. Must be called before any other message is posted. */
  flush(): void {
    const [first] = this.#events;
    if (first === undefined) return;
    this.post({ type: "events", at: first.at, wallTime: first.wallTime, events: this.#events.map(bodyOf) });
    this.#events = [];
  }
}

function bodyOf(event: RaftEvent): RaftEventBody {
  const { seq: _seq, runId: _runId, nodeId: _nodeId, at: _at, wallTime: _wallTime, ...body } = event;
  return body;
}

/** Consecutive commands that the application has proposed. `count` grows while `runsOf` reads the batch. */
interface OwnRun {
  readonly index: number;
  readonly term: number;
  readonly id: number;
  count: number;
}

/** `OwnProposals` removes answered proposals only when its list is at least this long. */
const MIN_KEPT = 256;

/**
 * Finds the application's own proposals among the committed commands. The application's thread gets the ids of these
 * proposals instead of their bytes, because it still has the bytes.
 *
 * The log contains the proposals in the order in which they were made. So each committed command is compared only with
 * the oldest proposal that was not found yet. They match if they have the same payload object. Any other command is
 * sent as bytes, for example a command that was read from disk.
 */
export class OwnProposals {
  #proposals: OwnProposal[] = [];
  /** The position of the oldest proposal that was not found yet. */
  #oldest = 0;
  #maxKept = MIN_KEPT;

  add(proposal: OwnProposal): void {
    if (this.#proposals.length >= this.#maxKept) this.#forgetDone();
    this.#proposals.push(proposal);
  }

  runsOf(batch: readonly Committed<Uint8Array>[]): ApplyRun[] {
    const runs: ApplyRun[] = [];
    let last: OwnRun | null = null;
    for (const committed of batch) {
      const id = this.#find(committed.command);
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

  #find(command: Uint8Array): number | null {
    let proposal = this.#proposals[this.#oldest];
    while (proposal?.isDone === true) proposal = this.#proposals[++this.#oldest];
    if (proposal?.payload !== command) return null;
    this.#oldest += 1;
    return proposal.id;
  }

  /** Removes answered proposals. `add` calls this only when the list has doubled, so the average cost is low. */
  #forgetDone(): void {
    this.#proposals = this.#proposals.filter((proposal, at) => at >= this.#oldest && !proposal.isDone);
    this.#oldest = 0;
    this.#maxKept = Math.max(MIN_KEPT, 2 * this.#proposals.length);
  }
}

/**
 * A proposal of the application. The result is sent to the application as a message, without a promise in this thread.
 */
export class OwnProposal extends Proposal {
  constructor(
    /** The id of the call in the application's thread. */
    readonly id: number,
    payload: Uint8Array,
    startedAt: number,
    timeoutMs: number,
    private readonly answers: ProposalAnswers,
  ) {
    super(payload, startedAt, timeoutMs);
  }

  override resolve(applied: Applied<unknown>): void {
    if (this.isDone) return;
    this.finish();
    this.answers.resolved(this.id, applied);
  }

  override reject(error: unknown): void {
    if (this.isDone) return;
    this.finish();
    this.answers.refused(this.id, error);
  }
}

/** A `proposed` message. `count` grows until the message is sent. */
interface AnswerRun {
  readonly type: "proposed";
  readonly id: number;
  count: number;
  readonly index: LogIndex;
  readonly term: Term;
}

/**
 * Sends the results of the application's proposals. The results of a turn are sent in a microtask, so that the turn's
 * events are sent first. Proposals of one term with consecutive ids and log indexes share one message.
 */
export class ProposalAnswers {
  #answers: ToApplication[] = [];
  /**
   * The last message in `#answers` if its type is `proposed`; otherwise null. If a result has the id and the index that
   * come right after those of this message, `resolved` raises `count` instead of adding a message.
   */
  #run: AnswerRun | null = null;

  /** @param onAnswered called with the id of each answered proposal */
  constructor(
    private readonly post: (message: ToApplication) => void,
    private readonly errors: ErrorCodec,
    private readonly onAnswered: (id: number) => void,
  ) {}

  resolved(id: number, { index, term, value }: Applied<unknown>): void {
    const run = this.#run;
    if (!(value instanceof OwnResult)) {
      this.#add(id, { type: "forwarded", id, index, term, value: value as Uint8Array }); // `resultCodec` returns bytes
    } else if (run !== null && id === run.id + run.count && index === run.index + run.count && term === run.term) {
      this.onAnswered(id);
      run.count += 1;
    } else {
      const begun: AnswerRun = { type: "proposed", id, count: 1, index, term };
      this.#add(id, begun);
      this.#run = begun;
    }
  }

  refused(id: number, error: unknown): void {
    this.#add(id, { type: "refused", id, error: this.errors.encode(error) });
  }

  #add(id: number, answer: ToApplication): void {
    this.onAnswered(id);
    if (this.#answers.length === 0) queueMicrotask(this.#send);
    this.#answers.push(answer);
    this.#run = null;
  }

  readonly #send = (): void => {
    const answers = this.#answers;
    this.#answers = [];
    this.#run = null;
    for (const answer of answers) this.post(answer);
  };
}
