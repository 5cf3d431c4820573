import type { Proposal } from "./proposal.js";

/** The first bytes of a kind of command; null stands for any byte. The engine may run in a thread that has no codec. */
export type CommandPattern = readonly (number | null)[];

/**
 * Keeps proposals out of a leader's log while the members try a migration. Renewals pass: they leave the tried state as
 * it is, and a holder gives its lock up without them.
 */
export class Hold {
  /** What a renewal looks like. Empty unless a trial may come. */
  renewals: readonly CommandPattern[] = [];
  private held: Proposal[] | null = null;

  get proposals(): readonly Proposal[] {
    return this.held ?? [];
  }

  begin(): void {
    this.held ??= [];
  }

  /** Returns false if the proposal may go on. */
  keep(proposal: Proposal): boolean {
    if (this.held === null || this.isRenewal(proposal)) return false;
    this.held.push(proposal);
    return true;
  }

  /** Returns the proposals that still wait. */
  end(): Proposal[] {
    const waiting = this.proposals.filter(({ isDone }) => !isDone);
    this.held = null;
    return waiting;
  }

  isRenewal({ payloads }: Proposal): boolean {
    const { renewals } = this;
    return renewals.length > 0 && payloads.every((payload) => renewals.some((pattern) => matches(payload, pattern)));
  }
}

function matches(payload: Uint8Array, pattern: CommandPattern): boolean {
  return pattern.every((byte, at) => byte === null || byte === payload[at]);
}
