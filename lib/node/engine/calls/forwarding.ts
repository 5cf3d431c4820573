import { ClientCall, type InterruptReason } from "../../../base/call.js";
import {
  CommandTooLargeError,
  NotLeaderError,
  OverloadedError,
  ProposalIndeterminateError,
  ProposalRejectedError,
  StoppedError,
  StorageFullError,
  TimeoutError,
} from "../../../base/errors.js";
import {
  type ConnectionChange,
  type ForwardOutcome,
  type ForwardReply,
  type ForwardRequest,
  isTraceparent,
} from "../../../base/ports.js";
import { SlotMap } from "../../../base/slot-map.js";
import type { LogIndex, NodeId, Term } from "../../../core/entry.js";
import type { EventBodies } from "../../../core/events.js";
import { hashOf } from "../../../core/identity.js";
import { Queue } from "../../../core/queue.js";
import type { RaftCore } from "../../../core/raft.js";
import { diagnose, REMOVED } from "../../../events/diagnosis.js";
import type { NodeContext } from "../context.js";
import type { Hold } from "./migration-hold.js";
import { decodeLeftOut, joinCommands, joinedBytes, MAX_JOINED } from "./joined-commands.js";
import { Proposal } from "./proposal.js";
import { encodeReadOrigin } from "./read-origin.js";
import type { PendingRead } from "./reads.js";
import { problemsOf } from "../../../events/problems/fold.js";
import { initialMetrics } from "../../../events/metrics.js";

type Forwardable = Proposal | PendingRead | ForwardedAdminCall;

type RequestContent = Pick<ForwardRequest, "operation" | "payload">;

type ForwardedOutcome = EventBodies["ProposalForwarded"]["outcome"];

/** Called with a successful reply. See `ForwardOutcome`. For a proposal, `index` is that of its first command. */
type OnReply<C> = (call: C, index: LogIndex, term: Term, value: Uint8Array) => void;

interface ForwardedCall {
  readonly leaderId: NodeId;
  readonly call: Forwardable;
  readonly onReply: OnReply<never>;
  /** The number of commands when the call was sent; 0 before that, and for a call that is no proposal. */
  count: number;
}

/** Has one call, several proposals, or the reads that are sent again. */
interface SentRequest {
  readonly leaderId: NodeId;
  readonly calls: readonly ForwardedCall[];
  readonly cost: number;
  readonly sentAt: number;
}

/**
 * The limit on the total size of the requests that were sent to the leader and have no reply yet. Further commands wait
 * in the `Forwarder`, because the transport drops messages when its queue is full.
 */
const WINDOW_BYTES = 8 << 20;
/**
 * What each request and each command uses of `WINDOW_BYTES`, beside its bytes. So a window holds little
 * work, even if the commands are small.
 */
const COST = { request: 32 << 10, command: 4 << 10 } as const;
/**
 * A request keeps its part of the window when its callers give up. Otherwise short time limits would let a follower send
 * window after window to a busy leader. But the request may be lost, so it counts only until it is this old.
 */
const ORPHAN_MS = 1_000;
/** A read is sent again once it has had no reply for this long. The `Forwarder` looks for such reads as often. */
const RESEND_MS = 250;
/** The replies to this many of the latest resends count, because a round trip may take longer than `RESEND_MS`. */
const MAX_RESENDS = 16;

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
 * forwarded read is rejected, and the outcome of a forwarded proposal is indeterminate. A read whose request or reply
 * is lost unnoticed is sent again.
 */
export class Forwarder {
  /** Peers whose connection is down, each with the reason. The transport may drop requests to them. */
  private readonly unreachable = new Map<NodeId, string>();
  private readonly pending = new SlotMap<SentRequest>();
  /** The calls that are not sent yet, oldest first. Some may have ended. */
  private readonly unsent = new Queue<ForwardedCall>();
  /** The slots in `pending` of the requests that nobody waits for. Some may have got their reply. */
  private readonly orphans = new Queue<number>();
  /** The slots in `pending` of the requests that repeat reads, oldest first. */
  private readonly resends: number[] = [];
  private resendAt = -Infinity;
  /** The number of forwarded calls that have no reply yet. */
  count = 0;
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
    private readonly hold: Pick<Hold, "isRenewal">,
    /** Gets each proposal that is split off another. */
    private readonly onSplit: (proposal: Proposal) => void,
  ) {
    this.firstId = hashOf(runId) * 2 ** 20;
  }

  /**
   * Forwards a call to the leader. Rejects the call if this node knows no reachable leader, if the call itself came
   * from another node, or if too many forwarded calls are pending. A proposal leaves with the next `sendWindow`.
   */
  forward<C extends Forwardable>(call: C, onReply: OnReply<C>): void {
    const { core, limits } = this.node;
    const { leaderId } = core;
    if (call.isDone) return;
    if (leaderId === null || core.isLeader || call.isRemote) return call.reject(this.notLeaderError());
    // The node has counted proposals and reads against their limits already.
    if (call.operation === "admin" && this.count >= limits.maxPendingProposals)
      return call.reject(new OverloadedError("maxPendingProposals", limits.maxPendingProposals));
    const outage = this.unreachable.get(leaderId);
    if (outage !== undefined && this.node.transport.hasOnlyInbound?.(leaderId) !== true)
      return call.reject(
        new NotLeaderError(
          null,
          null,
          `the leader ${leaderId} is unreachable from this node (${outage}); retry shortly`,
        ),
      );
    if (call instanceof Proposal) {
      call.stage = "queued";
      // The leader may hold back the commands that fill the window, and it holds a request back whole.
      const goesAlone = core.founding === null && this.hold.isRenewal(call);
      for (const part of this.partsOf(call)) {
        const forwarded = this.counted(leaderId, part, onReply);
        if (goesAlone) this.send([forwarded]);
        else this.unsent.push(forwarded);
      }
    } else if (call.operation === "read" && core.founding === null) {
      this.send([this.counted(leaderId, call, onReply)]);
    } else {
      this.unsent.push(this.counted(leaderId, call, onReply));
      this.sendWindow();
    }
  }

  handleReply(from: NodeId, { id, outcome }: ForwardReply): void {
    const slot = id - this.firstId;
    const request = this.pending.get(slot);
    if (request?.leaderId !== from) return;
    this.forget(slot, request);
    if (this.resends.includes(slot)) return answerResent(request, outcome);
    const total = request.calls.reduce((sum, { count }) => sum + count, 0);
    const accepted = outcome.ok ? total - (total > 1 ? decodeLeftOut(outcome.value) : 0) : 0;
    let offset = 0;
    let refusal: Error | undefined;
    for (const { call, count, onReply } of request.calls) {
      const taken = Math.max(0, Math.min(count, accepted - offset));
      if (!call.isDone) {
        this.release(call);
        this.report(request, "accepted", taken);
        this.report(request, "refused", count - taken);
        if (!outcome.ok)
          call.reject(
            outcome.code === "tooLarge" ? this.errorOf(outcome, call) : (refusal ??= this.errorOf(outcome, call)),
          );
        else if (call instanceof Proposal && taken < count)
          (taken === 0 ? call : call.split(taken)).reject((refusal ??= new OverloadedError("the leader", Infinity)));
        if (outcome.ok && (taken > 0 || count === 0))
          onReply(call as never, outcome.index + offset, outcome.term, outcome.value);
      }
      offset += count;
    }
    this.sendWindow();
  }

  /** Sends waiting requests, as far as `WINDOW_BYTES` allows. */
  sendWindow(): void {
    if (this.orphans.length > 0) this.forgetOrphans(this.node.clock.now() - ORPHAN_MS);
    if (this.node.core.founding !== null) return; // the leader may turn out to be a stranger (`core/strangers.ts`)
    while (this.sentBytes < WINDOW_BYTES && this.unsent.length > 0) this.send(this.takeCalls());
  }

  /**
   * Called in each turn, so at least with each heartbeat. Asks for the read index of all overdue reads in one request.
   * It has a new id, because the leader drops duplicates. The first requests stay pending: they may merely be slow.
   */
  resendReads(now: number): void {
    if (now < this.resendAt || this.pending.size === 0) return;
    this.resendAt = now + RESEND_MS;
    const { leaderId } = this.node.core;
    const calls = this.readsSentTo(leaderId, now - RESEND_MS);
    const kept = calls.length === 0 ? 0 : MAX_RESENDS - 1;
    for (const slot of this.resends.splice(0, this.resends.length - kept)) this.pending.delete(slot);
    if (leaderId === null || calls.length === 0) return;
    const slot = this.pending.add({ leaderId, calls, cost: 0, sentAt: now });
    this.resends.push(slot);
    const deadline = calls.reduce((latest, { call }) => Math.max(latest, call.deadline), now);
    const timeoutMs = Math.max(1, Math.ceil(deadline - now));
    const content = readIndexContent(this.node.core);
    this.node.transport.send(leaderId, { type: "forwardRequest", id: this.firstId + slot, timeoutMs, ...content });
  }

  /** The reads that have waited for this leader's reply since the time `since`, or longer. */
  private readsSentTo(leaderId: NodeId | null, since: number): ForwardedCall[] {
    const requests = this.pending.values().filter((each) => each.leaderId === leaderId && each.sentAt <= since);
    const calls = requests
      .flatMap((each) => each.calls)
      .filter(({ call }) => call.operation === "read" && !call.isDone);
    return [...new Set(calls)];
  }

  /** A proposal whose commands can't share a request is split into single ones. */
  private partsOf(proposal: Proposal): Proposal[] {
    const { count, payloads } = proposal;
    if (count <= 1 || (count <= MAX_JOINED.commands && joinedBytes(payloads) <= this.roomBeside(proposal)))
      return [proposal];
    const rest = proposal.splitAll();
    rest.forEach(this.onSplit);
    return [proposal, ...rest];
  }

  /** How many bytes of commands a request with this call may have; 0 if it must travel alone. */
  private roomBeside(call: Forwardable): number {
    const { transport } = this.node;
    if (!(call instanceof Proposal) || call.traceparent !== null) return 0;
    return Math.min(MAX_JOINED.bytes, (transport.maxPayloadBytes ?? Infinity) - 1);
  }

  /** Takes the oldest waiting call, and the later ones that fit into its request. */
  private takeCalls(): ForwardedCall[] {
    const calls: ForwardedCall[] = [];
    let [bytes, commands] = [0, 0];
    for (let next = this.unsent.first; next !== undefined; next = this.unsent.first) {
      const { call, leaderId } = next;
      if (!call.isDone) {
        bytes += call instanceof Proposal ? joinedBytes(call.payloads) : Infinity;
        commands += call instanceof Proposal ? call.count : 0;
        const fits = bytes <= this.roomBeside(call) && commands <= MAX_JOINED.commands;
        if (calls.length > 0 && !(fits && leaderId === calls[0]?.leaderId)) break;
        calls.push(next);
        if (!fits) bytes = Infinity;
      }
      this.unsent.shift();
    }
    return calls;
  }

  private send(calls: readonly ForwardedCall[]): void {
    const [first] = calls;
    if (first === undefined) return; // the calls have ended meanwhile
    const { leaderId, call } = first;
    const payloads: Uint8Array[] = [];
    let deadline = 0;
    for (const each of calls) {
      deadline = Math.max(deadline, each.call.deadline);
      if (!(each.call instanceof Proposal)) continue;
      each.call.stage = "forwarded";
      each.count = each.call.count;
      payloads.push(...each.call.payloads);
    }
    const content = call instanceof Proposal ? joinCommands(payloads) : contentOf(call, this.node.core);
    const cost = call.operation === "read" ? 0 : COST.request + payloads.length * COST.command + content.payload.length;
    const request = { leaderId, calls, cost, sentAt: this.node.clock.now() };
    const slot = this.pending.add(request);
    this.sentBytes += cost;
    let waiting = calls.length;
    for (const { call: each, count } of calls)
      each.whenDone(() => {
        this.count -= 1;
        this.report(request, "unanswered", count);
        if ((waiting -= 1) > 0) return;
        if (cost === 0) this.forget(slot, request);
        else this.orphans.push(slot);
      });
    this.node.transport.send(leaderId, {
      type: "forwardRequest",
      id: this.firstId + slot,
      ...content,
      timeoutMs: Math.max(1, Math.ceil(deadline - request.sentAt)),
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
  diagnose(suspect?: string): string {
    const { id: nodeId, leaderId, configuration, founding, isRemoved } = this.node.core;
    const unreachable = Object.fromEntries(this.unreachable);
    // The metrics may be in another thread.
    const { unfitReason, isStorageFull } = this.node.core;
    const problems = problemsOf({ ...initialMetrics(nodeId), unfitReason, isStorageFull });
    return diagnose({ nodeId, leaderId, configuration, founding, isRemoved, unreachable, problems }, suspect);
  }

  /** Returns an error that names the leader, or says why there is none. */
  notLeaderError(): NotLeaderError {
    const { core } = this.node;
    if (core.leaderId !== null || core.isRemoved) return notLeaderError(core);
    return new NotLeaderError(null, null, this.diagnose());
  }

  /** All forwarded calls that have no reply yet. */
  values(): ClientCall<unknown>[] {
    return this.unanswered().map(({ call }) => call);
  }

  private unanswered(): ForwardedCall[] {
    return [...this.pending.values().flatMap(({ calls }) => calls), ...this.unsent].filter(({ call }) => !call.isDone);
  }

  private counted(leaderId: NodeId, call: Forwardable, onReply: OnReply<never>): ForwardedCall {
    this.count += 1;
    call.whenDone(this.uncount);
    return { leaderId, call, onReply, count: 0 };
  }

  private readonly uncount = (): void => void (this.count -= 1);

  /** The call has its reply, but may go on. */
  private release(call: Forwardable): void {
    this.uncount();
    call.whenDone(null);
  }

  private forget(slot: number, { cost }: SentRequest): void {
    this.pending.delete(slot);
    this.sentBytes -= cost;
  }

  private forgetOrphans(sentBefore: number): void {
    for (let slot = this.orphans.first; slot !== undefined; slot = this.orphans.first) {
      const request = this.pending.get(slot);
      if (request !== undefined && request.sentAt > sentBefore) return;
      if (request !== undefined) this.forget(slot, request);
      this.orphans.shift();
    }
  }

  /** Reports one event for each command. */
  private report({ leaderId: to, sentAt }: SentRequest, outcome: ForwardedOutcome, count: number): void {
    if (count === 0) return;
    const { clock, core, loop } = this.node;
    const event = { type: "ProposalForwarded", term: core.term, to, outcome, ms: clock.now() - sentAt } as const;
    for (let left = count; left > 0; left -= 1) loop.report(event);
  }

  private abandon(isGone: (forwarded: ForwardedCall) => boolean): void {
    const indeterminate = new ProposalIndeterminateError("connectionLost");
    const withoutEffect = new NotLeaderError(null, null);
    const sent = new Set(this.pending.values().flatMap(({ calls }) => calls));
    for (const each of this.unanswered().filter(isGone))
      each.call.reject(sent.has(each) && each.call.operation !== "read" ? indeterminate : withoutEffect);
    this.forgetOrphans(Infinity);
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
        return tooLarge(Number(message), call);
      case "storageFull":
        return new StorageFullError(message);
      case "rejected":
        return new ProposalRejectedError(message);
      default:
        return code satisfies never;
    }
  }
}

/**
 * A read that ends here forgets its first request. A refusal ends no read, because the first request may still succeed,
 * as on a leader whose `maxPendingReads` it has filled.
 */
function answerResent({ calls }: SentRequest, outcome: ForwardOutcome): void {
  if (!outcome.ok) return;
  for (const { call, onReply } of calls)
    if (!call.isDone) onReply(call as never, outcome.index, outcome.term, outcome.value);
}

function contentOf(call: PendingRead | ForwardedAdminCall, core: RaftCore): RequestContent {
  return call.operation === "admin" ? { operation: "admin", payload: call.payload } : readIndexContent(core);
}

function readIndexContent(core: RaftCore): RequestContent {
  return { operation: "readIndex", payload: encodeReadOrigin(core) };
}

/** The leader has a lower limit than this node, and has refused the whole request. */
function tooLarge(limit: number, call: ClientCall<unknown>): Error {
  const bytes = Math.max(0, ...(call instanceof Proposal ? call.payloads : []).map(({ length }) => length));
  if (bytes > limit) return new CommandTooLargeError(bytes, limit);
  return new ProposalRejectedError("it was forwarded with a command that is too large");
}

/** Returns an error with the id and the address of the leader, as far as this node knows them. */
export function notLeaderError(core: RaftCore, leaderId: NodeId | null = core.leaderId): NotLeaderError {
  if (core.isRemoved) return new NotLeaderError(null, null, REMOVED);
  return new NotLeaderError(leaderId, leaderId === null ? null : (core.configuration.nodes[leaderId]?.address ?? null));
}
