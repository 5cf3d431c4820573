import { NotLeaderError, OverloadedError, StoppedError, TimeoutError } from "../../../base/errors.js";
import { PacedQueue } from "../../../base/paced-queue.js";
import type { ForwardOutcome, ForwardRequest } from "../../../base/ports.js";
import { isMember } from "../../../core/configuration.js";
import { EMPTY_PAYLOAD, type LogIndex, type NodeId } from "../../../core/entry.js";
import type { NodeContext } from "../context.js";
import type { ClientCalls } from "./client-calls.js";
import { refusalOf, RemoteProposal, SeenRequests } from "./forwarded-requests.js";
import { decodeLeftOut, hasCommands, splitCommands } from "./joined-commands.js";
import { checkCommandSize } from "./proposal.js";
import { decodeReadOrigin } from "./read-origin.js";
import { PendingRead } from "./reads.js";

/** Holds the windows of eight followers. Further requests are refused. */
const MAX_WAITING_BYTES = 64 << 20;
/** What a request costs beside its payload, in memory and in work. */
const REQUEST_BYTES = 512;

interface Arrival {
  readonly from: NodeId;
  readonly request: ForwardRequest;
  readonly at: number;
}

/**
 * Serves the calls that other nodes forward to this one. Sockets deliver megabytes of commands without a pause. To
 * check, store and send them all in one go would hold up the heartbeats, their replies and each step of the disk. So
 * commands wait here, and the followers' windows make further ones wait there.
 */
export class Intake {
  /** The log index of the latest command that a follower has forwarded to this leader; 0 if there is none. */
  lastIndex = 0;
  private readonly seen = new SeenRequests();
  private readonly arrivals: PacedQueue<Arrival>;
  private isClosed = false;
  /** When commands were last served; null if that was before the previous turn. */
  private servedAt: number | null = null;

  constructor(
    private readonly node: NodeContext,
    private readonly calls: Pick<ClientCalls, "admin" | "propose" | "read">,
  ) {
    this.arrivals = new PacedQueue(node.clock, (arrival) => this.serve(arrival));
  }

  take(from: NodeId, request: ForwardRequest): void {
    if (!this.seen.isNew(from, request.id)) return;
    const arrival = { from, request, at: this.node.clock.now() };
    if (this.isClosed || request.operation === "readIndex") this.serve(arrival);
    else if (this.arrivals.waitingBytes >= MAX_WAITING_BYTES)
      this.reply(arrival, refusalOf(new OverloadedError("bytes of forwarded commands", MAX_WAITING_BYTES)));
    else this.arrivals.push(arrival, REQUEST_BYTES + request.payload.length);
  }

  /** Called in each turn. Work that took no time needs no pause, and a clock that a test holds still would end none. */
  settle(): void {
    const { servedAt } = this;
    this.servedAt = null;
    if (!this.node.core.isLeader) this.lastIndex = 0;
    if (servedAt !== null && servedAt === this.node.clock.now()) this.arrivals.resume();
  }

  /** Refuses the requests that wait, and all later ones. */
  close(): void {
    this.isClosed = true;
    for (const arrival of this.arrivals.takeAll()) this.serve(arrival);
  }

  private serve(arrival: Arrival): void {
    const { from, request, at } = arrival;
    const { core } = this.node;
    const refuse = (error: unknown): void => this.reply(arrival, refusalOf(error));
    if (this.isClosed) return refuse(new StoppedError("stopping"));
    // Refuse non-members here. The transport may still admit a removed server, whose certificate can remain valid.
    if (!isMember(core.configuration, from)) return refuse(new NotLeaderError(null, null));
    try {
      if (hasCommands(request)) {
        this.propose(arrival);
      } else if (request.operation === "admin") {
        this.calls.admin
          .serve(request.payload)
          .then((value) => this.reply(arrival, { ok: true, index: 0, term: core.term, value }), refuse);
      } else {
        const read = new PendingRead(undefined, "linearizable", at, request.timeoutMs);
        read.isRemote = true;
        read.origin = decodeReadOrigin(from, request.payload);
        read.promise.then(
          (index) => this.reply(arrival, { ok: true, index: index as LogIndex, term: core.term, value: EMPTY_PAYLOAD }),
          refuse,
        );
        this.calls.read(read);
      }
    } catch (error) {
      refuse(error);
    }
  }

  private propose(arrival: Arrival): void {
    const { request, at } = arrival;
    const { timeoutMs } = request; // use the caller's time limit, not this node's `requestTimeoutMs`
    const { clock, commandCodec, limits } = this.node;
    this.servedAt = clock.now();
    if (this.servedAt - at > timeoutMs) throw new TimeoutError("propose", timeoutMs);
    const payloads = splitCommands(request);
    // The limits on pending proposals don't apply, because a proposal is pending here for just one turn.
    for (const payload of payloads) {
      checkCommandSize(payload, limits);
      // Throws if the command can't be decoded. If such a command got into the log, it would stop every node.
      commandCodec.decode(payload);
    }
    this.calls.propose(
      new RemoteProposal(payloads, at, timeoutMs, (outcome) => {
        if (outcome.ok) this.lastIndex = outcome.index + payloads.length - decodeLeftOut(outcome.value) - 1;
        this.reply(arrival, outcome);
      }),
    );
  }

  private reply({ from, request, at }: Arrival, outcome: ForwardOutcome): void {
    if (request.traceparent !== undefined) this.reportTraced(from, request.traceparent, outcome, at);
    // Don't call `flush` here, so that the transport can send all replies of a turn in one write. With 64 callers on
    // a follower, this saves 40 % of the CPU time of a call.
    this.node.transport.send(from, { type: "forwardReply", id: request.id, outcome });
  }

  private reportTraced(from: NodeId, traceparent: string, outcome: ForwardOutcome, arrivedAt: number): void {
    const { clock, core, loop } = this.node;
    const answer = outcome.ok
      ? { term: outcome.term, index: outcome.index, refusal: null }
      : { term: core.term, index: null, refusal: outcome.code };
    loop.report({ type: "TracedProposalAnswered", ...answer, from, traceparent, ms: clock.now() - arrivedAt });
  }
}
