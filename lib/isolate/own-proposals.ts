import { ProposalIndeterminateError } from "../base/errors.js";
import type { Committed } from "../base/ports.js";
import type { LogIndex, Term } from "../core/entry.js";
import { Proposal } from "../engine/calls/proposals.js";
import type { ApplyRun } from "./messages.js";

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
