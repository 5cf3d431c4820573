import { isEqual } from "../../../base/codec/patch.js";
import { DivergedError } from "../../../base/errors.js";
import type { ForwardReply, ForwardRequest } from "../../../base/ports.js";
import { requestOn } from "../../../base/side-channels.js";
import { isMember } from "../../../core/configuration.js";
import type { LogIndex, NodeId, Term } from "../../../core/entry.js";
import type { Applier } from "../applier.js";
import type { ClientCalls } from "../calls/client-calls.js";
import type { NodeContext } from "../context.js";
import type { SnapshotKeeper } from "../snapshots/keeper.js";
import type { TurnLoop } from "../turn-loop.js";
import { type Note, noteText, type SharedDigest } from "./note.js";
import type { ComparisonOrder, StateInspector, ReplayFinding, VerdictSummary } from "./port.js";
import { NO_STANDING, type SnapshotSources } from "./sources.js";
import { describeOutvoted, describeSuspension } from "../../../events/comparison-text.js";

/** A message begins with `TAG`, and the index of its check as a float64; 0 if it is no check. */
const HEAD_BYTES = 9;
/** A first byte of 0 would mean joined commands (`calls/joined-commands.ts`). */
const TAG = 1;
const MAX_MESSAGE_BYTES = 64 << 10;
/** Time for a verdict. A leader that needs this member for its majority gives none before the member has caught up. */
const SNAPSHOT_DELAY_MS = 10_000;

interface LinkParts {
  /** Null if the state machine can't be compared. A node's thread has a proxy even then. */
  readonly inspector: StateInspector | null;
  readonly loop: Pick<TurnLoop, "enqueue" | "finish" | "report">;
  readonly applier: Applier;
  readonly calls: ClientCalls;
  readonly keeper: Pick<SnapshotKeeper, "applied" | "suspension">;
  readonly sources: SnapshotSources;
  readonly isStrict: boolean;
  /** See the event `SqliteVersionsChanged`. */
  readonly versionConflict: () => string | null;
  /** Called when `noteText` or `trouble` may have changed. */
  readonly onNote: () => void;
}

/**
 * Serves the comparison of states: carries its messages, and stops the state machine at the index of a check.
 *
 * A check is no entry. The leader names the last index of its log, and its message travels ahead of all later entries. So
 * a member has not passed that index yet, unless the transport reorders; that member then stays unchecked. Checks
 * therefore write nothing, need no format, and work on a full disk.
 */
export class ComparisonLink {
  /** `note` as storage keeps it. */
  noteText: string | undefined;
  private readonly startedAt: number;
  private isDamaged = false;
  /** True until a node that has started without data gets its first entries. */
  private isEmpty: boolean;
  private wantsState = false;
  /** The latest check that had to wait for its index. */
  private awaited: { readonly index: LogIndex; readonly payload: Uint8Array } | null = null;
  private hold: { readonly term: Term; readonly cancel: () => void } | null = null;

  constructor(
    private readonly node: Pick<NodeContext, "clock" | "core" | "transport">,
    private readonly parts: LinkParts,
    private note: Note,
    finding: ReplayFinding,
  ) {
    this.noteText = noteText(note);
    this.startedAt = node.clock.now();
    this.isEmpty = parts.inspector !== null && node.core.lastIndex === 0;
    const replay = { isReplayChanged: finding !== "unchanged", isSuspended: finding === "contradictory" };
    parts.sources.follow({ ...NO_STANDING, ...replay, isOutvoted: note.isOutvoted });
    this.refuseCallsIfUnfit();
  }

  /** What is wrong with this node's state; null if nothing is known. */
  get trouble(): "outvoted" | "damaged" | null {
    if (this.parts.sources.isSuspended || (this.parts.isStrict && this.note.isOutvoted)) return "outvoted";
    return this.isDamaged ? "damaged" : null;
  }

  /**
   * True while a suspended member ignores the leader's snapshot. That would replace the entries which show the edit, so
   * the next start with the same code would serve.
   */
  get putsOffSnapshots(): boolean {
    return this.parts.sources.isSuspended && this.node.clock.now() - this.startedAt < SNAPSHOT_DELAY_MS;
  }

  /** After a changed replay, only a check replaces the digest (`ReplayCheck.isBuiltOn`). */
  rememberFinal(digest: SharedDigest): void {
    if (!this.parts.sources.isReplayChanged) this.remember({ ...this.note, digest });
  }

  carryOut(order: ComparisonOrder): void {
    switch (order.type) {
      case "send":
        return this.send(order.to, 0, order.payload);
      case "check":
        if (!this.node.core.isLeader) return;
        if (order.holdMs > 0) this.beginHold(order.holdMs);
        return this.send(order.to, this.node.core.lastIndex, order.payload);
      case "release":
        return this.release(order.command);
      case "renewals":
        this.parts.calls.hold.renewals = order.patterns;
        return;
      case "remember":
        return this.remember({ ...this.note, digest: order.digest });
      case "unbind":
        return this.unbind();
      case "summary":
        return this.follow(order.summary);
      case "newState":
        return order.isConfirmed ? this.endNewness() : this.wantState(this.note.isNew);
      case "replaceState":
        return this.parts.sources.replaceState(order.peer);
      case "handOver":
        return this.parts.sources.handOver(order.to);
      case "damage":
        this.isDamaged = order.isDamaged;
        return this.parts.onNote();
      case "report":
        return this.parts.loop.report({ ...order.event, term: this.node.core.term });
      default:
        return order satisfies never;
    }
  }

  /** Takes a message of another member. `lib/node/comparison` checks what it says. */
  handle(from: NodeId, message: ForwardRequest | ForwardReply): void {
    const { core } = this.node;
    if (message.type === "forwardReply" || core.isForeign(message) || !isMember(core.configuration, from)) return;
    const { payload } = message;
    if (payload.length < HEAD_BYTES || payload.length > MAX_MESSAGE_BYTES) return;
    const index = new DataView(payload.buffer, payload.byteOffset, HEAD_BYTES).getFloat64(1);
    if (index === 0 || (from === core.leaderId && Number.isSafeInteger(index)))
      this.deliver(from, index, payload.subarray(HEAD_BYTES));
  }

  /** Called in each turn. */
  settle(): void {
    const { core } = this.node;
    if (this.hold !== null && !(core.isLeader && core.term === this.hold.term)) this.release(null);
    if (!this.isEmpty || core.lastIndex === 0) return;
    this.isEmpty = false;
    // Only a founder has a vote from its first entry on.
    if (!core.hasVote && core.snapshot === null) this.remember({ ...this.note, isNew: true });
  }

  /** Called when this member has the state of another one, or the same. */
  endNewness(): void {
    this.wantState(false);
    this.remember({ ...this.note, isNew: false });
  }

  /** Lets the commands that are held back go on. */
  release(command: Uint8Array | null): void {
    if (this.hold === null) return;
    this.hold.cancel();
    this.hold = null;
    this.parts.calls.release(command);
  }

  /** Called when the node ends. Its calls end with it. */
  close(): void {
    this.hold?.cancel();
  }

  private wantState(isWanted: boolean): void {
    if (isWanted !== this.wantsState) this.parts.loop.enqueue({ type: "wantsState", isWanted });
    this.wantsState = isWanted;
  }

  private beginHold(ms: number): void {
    const { clock, core } = this.node;
    this.hold?.cancel();
    this.hold = { term: core.term, cancel: clock.schedule(ms, () => this.release(null)) };
    this.parts.calls.hold.begin();
    this.parts.loop.finish(); // appends the commands that were queued before
  }

  private send(members: readonly NodeId[], index: LogIndex, body: Uint8Array): void {
    const { core, transport } = this.node;
    const payload = new Uint8Array(HEAD_BYTES + body.length);
    payload[0] = TAG;
    new DataView(payload.buffer).setFloat64(1, index);
    payload.set(body, HEAD_BYTES);
    const fits = payload.length <= Math.min(MAX_MESSAGE_BYTES, transport.maxPayloadBytes ?? Infinity);
    for (const to of members) if (to !== core.id && fits) transport.send(to, requestOn("comparison", payload));
    if (members.includes(core.id)) this.deliver(core.id, index, body);
  }

  private deliver(from: NodeId, index: LogIndex, payload: Uint8Array): void {
    const { applier, inspector, keeper } = this.parts;
    const deliver = (at: LogIndex | null): void => {
      const { isNew, differedThrough } = this.note;
      inspector?.deliver({ from, payload, index: at, past: { isNew, differedThrough } });
    };
    if (index === 0 || inspector === null) return deliver(null);
    const applied = keeper.applied.index;
    // A check that is sent again names a later index if locks were renewed. A slow member would never reach it.
    if (this.awaited?.index === applier.stop?.index && isEqual(this.awaited?.payload, payload, 0)) return;
    if (this.node.core.restoring !== null || index < Math.max(applied, applier.begunThrough)) deliver(null);
    else if (index === applied) deliver(index);
    else {
      this.awaited = { index, payload };
      applier.stop = { index, onReached: () => deliver(index) };
    }
  }

  private follow(summary: VerdictSummary): void {
    const differedThrough = Math.max(summary.differedThrough, this.note.differedThrough);
    this.parts.sources.follow({ ...summary, differedThrough });
    this.remember({ ...this.note, isOutvoted: summary.isOutvoted, differedThrough }, summary.isSuspended);
  }

  private unbind(): void {
    const { digest } = this.note;
    if (digest?.isBinding === true) this.remember({ ...this.note, digest: { ...digest, isBinding: false } });
  }

  private remember(note: Note, isSuspended = false): void {
    const text = noteText(note);
    if (text === this.noteText && !isSuspended) return; // the note has no field for a suspension
    this.noteText = text;
    this.note = note;
    this.refuseCallsIfUnfit();
    this.parts.onNote();
  }

  private refuseCallsIfUnfit(): void {
    const { calls, keeper, sources, versionConflict } = this.parts;
    if (sources.isSuspended) keeper.suspension ??= new DivergedError(describeSuspension(this.node.core.id));
    const isOutvoted = this.trouble === "outvoted";
    const outvoted = isOutvoted ? new DivergedError(describeOutvoted(this.node.core.id, versionConflict())) : null;
    calls.refuseDiverged(keeper.suspension ?? outvoted);
  }
}
