import type { Entry, LogIndex, Term } from "../core/entry.js";
import type { ProposalOutcome, ProposeInput } from "../core/turn.js";
import { OverloadedError, ProposalIndeterminateError, ProposalRejectedError } from "../errors.js";
import { ClientCall, type InterruptReason } from "./call.js";
import type { Applied } from "./raft-node.js";
import type { TurnLoop } from "./turn-loop.js";

/** One `propose` call. */
export class Proposal extends ClientCall<Applied<unknown>> {
  readonly operation = "propose";
  /**
   * - `queued`: the command waits for the next turn.
   * - `submitted`: the current turn has handed the command to the core.
   * - `appended`: this node, as leader, has appended the command to its log.
   * - `forwarded`: this node has sent the command to the leader.
   */
  stage: "queued" | "submitted" | "appended" | "forwarded" = "queued";

  constructor(
    readonly payload: Uint8Array,
    startedAt: number,
    timeoutMs: number,
  ) {
    super(startedAt, timeoutMs);
  }

  /**
   * Rejects the call early. If the command has left the queue, it may still take effect. Then the error is a
   * ProposalIndeterminateError.
   */
  override interrupt(reason: InterruptReason, cause?: unknown): void {
    if (this.stage === "queued") super.interrupt(reason, cause);
    else this.reject(new ProposalIndeterminateError(reason, cause === undefined ? undefined : { cause }));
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
 *     queued → (a turn begins) → submitted → (the core accepts) → appended → (the state machine applies) → settled
 *
 * If the core refuses some proposals of a batch, `settle` returns them.
 */
export class ProposalTable {
  /** Batches that wait for the next turn, oldest first. */
  private queued: Proposal[][] = [];
  /**
   * The batch that new proposals are added to: the last one in `queued`. If it is null, the next proposal begins a new
   * batch.
   */
  private openBatch: Proposal[] | null = null;
  private submitted: (readonly Proposal[])[] = [];
  /**
   * Batches that this node has appended to its log, oldest first. Two batches may have the same indexes if another
   * leader truncated this node's log, and this node then became leader again.
   */
  private appended: AppendedBatch[] = [];
  private size = 0;

  constructor(
    private readonly loop: Pick<TurnLoop, "enqueue" | "report">,
    private readonly maxPending: number,
  ) {}

  /** How many proposals are in the table. */
  get count(): number {
    return this.size;
  }

  /** Queues a proposal for the next turn, or rejects it if `maxPending` proposals are already pending. */
  add(proposal: Proposal): void {
    if (this.size >= this.maxPending)
      return proposal.reject(new OverloadedError("maxPendingProposals", this.maxPending));
    this.size += 1;
    if (this.openBatch === null) {
      this.openBatch = [];
      this.queued.push(this.openBatch);
      this.loop.enqueue(() => this.submitBatch());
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
    const batch = this.queued.shift() ?? [];
    if (this.queued.length === 0) this.openBatch = null;
    const proposals = batch.some(isDone) ? batch.filter((proposal) => !proposal.isDone) : batch;
    this.size -= batch.length - proposals.length;
    this.submitted.push(proposals);
    const payloads: Uint8Array[] = [];
    let hasRemoteCaller = false;
    for (const proposal of proposals) {
      proposal.stage = "submitted";
      payloads.push(proposal.payload);
      hasRemoteCaller ||= proposal.isRemote;
    }
    return { type: "propose", payloads, hasRemoteCaller };
  }

  /** Processes the core's decision about the oldest submitted batch. Returns the proposals that the core refused. */
  settle({ accepted, firstIndex, term }: ProposalOutcome): readonly Proposal[] {
    const batch = this.submitted.shift() ?? [];
    const proposals = accepted === batch.length ? batch : batch.slice(0, accepted);
    if (accepted > 0) this.appended.push({ first: firstIndex, term, proposals });
    for (const proposal of proposals) proposal.stage = "appended";
    this.size -= batch.length - accepted;
    return batch.slice(accepted);
  }

  /**
   * Settles the proposals whose indexes are in `range`, after the state machine has applied these entries. A proposal
   * has succeeded if the entry at its index has the term of the proposal. Otherwise another leader has committed a
   * different entry at this index.
   *
   * If a new leader removes a proposal's entry from this node's log, the proposal stays pending until an entry at the
   * same index is applied. Until then, another node may still have the removed entry and commit it (paper, figure 8).
   * @param term the node's current term, for the events.
   */
  applied(range: AppliedRange, now: number, term: Term): void {
    if (this.appended.length === 0) return;
    const from = range.entries[0]?.index ?? 0;
    const to = from + range.entries.length - 1;
    let oldestStart = now;
    let committed = 0;
    let superseded = 0;
    for (const batch of this.appended) {
      const end = Math.min(to, lastIndexOf(batch));
      for (let index = Math.max(from, batch.first); index <= end; index += 1) {
        const proposal = batch.proposals[index - batch.first];
        if (proposal === undefined || proposal.isDone) continue;
        if (range.entries[index - from]?.term === batch.term) {
          committed += 1;
          if (proposal.startedAt < oldestStart) oldestStart = proposal.startedAt;
          proposal.resolve({ index, term: batch.term, value: range.results[index - from] });
        } else {
          superseded += 1;
          proposal.reject(new ProposalRejectedError("another leader committed a different entry in its place"));
        }
      }
    }
    if (committed > 0)
      this.loop.report({ type: "ProposalsCommitted", term, count: committed, commitMs: now - oldestStart });
    if (superseded > 0) this.loop.report({ type: "ProposalsDropped", term, count: superseded, reason: "superseded" });
    this.forgetThrough(to, term);
  }

  /**
   * Removes the batches that end at or before `index`. If a proposal in these batches is still pending, a snapshot has
   * replaced its entry. The outcome of this proposal is unknown, so it is rejected with ProposalIndeterminateError.
   */
  forgetThrough(index: LogIndex, term: Term): void {
    let lost = 0;
    this.keepBatches((batch) => {
      if (lastIndexOf(batch) > index) return true;
      for (const proposal of batch.proposals) {
        if (proposal.isDone) continue;
        lost += 1;
        proposal.reject(new ProposalIndeterminateError("leadershipLost"));
      }
      return false;
    });
    if (lost > 0) this.loop.report({ type: "ProposalsDropped", term, count: lost, reason: "indeterminate" });
  }

  /**
   * Removes appended batches whose proposals are all settled. `forgetThrough` alone is not enough: after a loss of
   * leadership, the new log may be shorter and never reach the indexes of these batches.
   */
  forgetDone(): void {
    this.keepBatches(({ proposals }) => !proposals.every(isDone));
  }

  /** All proposals in the table, including some that are already settled. */
  *values(): Generator<Proposal> {
    for (const batch of this.queued) yield* batch;
    for (const batch of this.submitted) yield* batch;
    for (const { proposals } of this.appended) yield* proposals;
  }

  private keepBatches(isKept: (batch: AppendedBatch) => boolean): void {
    this.appended = this.appended.filter((batch) => {
      const keep = isKept(batch);
      if (!keep) this.size -= batch.proposals.length;
      return keep;
    });
  }
}

function lastIndexOf({ first, proposals }: AppendedBatch): LogIndex {
  return first + proposals.length - 1;
}

function isDone(proposal: Proposal): boolean {
  return proposal.isDone;
}
