import { OverloadedError, ProposalIndeterminateError, TimeoutError } from "../../../lib/index.js";
import type { Bank } from "./releases.js";

/** A member may refuse a write as overloaded, but no other call, and only after one of its writes has timed out. */
export class Overloads {
  private readonly slowBanks = new WeakSet<Bank>();
  private readonly refusals = new Set<unknown>();

  /** Passes on the outcome of a write. */
  async watch<T>(bank: Bank, write: Promise<T>): Promise<T> {
    try {
      return await write;
    } catch (error) {
      if (isTimeout(error)) this.slowBanks.add(bank);
      if (isShed(error) && this.slowBanks.has(bank)) this.refusals.add(error);
      throw error;
    }
  }

  explains(error: unknown): boolean {
    return this.refusals.has(error);
  }
}

function isTimeout(error: unknown): boolean {
  return error instanceof TimeoutError || (error instanceof ProposalIndeterminateError && error.reason === "timeout");
}

function isShed(error: unknown): boolean {
  return error instanceof OverloadedError && error.resource === "the queue of writes";
}
