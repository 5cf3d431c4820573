import { ClientCall, type InterruptReason } from "../../base/call.js";
import {
  CommandTooLargeError,
  messageOf,
  NotLeaderError,
  OverloadedError,
  ProposalIndeterminateError,
  ProposalRejectedError,
  StoppedError,
  StorageFullError,
  TimeoutError,
} from "../../base/errors.js";
import {
  type ConnectionChange,
  type ForwardErrorCode,
  type ForwardOutcome,
  type ForwardReply,
  isTraceparent,
} from "../../base/ports.js";
import { SlotMap } from "../../base/slot-map.js";
import { EMPTY_PAYLOAD, type LogIndex, type NodeId, type Term } from "../../core/entry.js";
import type { EventBodies } from "../../core/events.js";
import { hashOf } from "../../core/identity.js";
import { Queue } from "../../core/queue.js";
import type { RaftCore } from "../../core/raft.js";
import { diagnose } from "../../events/diagnosis.js";
import type { NodeContext } from "../context.js";
import { type Callers, Proposal } from "./proposal.js";
import type { PendingRead } from "./reads.js";

/** Called with a successful reply. See `ForwardOutcome`. */
type OnReply = (index: LogIndex, term: Term, value: Uint8Array) => void;

interface ForwardedCall {
  readonly leaderId: NodeId;
  readonly call: ClientCall<unknown>;
  readonly payload: Uint8Array;
  readonly onReply: OnReply;
  /** Null while the request waits to be sent. */
  sentAt: number | null;
}

/**
 * The limit on the total size of the requests that were sent to the leader and have no reply yet. Further commands wait
 * in the `Forwarder`, because the transport drops messages when its queue is full.
 */
const WINDOW_BYTES = 8 << 20;
/**
 * Each request uses this much of `WINDOW_BYTES` in addition to its payload. So at most 1,024 requests are in flight,
 * and a burst of tiny commands can't tie up the leader. With 4,096 requests in flight, a burst of 100,000 commands
 * caused elections.
 */
const REQUEST_BYTES = 8 << 10;

/**
 * A command that another node has forwarded to this leader. The leader replies as soon as the command is appended to
 * its log, so a busy state machine on the leader does not delay the caller.
 */
export class RemoteProposal extends Proposal {
  override isRemote = true;

  constructor(
    payload: Uint8Array,
    startedAt: number,
    timeoutMs: number,
    private readonly reply: (outcome: ForwardOutcome) => void,
  ) {
    super(NO_CALLERS, [payload], startedAt, timeoutMs);
  }

  override markAppended(index: LogIndex, term: Term): void {
    this.answer({ ok: true, index, term, value: EMPTY_PAYLOAD });
  }

  override reject(error: unknown): void {
    this.answer(refusalOf(error));
  }

  private answer(outcome: ForwardOutcome): void {
    if (this.isDone) return;
    this.finish();
    this.reply(outcome);
  }
}

/** The caller of a `RemoteProposal` waits on its own node. */
const NO_CALLERS: Callers = { applied: () => undefined, failed: () => undefined };

/** A membership change or a leadership transfer on its way to the leader. Resolves with the encoded outcome. */
export class ForwardedAdminCall extends ClientCall<Uint8Array> {
  readonly operation = "admin";

  constructor(
    readonly payload: Uint8Array,
    startedAt: number,
    timeoutMs: number,
  ) {
    super(startedAt, timeoutMs);
  }

  override errorFor(reason: InterruptReason): unknown {
    return new ProposalIndeterminateError(reason);
  }
}

/**
 * Forwards the calls of a follower to the leader, and matches the replies to the calls. A node never forwards a call
 * that another node has forwarded, so calls can't travel in a circle. If the connection breaks before the reply, a
 * forwarded read is rejected, and the outcome of a forwarded proposal is indeterminate.
 */
export class Forwarder {
  /** Peers whose connection is down, each with the reason. The transport would drop requests to them. */
  private readonly unreachable = new Map<NodeId, string>();
  private readonly pending = new SlotMap<ForwardedCall>();
  /** The calls that are not sent yet, oldest first. Holds their slots, that is, their ids in `pending`. */
  private readonly unsent = new Queue<number>();
  private sentBytes = 0;
  /**
   * A request's id is `firstId` plus the request's slot in `pending`. `firstId` changes when the node restarts, so that
   * a late reply to a request from before the restart is ignored.
   */
  private readonly firstId: number;
  private knownLeader: NodeId | null = null;

  constructor(
    private readonly node: Pick<NodeContext, "clock" | "core" | "limits" | "loop" | "transport">,
    runId: string,
  ) {
    this.firstId = hashOf(runId) * 2 ** 20;
  }

  /** The number of forwarded calls that have no reply yet. */
  get count(): number {
    return this.pending.size;
  }

  /**
   * Forwards a call to the leader. Rejects the call if this node knows no reachable leader, if the call itself came
   * from another node, or if too many forwarded calls are pending.
   */
  forward(call: Proposal | PendingRead | ForwardedAdminCall, onReply: OnReply): void {
    const { core, limits } = this.node;
    const { leaderId } = core;
    if (call.isDone) return;
    if (leaderId === null || core.isLeader || call.isRemote) return call.reject(this.notLeaderError());
    // The node has counted proposals and reads against their limits already.
    if (call.operation === "admin" && this.pending.size >= limits.maxPendingProposals)
      return call.reject(new OverloadedError("maxPendingProposals", limits.maxPendingProposals));
    const outage = this.unreachable.get(leaderId);
    if (outage !== undefined)
      return call.reject(
        new NotLeaderError(
          null,
          null,
          `the leader ${leaderId} is unreachable from this node (${outage}); retry shortly`,
        ),
      );
    if (call instanceof Proposal) call.stage = "queued";
    const payload = payloadOf(call);
    const slot = this.pending.add({ leaderId, call, payload, onReply, sentAt: null });
    call.whenDone(() => this.forget(slot, "unanswered"));
    if (call.operation === "read" && core.founding === null) return this.send(slot);
    this.unsent.push(slot);
    this.sendWindow();
  }

  handleReply(from: NodeId, { id, outcome }: ForwardReply): void {
    const slot = id - this.firstId;
    const request = this.pending.get(slot);
    if (request?.leaderId !== from) return;
    this.forget(slot, outcome.ok ? "accepted" : "refused");
    const { call, onReply } = request;
    if (outcome.ok) onReply(outcome.index, outcome.term, outcome.value);
    else call.reject(this.errorOf(outcome, call));
    this.sendWindow();
  }

  /** Sends waiting requests, as far as `WINDOW_BYTES` allows. */
  sendWindow(): void {
    if (this.node.core.founding !== null) return; // the leader may turn out to be a stranger (`core/strangers.ts`)
    while (this.sentBytes < WINDOW_BYTES && this.unsent.length > 0) this.send(this.unsent.shift() ?? 0);
  }

  private send(slot: number): void {
    const request = this.pending.get(slot);
    if (request === undefined) return; // the call has ended meanwhile
    const { leaderId, call, payload } = request;
    request.sentAt = this.node.clock.now();
    this.sentBytes += costOf(request);
    if (call instanceof Proposal) call.stage = "forwarded";
    this.node.transport.send(leaderId, {
      type: "forwardRequest",
      id: this.firstId + slot,
      operation: call.operation === "read" ? "readIndex" : call.operation,
      payload,
      timeoutMs: Math.max(1, Math.ceil(call.deadline - request.sentAt)),
      ...(call instanceof Proposal && isTraceparent(call.traceparent) ? { traceparent: call.traceparent } : null),
    });
  }

  /**
   * Records that the connection to a peer was lost or restored. After a loss, rejects the calls that were forwarded to
   * this peer, because the requests or their replies may be lost.
   */
  handleConnection({ peer, up, error }: ConnectionChange): void {
    if (up) this.unreachable.delete(peer);
    else {
      this.unreachable.set(peer, error);
      this.abandon(({ leaderId }) => leaderId === peer);
    }
  }

  /**
   * Called in each turn. If this node has learned of a new leader, rejects the calls that were forwarded to the
   * previous leader. The previous leader may be cut off from the cluster and never reply, even if its connection to
   * this node looks healthy. Administrative calls go on waiting, because such a call (a transfer, for example) may
   * itself have caused the change of leader.
   */
  followLeader(): void {
    const { leaderId } = this.node.core;
    if (leaderId === this.knownLeader) return;
    this.knownLeader = leaderId;
    if (leaderId !== null) this.abandon((each) => each.leaderId !== leaderId && each.call.operation !== "admin");
    else if (this.node.core.founding !== null) this.abandon(() => true); // the node has not joined that leader's cluster
  }

  /** Says why calls make no progress. */
  diagnose(): string {
    const { id: nodeId, leaderId, configuration, founding } = this.node.core;
    return diagnose({ nodeId, leaderId, configuration, founding, unreachable: Object.fromEntries(this.unreachable) });
  }

  /** Returns an error that names the leader, or says why there is none. */
  notLeaderError(): NotLeaderError {
    const { core } = this.node;
    if (core.leaderId !== null || core.isRemoved) return notLeaderError(core);
    return new NotLeaderError(null, null, this.diagnose());
  }

  /** All forwarded calls that have no reply yet. */
  values(): ClientCall<unknown>[] {
    return this.pending.values().map(({ call }) => call);
  }

  private forget(slot: number, outcome: EventBodies["ProposalForwarded"]["outcome"]): void {
    const request = this.pending.get(slot);
    if (request === undefined) return;
    this.pending.delete(slot);
    const { call, leaderId: to, sentAt } = request;
    if (sentAt === null) return;
    this.sentBytes -= costOf(request);
    const { clock, core, loop } = this.node;
    if (call instanceof Proposal)
      loop.report({ type: "ProposalForwarded", term: core.term, to, outcome, ms: clock.now() - sentAt });
  }

  private abandon(isGone: (forwarded: ForwardedCall) => boolean): void {
    const indeterminate = new ProposalIndeterminateError("connectionLost");
    const withoutEffect = new NotLeaderError(null, null);
    for (const { call, sentAt } of this.pending.values().filter(isGone))
      call.reject(sentAt !== null && call.operation !== "read" ? indeterminate : withoutEffect);
  }

  /** Turns the leader's refusal back into an error for the local caller. The counterpart of `refusalOf`. */
  private errorOf({ code, leaderId, message }: ForwardOutcome & { ok: false }, call: ClientCall<unknown>): Error {
    switch (code) {
      case "notLeader":
        return notLeaderError(this.node.core, leaderId);
      case "overloaded":
        return new OverloadedError("the leader", Infinity);
      case "timeout":
        return new TimeoutError(call.operation, call.timeoutMs, { diagnosis: this.diagnose() });
      case "stopped":
        return new StoppedError("stopping (the leader)", "the leader is stopping; retry shortly");
      case "indeterminate":
        // The leader got a `ProposalIndeterminateError`, and sent its `reason` as `message`. Every reason except
        // "timeout" becomes "leadershipLost", because a reason such as "stopped" would make the caller think that its
        // own node had stopped.
        return new ProposalIndeterminateError(message === "timeout" ? message : "leadershipLost");
      case "tooLarge":
        return new CommandTooLargeError(call instanceof Proposal ? payloadOf(call).length : 0, Number(message));
      case "storageFull":
        return new StorageFullError(message);
      case "rejected":
        return new ProposalRejectedError(message);
      default:
        return code satisfies never;
    }
  }
}

/** A forwarded proposal has one command. */
function payloadOf(call: Proposal | PendingRead | ForwardedAdminCall): Uint8Array {
  if (call.operation === "read") return EMPTY_PAYLOAD;
  return call.operation === "admin" ? call.payload : (call.payloads[0] ?? EMPTY_PAYLOAD);
}

/** The share of `WINDOW_BYTES` that a request takes. */
function costOf({ call, payload }: ForwardedCall): number {
  return call.operation === "read" ? 0 : REQUEST_BYTES + payload.length;
}

/** Returns an error with the id and the address of the leader, as far as this node knows them. */
export function notLeaderError(core: RaftCore, leaderId: NodeId | null = core.leaderId): NotLeaderError {
  if (core.isRemoved) return new NotLeaderError(null, null, "the cluster has removed this node; call a member instead");
  return new NotLeaderError(leaderId, leaderId === null ? null : (core.configuration.nodes[leaderId]?.address ?? null));
}

/** Returns the leader's reply to a forwarded call that failed with `error`. */
export function refusalOf(error: unknown): ForwardOutcome & { ok: false } {
  const leaderId = error instanceof NotLeaderError ? error.leaderId : null;
  return { ok: false, code: codeOf(error), message: detailOf(error), leaderId };
}

/**
 * Returns the `message` of the reply. For some errors this is not the full text, but only `reason` or
 * `maxCommandBytes`. The follower passes that value to the error's constructor in `errorOf`.
 */
function detailOf(error: unknown): string {
  if (error instanceof CommandTooLargeError) return String(error.maxCommandBytes);
  if (error instanceof StorageFullError) return error.reason;
  if (error instanceof ProposalRejectedError || error instanceof ProposalIndeterminateError) return error.reason;
  return messageOf(error);
}

function codeOf(error: unknown): ForwardErrorCode {
  if (error instanceof NotLeaderError) return "notLeader";
  if (error instanceof CommandTooLargeError) return "tooLarge";
  if (error instanceof StorageFullError) return "storageFull";
  if (error instanceof OverloadedError) return "overloaded";
  if (error instanceof TimeoutError) return "timeout";
  if (error instanceof StoppedError) return "stopped";
  if (error instanceof ProposalIndeterminateError) return "indeterminate";
  return "rejected";
}

/** `SeenRequests` remembers at least this many of each peer's latest requests. */
const REMEMBERED = 4096;

/**
 * Detects forwarded requests that a transport delivers twice. Without this check, a command could be in the log twice.
 * Or the core could refuse one copy and commit the other, so that the caller would get an error for a command that took
 * effect. To bound memory use, each peer's request ids are kept in two sets: when `recent` is full, it replaces
 * `older`.
 */
export class SeenRequests {
  private readonly peers = new Map<NodeId, { recent: Set<number>; older: Set<number> }>();

  /** Remembers a request. Returns false if the request was already known. */
  isNew(from: NodeId, id: number): boolean {
    let seen = this.peers.get(from);
    if (seen === undefined) {
      seen = { recent: new Set(), older: new Set() };
      this.peers.set(from, seen);
    }
    if (seen.recent.has(id) || seen.older.has(id)) return false;
    if (seen.recent.size >= REMEMBERED) {
      seen.older = seen.recent;
      seen.recent = new Set();
    }
    seen.recent.add(id);
    return true;
  }
}
