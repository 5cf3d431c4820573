import { ActionRefusedError, RaftError } from "../../base/errors.js";

/**
 * A transaction, a migration or plain SQL has failed with this message, and has had no effect. It is also an instance of
 * `ActionRefusedError`, so one handler serves `run` and `dispatch`.
 */
export class TransactionRefusedError extends RaftError {
  override readonly name = "TransactionRefusedError";
  override readonly code = "RAFT_TRANSACTION_REFUSED";

  /** The message, as in an `ActionRefusedError`. */
  get reason(): string {
    return this.message;
  }
}
// It can't extend that class, whose `name` and `code` have literal types.
Object.setPrototypeOf(TransactionRefusedError.prototype, ActionRefusedError.prototype);

export function asTransactionRefused(error: unknown): never {
  if (!(error instanceof ActionRefusedError)) throw error;
  throw new TransactionRefusedError(error.reason, "cause" in error ? { cause: error.cause } : {});
}
