import { membersOf } from "../../core/configuration.js";
import type { Context } from "./context.js";
import type { Verdict } from "./messages.js";

const MAX_FAILURES = 3;

/** Counts the passes in a row that have failed to compare this member, and reports `statesUnchecked`. */
export class MissedPasses {
  /** True if the latest complete pass has had no answer from this member. */
  hasMissedLatest = false;
  private failures = 0;
  private isInPass = false;

  constructor(private readonly context: Pick<Context, "id" | "problems" | "resolved" | "fold">) {}

  noteCheck(): void {
    this.isInPass = true;
  }

  /** The next leader begins at the first page. */
  noteLeaderChange(): void {
    if (this.isInPass) this.endPass(true);
  }

  /** @param wasIncomparable true if this member has failed to show its state for a reason that may last. */
  noteVerdict({ comparison, heard, differedThrough }: Verdict, wasIncomparable: boolean): void {
    const { id } = this.context;
    const isInterim = heard.members.length === 0 && differedThrough === undefined;
    if (isInterim) return;
    this.hasMissedLatest = this.canBeCompared && !heard.members.includes(id);
    this.endPass(this.hasMissedLatest || (wasIncomparable && Object.hasOwn(comparison.unchecked, id)));
  }

  private get canBeCompared(): boolean {
    const { isOutdated, membership } = this.context.fold.current;
    return this.context.resolved.compare !== null && !isOutdated && membersOf(membership.effective).length > 1;
  }

  private endPass(hasFailed: boolean): void {
    const { problems } = this.context;
    this.isInPass = false;
    this.failures = hasFailed && this.canBeCompared ? this.failures + 1 : 0;
    if (this.failures >= MAX_FAILURES) problems.raise("statesUnchecked");
    else problems.clear("statesUnchecked");
  }
}
