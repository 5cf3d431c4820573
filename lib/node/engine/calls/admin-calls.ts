import { scheduleLimit } from "../../../base/calendar.js";
import { CALL_OPTIONS, PendingCall } from "../../../base/call.js";
import { encodeJson } from "../../../base/chunks.js";
import {
  MembershipChangeError,
  ProposalIndeterminateError,
  ProposalRejectedError,
  RaftError,
  TransferError,
} from "../../../base/errors.js";
import { isCount } from "../../../base/fields.js";
import type { CallSignal } from "../../../base/ports.js";
import { type Configuration, decodeConfiguration, encodeConfiguration } from "../../../core/configuration.js";
import type { LogIndex, NodeId } from "../../../core/entry.js";
import type { MembershipChange } from "../../../core/membership.js";
import { NOT_IN_TIME } from "../../../core/reconfiguration.js";
import type {
  ChangeMembershipInput,
  MembershipOutcome,
  TransferInput,
  TransferOutcome,
  TurnOutput,
} from "../../../core/turn.js";
import type { NodeContext } from "../context.js";
import { changeFault } from "./change-faults.js";
import type { ClientCalls } from "./client-calls.js";
import { ForwardedAdminCall, notLeaderError } from "./forwarding.js";

/** A committed configuration and the index of its log entry. */
export interface CommittedMembership {
  readonly index: LogIndex;
  readonly configuration: Configuration;
}

/** The names in `MembershipOptions`. */
export const MEMBERSHIP_OPTIONS = [...CALL_OPTIONS, "expected", "force"];

type ChangeRequest = Omit<Required<ChangeMembershipInput>, "id">;
export type AdminRequest = ChangeRequest | Omit<TransferInput, "id">;
type ChangeAnswer = Omit<MembershipOutcome, "id">;
type TransferAnswer = Omit<TransferOutcome, "id">;
type AdminAnswer = ChangeAnswer | TransferAnswer;

/**
 * Extra time that the caller waits beyond a call's timeout. The leader may use the whole timeout before it answers, and
 * the answer still has to travel back.
 */
export const ANSWER_DELAY_MS = 1000;
/** The greatest size of a forwarded request. */
const MAX_REQUEST_BYTES = 256 << 10;

/**
 * The pending calls of `changeMembership` and `transferLeadership`. They are rare, so each call has its own timer. A
 * follower forwards them to the leader. Requests and answers travel as JSON.
 */
export class AdminCalls {
  private nextId = 1;
  private readonly pending = new Map<
    number,
    { readonly request: AdminRequest; readonly call: PendingCall<AdminAnswer> }
  >();

  constructor(
    private readonly node: Pick<NodeContext, "clock" | "core" | "loop" | "transport">,
    private readonly clientCalls: ClientCalls,
  ) {}

  async changeMembership(
    change: MembershipChange,
    { expected, force, timeoutMs }: Omit<ChangeRequest, "type" | "change">,
    signal: CallSignal | undefined,
  ): Promise<CommittedMembership> {
    // Refuse NaN here. Forwarding the request as JSON would turn NaN into null, and the leader would ignore `expected`.
    if (!Number.isFinite(expected ?? 0)) {
      const reason = `\`expected\` is ${String(expected)}; give the index of a configuration`;
      throw new MembershipChangeError(reason, this.node.core.configuration, "refused");
    }
    const request = { type: "changeMembership", change, expected, timeoutMs, force } as const;
    const { index, configuration, refusal, hasBegun } = (await this.ask(request, signal)) as ChangeAnswer;
    if (refusal === null) return { index, configuration };
    const reason =
      refusal === "leadershipLost" ? "the leader lost its leadership before the change was committed" : refusal;
    throw new MembershipChangeError(reason, configuration, hasBegun ? "indeterminate" : "refused");
  }

  async transferLeadership(to: NodeId | null, timeoutMs: number, signal: CallSignal | undefined): Promise<NodeId> {
    const answer = (await this.ask({ type: "transfer", to, timeoutMs }, signal)) as TransferAnswer;
    if (answer.outcome !== "transferred") throw new TransferError(answer.outcome, answer.reason);
    return answer.to as NodeId; // a successful transfer has a target
  }

  /** Carries out a request that a follower has forwarded, and returns the encoded answer. */
  async serve(payload: Uint8Array): Promise<Uint8Array> {
    const request = decodeRequest(payload);
    if (!this.node.core.isLeader) throw notLeaderError(this.node.core);
    return encodeAnswer(await this.ask(request));
  }

  /** Settles the calls whose outcome the core reported in this turn. */
  settle({ membershipOutcomes, transferOutcomes }: TurnOutput): void {
    for (const outcome of membershipOutcomes) this.answer(outcome, outcome.refusal);
    for (const outcome of transferOutcomes) this.answer(outcome, outcome.reason);
  }

  /**
   * Settles all pending calls when the node stops or fails. The calls may still take effect: the next leader can commit
   * a membership change that is already in the log, and the target of a transfer can still win its election.
   */
  end(state: "stopped" | "failed"): void {
    for (const { request, call } of this.pending.values())
      call.resolve(this.failure(request, "aborted", `the node ${state}`));
  }

  private ask(request: AdminRequest, signal?: CallSignal): Promise<AdminAnswer> {
    const { clock, core, loop } = this.node;
    const fault = request.type === "changeMembership" ? changeFault(request.change, this.node) : null;
    if (fault !== null) return Promise.resolve(this.failure(request, "refused", fault));
    const id = this.nextId++;
    const call = new PendingCall<AdminAnswer>(clock.now(), request.timeoutMs + ANSWER_DELAY_MS);
    const cancelTimer = scheduleLimit(clock, call.timeoutMs, () =>
      call.resolve(this.failure(request, "timedOut", `${NOT_IN_TIME}; ${this.clientCalls.diagnose()}`)),
    );
    call.whenDone(() => {
      cancelTimer();
      this.pending.delete(id);
    });
    if (signal !== undefined)
      call.watch(signal, () => {
        if (request.type === "changeMembership") loop.enqueue({ type: "withdrawChange", id });
        call.reject(signal.reason);
      });
    this.pending.set(id, { request, call });
    if (core.isLeader || core.leaderId === null) {
      this.clientCalls.sealGroup();
      loop.enqueue({ ...request, id });
    } else {
      this.forward(request, call.timeoutMs).then(
        (answer) => call.resolve(answer),
        (error: unknown) => call.reject(error),
      );
    }
    return call.promise;
  }

  private async forward(request: AdminRequest, timeoutMs: number): Promise<AdminAnswer> {
    const call = new ForwardedAdminCall(encodeRequest(request), this.node.clock.now(), timeoutMs);
    this.clientCalls.forwardAdmin(call);
    try {
      return decodeAnswer(request, await call.promise);
    } catch (error) {
      if (error instanceof ProposalRejectedError) return this.failure(request, "refused", error.reason);
      if (error instanceof ProposalIndeterminateError)
        return this.failure(request, "aborted", "the leader's answer did not arrive");
      if (error instanceof RaftError) throw error;
      return this.failure(request, "aborted", "the leader's answer can't be read");
    }
  }

  private answer(outcome: MembershipOutcome | TransferOutcome, reason: string | null): void {
    const call = this.pending.get(outcome.id)?.call;
    if (reason === "notLeader") call?.reject(this.clientCalls.notLeaderError());
    else call?.resolve(outcome);
  }

  /** Builds a failure answer when there is no usable answer from the leader's core, for example after a timeout. */
  private failure(request: AdminRequest, outcome: TransferError["outcome"], reason: string): AdminAnswer {
    if (request.type === "transfer") return { outcome, to: request.to, reason };
    return { index: 0, configuration: this.node.core.configuration, refusal: reason, hasBegun: outcome !== "refused" };
  }
}

function encodeRequest(request: AdminRequest): Uint8Array {
  return encodeJson({ ...request, timeoutMs: Math.min(request.timeoutMs, Number.MAX_SAFE_INTEGER) }); // JSON has no Infinity
}

/** @throws {Error} if the bytes are not a request. The core checks the change itself. */
function decodeRequest(payload: Uint8Array): AdminRequest {
  if (payload.length > MAX_REQUEST_BYTES)
    throw new Error(
      `the request has ${payload.length} bytes, but the limit for forwarding is ${MAX_REQUEST_BYTES}; call the leader`,
    );
  const { type, timeoutMs, to, change, expected, force } = fromJson(payload);
  if (typeof timeoutMs === "number" && timeoutMs > 0) {
    if (type === "transfer" && (to === null || typeof to === "string")) return { type, to, timeoutMs };
    if (
      type === "changeMembership" &&
      typeof force === "boolean" &&
      (expected === null || typeof expected === "number")
    )
      return { type, change: change as MembershipChange, expected, force, timeoutMs };
  }
  throw new Error("the request has a field of the wrong type");
}

function encodeAnswer(answer: AdminAnswer): Uint8Array {
  if ("outcome" in answer) return encodeJson(answer);
  return encodeJson({ ...answer, configuration: fromJson(encodeConfiguration(answer.configuration)) });
}

/** @throws {Error} if the bytes are not an answer to this kind of request. */
function decodeAnswer({ type }: AdminRequest, bytes: Uint8Array): AdminAnswer {
  const { outcome, to, reason, index, configuration, refusal, hasBegun } = fromJson(bytes);
  if (type === "transfer") {
    const known = (["transferred", "refused", "aborted", "timedOut"] as const).find((each) => each === outcome);
    if (known !== undefined && (typeof to === "string" || (to === null && known !== "transferred")))
      return { outcome: known, to, reason: String(reason) };
  } else if (isCount(index) && (refusal === null || typeof refusal === "string")) {
    return {
      index,
      configuration: decodeConfiguration(encodeJson(configuration)),
      refusal,
      hasBegun: hasBegun !== false,
    };
  }
  throw new Error("the answer has a field of the wrong type");
}

function fromJson(bytes: Uint8Array): Record<string, unknown> {
  return { ...(JSON.parse(new TextDecoder().decode(bytes)) as object) };
}
