import type { RaftCore } from "../../../core/raft.js";
import { hasMinFormat } from "../../../core/versions.js";
import type { Proposal } from "./proposal.js";

/**
 * Keeps this node's own proposals out of the log until every member has reported `MIN_FORMAT`. A member of an earlier
 * release would stop at such an entry, or skip it. The proposals that other members forward are in their own formats.
 */
export class FormatHold {
  /** They stay within the limits of their node, and keep their deadlines. */
  proposals: Proposal[] = [];

  constructor(private readonly core: Pick<RaftCore, "configuration" | "founding" | "leaderId">) {}

  /** A proposal also waits behind those that are not released yet, so that it can't overtake them. */
  holds({ isRemote }: Proposal): boolean {
    return !isRemote && (this.proposals.length > 0 || !hasMinFormat(this.core.configuration));
  }

  /** Returns the proposals that may go on now. */
  release(): readonly Proposal[] {
    return hasMinFormat(this.core.configuration) ? this.proposals.splice(0) : [];
  }

  /** Returns the proposals that have waited for a leader whose cluster this empty node has not joined after all. */
  abandon(): readonly Proposal[] {
    const { founding, leaderId } = this.core;
    return founding !== null && leaderId === null ? this.proposals.splice(0) : [];
  }

  forgetDone(): void {
    this.proposals = this.proposals.filter(({ isDone }) => !isDone);
  }
}
