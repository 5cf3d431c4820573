import type { Applied, ReadOptions } from "../base/call.js";
import { OverloadedError } from "../base/errors.js";
import type { Clock } from "../base/ports.js";
import { Proposal } from "../engine/calls/proposals.js";
import { PendingRead } from "../engine/calls/reads.js";
import type { NodeLimits } from "../engine/options.js";
import type { ProposalListener } from "../events/internals.js";

/** Counts the proposals and reads that the application waits for, and refuses those beyond the limits. */
export class PendingCalls {
  proposals = 0;
  bytes = 0;
  reads = 0;

  constructor(
    private readonly limits: NodeLimits,
    private readonly clock: Clock,
  ) {}

  /** @throws {OverloadedError} */
  propose(payload: Uint8Array, timeoutMs: number): Proposal {
    this.count(payload.length);
    return new CountedProposal(this, payload, this.clock.now(), timeoutMs);
  }

  /**
   * Like `propose`, but the outcome goes to `listener` instead of a promise.
   * @throws {OverloadedError}
   */
  proposeFor(listener: ProposalListener, payload: Uint8Array, startedAt: number, timeoutMs: number): Proposal {
    this.count(payload.length);
    return new ListenedProposal(this, payload, startedAt, timeoutMs, listener);
  }

  /**
   * Counts a command that waits to become a proposal, until the returned function is called.
   * @throws {OverloadedError}
   */
  reserve(bytes: number): () => void {
    this.count(bytes);
    return () => {
      this.proposals -= 1;
      this.bytes -= bytes;
    };
  }

  private count(bytes: number): void {
    const { maxPendingProposals, maxPendingBytes } = this.limits;
    if (this.proposals >= maxPendingProposals) throw new OverloadedError("maxPendingProposals", maxPendingProposals);
    if (this.bytes > 0 && this.bytes + bytes > maxPendingBytes)
      throw new OverloadedError("maxPendingBytes", maxPendingBytes);
    this.proposals += 1;
    this.bytes += bytes;
  }

  /** @throws {OverloadedError} */
  read(query: unknown, { consistency = "linearizable" }: ReadOptions, timeoutMs: number): PendingRead {
    const { maxPendingReads } = this.limits;
    if (this.reads >= maxPendingReads) throw new OverloadedError("maxPendingReads", maxPendingReads);
    this.reads += 1;
    return new CountedRead(this, query, consistency, this.clock.now(), timeoutMs);
  }
}

// Subclasses, because a callback for each call would be one more allocation.

class CountedProposal extends Proposal {
  constructor(
    private readonly pending: PendingCalls,
    payload: Uint8Array,
    startedAt: number,
    timeoutMs: number,
  ) {
    super(payload, startedAt, timeoutMs);
  }

  protected override finish(): void {
    this.pending.proposals -= 1;
    this.pending.bytes -= this.payload.length;
    super.finish();
  }
}

class ListenedProposal extends CountedProposal {
  constructor(
    pending: PendingCalls,
    payload: Uint8Array,
    startedAt: number,
    timeoutMs: number,
    private readonly listener: ProposalListener,
  ) {
    super(pending, payload, startedAt, timeoutMs);
  }

  override resolve(applied: Applied<unknown>): void {
    if (this.isDone) return;
    this.finish();
    this.listener.resolve(applied);
  }

  override reject(error: unknown): void {
    if (this.isDone) return;
    this.finish();
    this.listener.reject(error);
  }
}

class CountedRead extends PendingRead {
  constructor(
    private readonly pending: PendingCalls,
    query: unknown,
    consistency: PendingRead["consistency"],
    startedAt: number,
    timeoutMs: number,
  ) {
    super(query, consistency, startedAt, timeoutMs);
  }

  protected override finish(): void {
    this.pending.reads -= 1;
    super.finish();
  }
}
