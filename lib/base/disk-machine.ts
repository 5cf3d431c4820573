import type { LogIndex } from "../core/entry.js";
import type { Committed } from "./ports.js";

/**
 * A state machine that keeps its state in a database of its own (thesis §5.2). Pass it to `onDisk`. A restart goes on
 * where the database stands, and the whole state is copied only for a peer or a backup. Like a `StateMachine`, it must
 * be deterministic.
 *
 * The **mark** is a short ASCII text by which the node knows whose database this is, and how far it has got. Store the
 * latest one in the database, in the same transaction as the state that it describes, and don't interpret it.
 *
 * The node calls `open` first and `close` last. It calls `apply`, `results`, `sync` and `restore` one at a time. If
 * one of them throws, the node stops. So throw every error of the disk, and never return it as a command's result:
 * the command has succeeded on the other nodes.
 *
 * A method must have finished its work when it returns, or when its promise resolves. The node can't notice work that
 * goes on afterwards; `diskMachineSuite` looks for it.
 *
 * Keep the database in `<dataDir>/state`, so that it is moved and deleted together with the log.
 *
 * `C` is the type of a command, `R` of its result, `Q` of a query, `A` of its answer.
 */
export interface DiskMachine<C, R, Q = never, A = never> {
  /**
   * Opens or creates the database. The node has locked its data directory by then. May be called again after `close`.
   * @returns the stored mark, or null if there is none. Without a mark, the state must be the initial one.
   */
  open(): string | null | Promise<string | null>;
  /**
   * Applies commands in log order and returns one result for each, in the same order. To refuse a command, return the
   * refusal as its result. The batch is never empty, and its indexes may have gaps.
   *
   * The effects, the results (if there is `results`) and `mark` must be stored in one transaction. It need not be
   * durable: a crash may lose any number of the latest transactions since `sync`, and the node then applies them again
   * at its next start. It can't notice a loss while it runs, as when a database server restarts and a pool reconnects. So
   * with a server, let each transaction of `apply` and `sync` throw unless it replaces the mark that you stored last.
   */
  apply(batch: readonly Committed<C>[], mark: string): readonly R[] | Promise<readonly R[]>;
  /**
   * Returns the results that `apply` has returned for the commands at these indexes, in the same order. Throw if one is
   * missing. `withSessions` requires this method: after a restart, it answers the retries of clients with these
   * results. The node asks only for indexes above the latest `keepResultsAfter`, and above the latest `restore`.
   */
  results?(indexes: readonly LogIndex[]): readonly R[] | Promise<readonly R[]>;
  /**
   * Stores `mark`, then makes it and all earlier transactions durable, even against a loss of power. Afterwards the
   * node deletes the log that has led to this state.
   * @param keepResultsAfter the results of commands up to and including this index may be deleted.
   */
  sync(mark: string, keepResultsAfter: LogIndex): void | Promise<void>;
  /** Like `StateMachine.prepare`. May be called while the database is closed. */
  prepare?(command: C): C;
  /**
   * Answers a query from the current state without changing it. The node doesn't wait for an asynchronous answer, so
   * `apply`, `restore` and `close` may begin meanwhile.
   */
  query?(query: Q): A | Promise<A>;
  /** Like `StateMachine.comparable`. Never called during `apply` or `restore`. */
  comparable?(from?: unknown): { readonly data: unknown; readonly next?: unknown };
  /**
   * Returns the whole state, as bytes, which need contain neither the mark nor the results. Without `copiesState`, `apply`
   * waits until the node has read them; `sync` never does. The node can't notice a stream that ends too early;
   * `diskMachineSuite` does.
   *
   * The node reads one snapshot at a time. It reads to the end or calls the iterator's `return`, always after at least
   * one `next`, and before it calls `snapshot`, `restore` or `close`.
   */
  snapshot(): AsyncIterable<Uint8Array>;
  /** Like `StateMachine.copiesState`. A `snapshot` that begins a read transaction at once keeps that promise. */
  readonly copiesState?: boolean | undefined;
  /**
   * Replaces the whole state with the bytes of a `snapshot`, which may be another node's, and stores `mark` with it. No
   * earlier result is needed afterwards. If `chunks` throws, reject. A chunk may end at any byte.
   *
   * The new state need not be durable before the next `sync`. But a crash or an error must leave one of three things:
   * the old state with its mark, the initial state without a mark, or the whole new state with `mark`.
   */
  restore(chunks: AsyncIterable<Uint8Array>, mark: string): Promise<void>;
  /** Closes the database. Called once for each `open` that has succeeded, also after a refused start or an error. */
  close(): void | Promise<void>;
}
