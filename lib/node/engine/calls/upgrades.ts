import { scheduleLimit } from "../../../base/calendar.js";
import { PendingCall } from "../../../base/call.js";
import { encodeJson } from "../../../base/chunks.js";
import { OverloadedError, StoppedError, TimeoutError } from "../../../base/errors.js";
import type { CallSignal, ForwardReply, ForwardRequest } from "../../../base/ports.js";
import { replyOn, requestOn } from "../../../base/side-channels.js";
import { isMember, isVersions, type Versions } from "../../../core/configuration.js";
import { isValidId, type NodeId } from "../../../core/entry.js";
import type { TurnOutput } from "../../../core/turn.js";
import { covers, MIN_FORMAT, NO_VERSIONS, REPORT_INTERVAL_MS, versionsOf } from "../../../core/versions.js";
import { RULES } from "../../../events/problems/rules.js";
import { describeAwaited } from "../../../events/problems/state-rules.js";
import type { NodeContext } from "../context.js";
import { ProblemList } from "../problem-list.js";

/** Asks the cluster to agree on at least these versions. */
export interface UpgradeRequest {
  readonly type: "upgrade";
  readonly needed: Versions;
  /** The name of the waiting call, for its error. */
  readonly operation: string;
  readonly timeoutMs: number;
}

export const MIN_VERSIONS: Versions = Object.freeze({ machine: 0, format: MIN_FORMAT });

const MAX_REPORT_BYTES = 64 << 10;

/**
 * Tells the leader which versions this node reads, and which ones it waits for: `MIN_FORMAT`, and those that its callers
 * need. The leader's core decides (`core/versions.ts`). The leader answers with the members that hold them back.
 */
export class Upgrades {
  private readonly waiting = new Map<PendingCall<Versions>, Versions>();
  /** The versions that this node asks for; null if they must be worked out anew. */
  private wanted: Versions | null = NO_VERSIONS;
  private agreed = NO_VERSIONS;
  private last: { readonly to: NodeId; readonly at: number; readonly wanted: Versions } | null = null;
  /** The current leader's latest answer. */
  private heldBackBy: readonly NodeId[] | null = null;
  /** Since when this member has had a leader, but not `MIN_FORMAT`; Infinity unless it waits for that. */
  private blockedSince = Infinity;
  private readonly problems: ProblemList;

  constructor(
    private readonly node: Pick<NodeContext, "clock" | "core" | "limits" | "loop" | "transport">,
    private readonly own: Versions,
    private readonly diagnoseCluster: () => string,
  ) {
    this.problems = new ProblemList(node, "upgradeBlocked");
  }

  /** Resolves with the agreed versions, once they include the needed ones. */
  async agreeOn({ needed, operation, timeoutMs }: UpgradeRequest, signal: CallSignal | undefined): Promise<Versions> {
    const { clock, limits } = this.node;
    if (covers(this.agreed, needed)) return this.agreed;
    if (this.waiting.size >= limits.maxPendingProposals)
      throw new OverloadedError("maxPendingProposals", limits.maxPendingProposals);
    const call = new PendingCall<Versions>(clock.now(), timeoutMs);
    const { promise } = call;
    const cancelTimer = scheduleLimit(clock, timeoutMs, () =>
      call.reject(new TimeoutError(operation, timeoutMs, { diagnosis: this.diagnose(needed) })),
    );
    this.waiting.set(call, needed);
    call.whenDone(() => {
      cancelTimer();
      this.waiting.delete(call);
      this.wanted = null;
      // If nobody waits, nothing may rise any more. So withdraw the wish at once.
      if (this.waiting.size === 0) this.reportIfDue(clock.now());
    });
    if (signal !== undefined) call.watch(signal, () => call.reject(signal.reason));
    this.wanted = null;
    if (this.waiting.size === 1) this.reportIfDue(clock.now());
    return promise;
  }

  /** Called in each turn before its messages are sent, so that a report arrives before the answer that it belongs to. */
  settle({ messages }: TurnOutput, now: number): void {
    const { core } = this.node;
    const agreed = versionsOf(core.committedMembership.configuration);
    if (agreed !== this.agreed) {
      this.agreed = agreed;
      this.wanted = null;
      for (const [call, needed] of this.waiting) if (covers(agreed, needed)) call.resolve(agreed);
    }
    if (core.committedMembership.index === 0) this.reportToFounder(messages);
    this.reportIfDue(now);
    if (this.blockedSince < Infinity || this.agreed.format < MIN_FORMAT) this.reportBlocked(now);
  }

  /** Takes a report, or the leader's answer. Ignores what it can't read: silence raises no version. */
  handle(from: NodeId, message: ForwardRequest | ForwardReply): void {
    const { core, loop, transport } = this.node;
    if (core.isForeign(message)) return;
    if (message.type === "forwardReply") {
      const { heldBackBy } = message.outcome.ok ? fromJson(message.outcome.value) : {};
      if (from === core.leaderId && isIdList(heldBackBy)) this.heldBackBy = heldBackBy;
      return;
    }
    if (!isMember(core.founding?.configuration ?? core.configuration, from)) return;
    const { type, own, wanted } = fromJson(message.payload);
    if (type !== "versions" || !isVersions(own) || !isVersions(wanted))
      return loop.report({ type: "MessageRejected", term: core.term, from, reason: "a malformed report of versions" });
    loop.enqueue({ type: "versionReport", from, own, wanted });
    if (!core.isLeader || covers(NO_VERSIONS, wanted)) return;
    // The core has not seen this report yet. Its sender reads what it asks for.
    const value = encodeJson({ heldBackBy: core.membersBelow(wanted).filter((id) => id !== from) });
    transport.send(from, replyOn("versions", { index: 0, term: core.term }, value));
  }

  end(state: "stopped" | "failed"): void {
    for (const call of this.waiting.keys()) call.reject(new StoppedError(state));
  }

  /** The founder whose id sorts first writes the first configuration. A node without `peers` doesn't know which that is. */
  private reportToFounder(messages: TurnOutput["messages"]): void {
    const first = this.node.core.founding?.configuration.voters[0];
    for (const { to, message } of messages)
      if (message.type === "introduction" && to === (first ?? to)) this.send(to, NO_VERSIONS);
  }

  private reportIfDue(now: number): void {
    const { core, loop } = this.node;
    const { leaderId } = core;
    if (leaderId !== this.last?.to) this.last = this.heldBackBy = null;
    if (leaderId === null) return;
    this.wanted ??= this.nextWanted();
    const wanted = this.lacksMinFormat ? { ...this.wanted, format: MIN_FORMAT } : this.wanted;
    const lastWanted = this.last?.wanted ?? NO_VERSIONS;
    if (covers(wanted, lastWanted) && covers(lastWanted, wanted)) {
      const hasWish = !covers(NO_VERSIONS, wanted);
      if (now < (this.last?.at ?? -Infinity) + (hasWish ? REPORT_INTERVAL_MS / 4 : REPORT_INTERVAL_MS)) return;
      if (!hasWish && (core.isLeader || !core.isReportNeeded)) return;
    }
    this.last = { to: leaderId, at: now, wanted };
    if (!core.isLeader) return this.send(leaderId, wanted);
    loop.enqueue({ type: "versionReport", from: core.id, own: this.own, wanted });
  }

  /** The next step for each number, so that a call which needs a high version does not hold up the others. */
  private nextWanted(): Versions {
    const next = (kind: keyof Versions): number => {
      let lowest = Infinity;
      for (const needed of this.waiting.values())
        if (needed[kind] > this.agreed[kind]) lowest = Math.min(lowest, needed[kind]);
      return lowest === Infinity ? 0 : lowest;
    };
    return { machine: next("machine"), format: next("format") };
  }

  /** An empty node doesn't know the format of its cluster yet. */
  private get lacksMinFormat(): boolean {
    return this.agreed.format < MIN_FORMAT && this.node.core.committedMembership.index > 0;
  }

  private reportBlocked(now: number): void {
    const { core } = this.node;
    const { leaderId } = core;
    if (!this.lacksMinFormat || leaderId === null) {
      this.blockedSince = Infinity;
      if (!this.problems.isEmpty) this.problems.replace([]);
      return;
    }
    this.blockedSince = Math.min(this.blockedSince, now);
    if (now - this.blockedSince < (RULES.upgradeBlocked.afterMs ?? 0)) return;
    const awaited = this.membersBelow(MIN_VERSIONS) ?? [leaderId];
    this.problems.replace(awaited.length === 0 ? [] : [{ cause: describeAwaited(awaited) }]);
  }

  /** Null if the leader has not answered. */
  private membersBelow(needed: Versions): readonly NodeId[] | null {
    const { core } = this.node;
    return core.isLeader ? core.membersBelow(needed) : this.heldBackBy;
  }

  private send(to: NodeId, wanted: Versions): void {
    const payload = encodeJson({ type: "versions", own: this.own, wanted });
    this.node.transport.send(to, requestOn("versions", payload, REPORT_INTERVAL_MS));
  }

  /** Says why the cluster has not agreed on these versions. */
  diagnose(needed: Versions): string {
    const { core } = this.node;
    const what =
      needed.machine > this.agreed.machine
        ? `version ${needed.machine} of the application`
        : `format ${needed.format} of rxraft`;
    const need = `the call needs ${what} on every member`;
    // A new cluster agrees on its versions too, so name them only if a member may lack them.
    if (core.leaderId === null || !isMember(core.configuration, core.id)) return this.diagnoseCluster();
    const members = this.membersBelow(needed);
    if (members === null)
      return `${need}, but the leader ${core.leaderId} does not answer; upgrade its rxraft, or check the connection`;
    if (members.length === 0) return this.diagnoseCluster();
    return `${need}, but ${members.join(", ")} did not report it; upgrade or start each of them, or remove a member that is gone for good`;
  }
}

function isIdList(value: unknown): value is NodeId[] {
  return Array.isArray(value) && value.every((id) => typeof id === "string" && isValidId(id));
}

/** Returns no fields for bytes that are too long or no JSON, so that the caller's checks fail. */
function fromJson(bytes: Uint8Array): Record<string, unknown> {
  if (bytes.length > MAX_REPORT_BYTES) return {};
  try {
    return { ...(JSON.parse(new TextDecoder().decode(bytes)) as object) };
  } catch {
    return {};
  }
}
