import { isDeepStrictEqual } from "node:util";
import { distinctUntilChanged, endWith, filter, ignoreElements, map, type Observable, takeUntil } from "rxjs";
import type { CallOptions, ReadOptions } from "../base/call.js";
import { ActionRefusedError, ConfigError, RaftError } from "../base/errors.js";
import { guardedLike } from "../events/internals.js";
import type { Dispatched, DispatchOptions } from "../store/interface.js";
import type { NoQueries } from "../store/queries/interface.js";
import {
  type ActionsOptions,
  type CommittedAction,
  ReplicatedStore,
  type ReplicatedStoreParts,
} from "../store/store.js";
import { callOf, isCall } from "./entries.js";
import type { ActionOf, ArgumentsOf, Program, Sql, SqliteState, Transactions } from "./program.js";

/** A transaction, or a migration that it needs, has thrown an error with this message, and has had no effect. */
export class TransactionRefusedError extends RaftError {
  override readonly name = "TransactionRefusedError";
  override readonly code = "RAFT_TRANSACTION_REFUSED";
}

type ResultOf<T extends Transactions> = ReturnType<T[keyof T]>;

/** What the store needs of the database. */
interface SqliteParts {
  readonly program: Program;
  readonly machine: { readonly sql: Sql; readonly isOpen: boolean; readonly current: Observable<unknown> };
  readonly migrate: (version: number, options: CallOptions) => Promise<void>;
  /** Waits for the first migration. Resolves with the options for the time that is left. */
  readonly whenCreated: (options: ReadOptions) => Promise<ReadOptions>;
}

/**
 * A SQLite database as a store. An action is the name of a transaction and its arguments, and `state` has only the
 * version of the schema. Everything in rxraft that takes a store or a node takes it too.
 */
export class SqliteStore<T extends Transactions = Transactions, Q = NoQueries> extends ReplicatedStore<
  SqliteState,
  ActionOf<T>,
  ResultOf<T>,
  Q
> {
  /** @internal */
  constructor(
    parts: ReplicatedStoreParts<SqliteState, ActionOf<T>>,
    private readonly sqlite: SqliteParts,
  ) {
    super(parts);
  }

  /**
   * Runs a transaction on every member, exactly once, and resolves with its result. First waits for the migration of its
   * `since`. For a time limit, a key or a lock, use `dispatch([name, ...args], options)`.
   * @throws {TransactionRefusedError} in place of an `ActionRefusedError`. Also throws the other errors of `dispatch`.
   */
  async run<Name extends keyof T & string>(name: Name, ...args: ArgumentsOf<T[Name]>): Promise<ReturnType<T[Name]>> {
    const dispatched = await this.dispatch([name, ...args] as unknown as ActionOf<T>).catch(asTransactionRefused);
    return (dispatched as { readonly value?: unknown }).value as ReturnType<T[Name]>;
  }

  /**
   * Runs a transaction like `run`, with the options and errors of every store's `dispatch`.
   * @throws {ConfigError} if this member has no transaction of that name.
   */
  override async dispatch(action: ActionOf<T>, options?: DispatchOptions): Promise<Dispatched<ResultOf<T>>> {
    callOf(this.sqlite.program, action); // only an action may pass, never a ready-made entry
    return super.dispatch(action, options);
  }

  /** Calls `query` on this member. By default, it sees the first migration, and every transaction that was acknowledged before. */
  override read<A>(query: (sql: Sql) => A, options?: ReadOptions): Promise<Awaited<A>>;
  /** Returns `{ version }`, like the `read` of every store. */
  override read(options?: ReadOptions): Promise<SqliteState>;
  override async read(first?: ((sql: Sql) => unknown) | ReadOptions, second?: ReadOptions): Promise<unknown> {
    const [query, given = {}] = typeof first === "function" ? [first, second] : [undefined, first];
    // Every query begins with a read, and would find no tables in a new cluster.
    const mustWait = this.state.value.version === 0 && given?.consistency !== "stale" && this.sqlite.machine.isOpen;
    return this.node.read(query as never, mustWait ? await this.sqlite.whenCreated(given) : given);
  }

  /** Emits the answer of this member's database, and again whenever it changes. Is guarded and ends like `state`. */
  live<A>(query: (sql: Sql) => A): Observable<A> {
    const { machine } = this.sqlite;
    const answers = machine.current.pipe(
      filter(() => machine.isOpen),
      map(() => query(machine.sql)),
      distinctUntilChanged<A>(isDeepStrictEqual),
      takeUntil(this.state.pipe(ignoreElements(), endWith(null))),
    );
    return guardedLike(this.metrics, answers);
  }

  /**
   * Resolves once this member's database has had this many migrations. The leader logs them by itself, but only this call
   * makes it try a refused text again. Without a `timeoutMs`, it waits as long as the node runs.
   * @throws {TransactionRefusedError} if a migration is refused.
   */
  async migrate(version: number, options: CallOptions = {}): Promise<void> {
    const { length } = this.sqlite.program.migrations;
    if (!Number.isInteger(version) || version < 0 || version > length)
      throw new ConfigError([{ option: "version", value: version, allowed: `a whole number from 0 to ${length}` }]);
    await this.sqlite.migrate(version, options).catch(asTransactionRefused);
  }

  override actions(options?: ActionsOptions): Observable<CommittedAction<ActionOf<T>>> {
    return super.actions(options).pipe(
      map(({ action, ...position }) => ({ ...position, action: actionIn(action) })),
      filter((each): each is CommittedAction<ActionOf<T>> & typeof each => each.action !== null),
    );
  }
}

function actionIn(entry: unknown): unknown {
  return isCall(entry) && entry.name !== null ? [entry.name, ...entry.args] : null;
}

function asTransactionRefused(error: unknown): never {
  if (!(error instanceof ActionRefusedError)) throw error;
  throw new TransactionRefusedError(error.reason, "cause" in error ? { cause: error.cause } : {});
}
