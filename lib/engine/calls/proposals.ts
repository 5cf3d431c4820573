import { type Applied, ClientCall, type InterruptReason } from "../../base/call.js";
import { CommandTooLargeError, ProposalIndeterminateError, ProposalRejectedError } from "../../base/errors.js";
import { EMPTY_PAYLOAD, type Entry, type LogIndex, type Term } from "../../core/entry.js";
import { Queue } from "../../core/queue.js";
import type { ProposalOutcome, ProposeInput } from "../../core/turn.js";
import type { NodeLimits } from "../options.js";
import type { TurnLoop } from "../turn-loop.js";

/** One `propose` call. */
export class Proposal extends ClientCall<Applied<unknown>> {
  readonly operation = "propose";
  /**
   * - `queued`: the command waits for the next turn, or is waiting to be forwarded.
   * - `submitted`: the current turn has handed the command to the core.
   * - `forwarded`: this node has sent the command to the leader.
   * - `appended`: the leader has appended the command to its log, and this node knows its index.
   */
  stage: "queued" | "submitted" | "appended" | "forwarded" = "queued";
  /** The caller's W3C trace context, which a forwarded proposal carries to the leader. */
  traceparent: string | null = null;

  constructor(
    public payload: Uint8Array,
    startedAt: number,
    timeoutMs: number,
  ) {
    super(startedAt, timeoutMs);
  }

  /** Records that the leader has appended the command at `index` in `term`. */
  markAppended(_index: LogIndex, _term: Term): void {
    this.stage = "appended";
  }

  /**
   * In any stage other than `queued`, the command may still take effect. The error is then a
   * ProposalIndeterminateError.
   */
  override errorFor(reason: InterruptReason, cause?: unknown, diagnosis?: string): unknown {
    if (this.stage === "queued") return super.errorFor(reason, cause, diagnosis);
    return new ProposalIndeterminateError(reason, cause === undefined ? { diagnosis } : { cause });
  }

  /** A table may hold an aborted proposal for a while. Its command must not take memory beyond `maxPendingBytes`. */
  protected override finish(): void {
    super.finish();
    this.payload = EMPTY_PAYLOAD;
  }
}

/**
 * Consecutive entries that the state machine has applied, and one result for each entry. The result is undefined if the
 * entry is not a command.
 */
export interface AppliedRange {
  readonly entries: readonly Entry[];
  readonly results: readonly unknown[];
}

/** Proposals that were appended together in `term`. Their entries have the indexes `first`, `first + 1`, and so on. */
interface AppendedBatch {
  readonly first: LogIndex;
  readonly term: Term;
  readonly proposals: readonly Proposal[];
}

/**
 * The pending proposals of this node. Proposals that are made between two turns form a batch, unless `sealBatch` ends
 * the batch earlier. A batch moves through three lists:
 *
 *     queued → (a turn begins) → submitted → (the core accepts) → appended
 *
 * Once the state machine has applied the entries, `applied` gives the callers their results and removes the batch.
 *
 * If the core refuses some proposals of a batch, `settle` returns them. A follower forwards such proposals to the
 * leader. When the leader replies with their log positions, `expect` puts them into this table's `appended` list. So
 * every caller gets its result from the state machine of its own node.
 */
export class ProposalTable {
  /** The number of proposals in the table. */
  count = 0;
  /** Batches that wait for the next turn, oldest first. */
  private readonly queued = new Queue<Proposal[]>();
  /**
   * The batch that new proposals are added to: the last one in `queued`. If it is null, the next proposal begins a new
   * batch.
   */
  private openBatch: Proposal[] | null = null;
  private readonly submitted = new Queue<readonly Proposal[]>();
  /**
   * Batches that a leader has appended, ordered by term and then by index. Batches from different terms may have the
   * same indexes, because a new leader can overwrite uncommitted entries.
   */
  private appended = new Queue<AppendedBatch>();

  constructor(
    private readonly node: {
      readonly core: { readonly term: Term };
      readonly loop: Pick<TurnLoop, "enqueue" | "report">;
    },
  ) {}

  /** True if no proposal is pending. Must be cheap, because `stop()` calls it after every result. */
  isDrained(): boolean {
    while (this.appended.first?.proposals.every(isDone) === true) this.release(this.appended.shift()?.proposals ?? []);
    return this.count === 0;
  }

  /**
   * Queues a proposal for the next turn. This node's own proposals never share a batch with proposals that other nodes
   * have forwarded here (`isRemote`).
   */
  add(proposal: Proposal): void {
    this.count += 1;
    if (this.openBatch?.[0]?.isRemote !== proposal.isRemote) {
      this.openBatch = [];
      this.queued.push(this.openBatch);
      this.node.loop.enqueue(() => this.submitBatch());
    }
    this.openBatch.push(proposal);
  }

  /**
   * Ends the current batch of proposals. Call this before you enqueue another input, such as `stepDown`. Otherwise
   * later proposals would join the batch and overtake that input.
   */
  sealBatch(): void {
    this.openBatch = null;
  }

  /**
   * Called when a turn begins. Returns the oldest batch as an input for the core, without proposals that have already
   * ended, for example by a timeout.
   */
  private submitBatch(): ProposeInput {
    let proposals = this.queued.shift() ?? [];
    if (this.queued.length === 0) this.openBatch = null;
    if (proposals.some(isDone)) {
      this.release(proposals.filter(isDone));
      proposals = proposals.filter((proposal) => !proposal.isDone);
    }
    this.submitted.push(proposals);
    for (const proposal of proposals) proposal.stage = "submitted";
    const payloads = proposals.map(({ payload }) => payload);
    return { type: "propose", payloads, hasRemoteCaller: proposals[0]?.isRemote === true, canForward: true };
  }

  /** Processes the core's decision about the oldest submitted batch. Returns the proposals that the core refused. */
  settle({ accepted, firstIndex, term }: ProposalOutcome): readonly Proposal[] {
    const batch = this.submitted.shift() ?? [];
    const proposals = accepted === batch.length ? batch : batch.slice(0, accepted);
    const refused = batch.slice(accepted);
    proposals.forEach((proposal, at) => proposal.markAppended(firstIndex + at, term));
    if (proposals[0]?.isRemote === false) this.appended.push({ first: firstIndex, term, proposals });
    else this.release(proposals); // forwarded by followers, which wait for the results themselves
    this.release(refused);
    return refused;
  }

  /** Adds a proposal that this node has forwarded. The leader has appended it at the index `first` in `term`. */
  expect(proposal: Proposal, first: LogIndex, term: Term): void {
    this.count += 1;
    proposal.markAppended(first, term);
    // Insert in sorted order, because a transport may reorder the leader's replies.
    this.appended.insert({ first, term, proposals: [proposal] }, (a, b) => a.term - b.term || a.first - b.first);
    this.node.loop.report({ type: "ProposalsAccepted", term: this.node.core.term, count: 1, first });
  }

  /**
   * Settles proposals after the state machine has applied `range`. A proposal appended at index i in term t has
   * succeeded if the applied entry i has term t, and has failed otherwise. The failure is known sooner if an applied
   * entry before i has a term above t: terms in a log never decrease, so entry i can no longer have term t.
   *
   * A proposal does not fail just because a new leader removes its entry from this node's log. Another node may still
   * have the entry and commit it (paper, figure 8).
   */
  applied({ entries, results }: AppliedRange, now: number): void {
    const last = entries[entries.length - 1];
    if (last === undefined || this.appended.length === 0) return;
    const from = last.index + 1 - entries.length;
    let oldestStart = now;
    let committed = 0;
    let superseded = 0;
    let refusal: Error | undefined;
    for (let batch = this.appended.first; batch !== undefined; batch = this.appended.first) {
      const { first, term, proposals } = batch;
      const decided = term < last.term ? proposals.length : Math.min(proposals.length, last.index + 1 - first);
      for (let at = Math.max(0, from - first); at < decided; at += 1) {
        const proposal = proposals[at];
        const index = first + at;
        if (proposal === undefined || proposal.isDone) continue;
        if (entries[index - from]?.term === term) {
          committed += 1;
          if (proposal.startedAt < oldestStart) oldestStart = proposal.startedAt;
          proposal.resolve({ index, term, value: results[index - from] });
        } else {
          superseded += 1;
          proposal.reject((refusal ??= new ProposalRejectedError("another leader committed different entries")));
        }
      }
      if (decided < proposals.length) break;
      if (first < from) this.abandon(proposals, () => new ProposalIndeterminateError("resultLost"));
      this.release(proposals);
      this.appended.shift();
    }
    const { core, loop } = this.node;
    const { term } = core;
    if (committed > 0) loop.report({ type: "ProposalsCommitted", term, count: committed, commitMs: now - oldestStart });
    if (superseded > 0) loop.report({ type: "ProposalsDropped", term, count: superseded, reason: "superseded" });
  }

  /**
   * Rejects the proposals that were appended at or before `index`, because this node will never have their results. For
   * example, a snapshot has replaced their entries.
   */
  abandonThrough(index: LogIndex, reason: ProposalIndeterminateError["reason"]): void {
    let error: Error | undefined;
    for (const { first, proposals } of this.appended)
      if (first <= index)
        this.abandon(proposals.slice(0, index + 1 - first), () => (error ??= new ProposalIndeterminateError(reason)));
    this.forgetDone();
  }

  /** Removes appended batches whose proposals are all settled, for example by a timeout. */
  forgetDone(): void {
    const batches = this.appended;
    this.appended = new Queue();
    for (const batch of batches) {
      if (batch.proposals.every(isDone)) this.release(batch.proposals);
      else this.appended.push(batch);
    }
  }

  /** All proposals in the table, including some that are already settled. */
  *values(): Generator<Proposal> {
    for (const batch of this.queued) yield* batch;
    for (const batch of this.submitted) yield* batch;
    for (const { proposals } of this.appended) yield* proposals;
  }

  private abandon(proposals: readonly Proposal[], errorOf: () => Error): void {
    const pending = proposals.filter((proposal) => !proposal.isDone);
    if (pending.length === 0) return;
    const error = errorOf();
    for (const proposal of pending) proposal.reject(error);
    const { core, loop } = this.node;
    loop.report({ type: "ProposalsDropped", term: core.term, count: pending.length, reason: "indeterminate" });
  }

  private release(proposals: readonly Proposal[]): void {
    this.count -= proposals.length;
  }
}

/** @throws {CommandTooLargeError} if the encoded command is longer than `maxCommandBytes`. */
export function checkCommandSize({ length }: Uint8Array, { maxCommandBytes }: NodeLimits): void {
  if (length > maxCommandBytes) throw new CommandTooLargeError(length, maxCommandBytes);
}

function isDone(proposal: Proposal): boolean {
  return proposal.isDone;
}
