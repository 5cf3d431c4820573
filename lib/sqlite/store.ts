import { isDeepStrictEqual } from "node:util";
import {
  concatMap,
  distinctUntilChanged,
  endWith,
  filter,
  ignoreElements,
  map,
  merge,
  type Observable,
  takeUntil,
} from "rxjs";
import { inSubscriberContext } from "../base/context-operators.js";
import { type Applied, type CallOptions, READ_OPTIONS, type ReadOptions } from "../base/call.js";
import { ConfigError } from "../base/errors.js";
import { type Limits, limitsOf } from "../base/limits.js";
import { guarded } from "../events/guard.js";
import type { Connected, StoreSettings } from "../store/connect.js";
import { refusalAt } from "../store/exceptions.js";
import type { Dispatched, DispatchOptions } from "../store/interface.js";
import type { StoreMember } from "../store/kind.js";
import type { NoQueries } from "../store/queries/interface.js";
import { shortRefusal } from "../store/sessions/refusals.js";
import type { CommandOf } from "../store/sessions/store-session.js";
import { iterable } from "../events/iteration.js";
import { type ActionsOptions, type CommittedAction, ReplicatedStore } from "../store/store.js";
import type { UserOptions } from "../store/user-option.js";
import { isKind } from "./entries/effects.js";
import { callOf, newCallOf } from "./entries/calls.js";
import type { PlainSql, StoreCalls } from "./base/plain-sql.js";
import type {
  ActionOf,
  AnyTransactions,
  ArgumentsOf,
  DatabaseTransactions,
  MemberProgram,
  Sql,
  SqliteState,
} from "./base/program.js";
import { asTransactionRefused } from "./base/refusal.js";
import { actionIn } from "./entries/transitions.js";

type ResultOf<T extends AnyTransactions> = ReturnType<T[keyof T]>;

/** A `dispatch` whose `value` has the type that the named transaction returns. */
export interface TypedDispatch<T extends AnyTransactions, Options = DispatchOptions & { readonly token?: string }> {
  dispatch<const Action extends ActionOf<T>>(
    action: Action,
    options?: Options,
  ): Promise<Applied<ReturnType<T[Action[0]]>>>;
}

/** What `openDatabase` resolves with. `T` is the type of the transactions, and `Q` of the queries. */
export type DatabaseStore<T extends AnyTransactions = DatabaseTransactions, Q = NoQueries> = TypedDispatch<
  T,
  DispatchOptions & UserOptions
> &
  SqliteStore<T, Q> & {
    /** @hidden Only the compiler knows this field. `storeHandler` adds it to the type of its clients. */
    readonly "~calls"?: TypedDispatch<T>;
    /** @hidden Only the compiler knows this field. `pipeTransitions` takes the types of the results from it. */
    readonly "~results"?: { readonly [Name in keyof T]: ReturnType<T[Name]> };
  };

/**
 * What this store needs of `databaseKind` beyond what every store needs. It doesn't name `DatabaseMember` and
 * `SqliteMachine`, because users would then need the types of the driver.
 */
export interface SqliteMember<A> extends StoreMember<SqliteState, A> {
  readonly program: MemberProgram;
  readonly machine: { readonly sql: Sql; readonly isOpen: boolean };
  readonly database: {
    readonly isWaiting: boolean;
    readonly changes: Observable<void>;
    check(): void;
    whenMigrated(limits: Limits): Promise<void>;
    migrate(version: number, limits: Limits): Promise<void>;
  };
}

/**
 * A SQLite database as a store. An action is the name of a transaction and its arguments, and `state` has only the
 * version of the schema. Everything in rxraft that takes a store or a node takes it too.
 */
export class SqliteStore<T extends AnyTransactions = DatabaseTransactions, Q = NoQueries> extends ReplicatedStore<
  SqliteState,
  ActionOf<T>,
  ResultOf<T>,
  Q
> {
  /** @internal */
  readonly plainSql: PlainSql;
  private readonly sqlite: SqliteMember<ActionOf<T>>;

  /** @internal */
  constructor(
    connected: Connected<SqliteState, ActionOf<T>, SqliteMember<ActionOf<T>>>,
    settings: StoreSettings<SqliteState>,
    plainSqlOf: (store: StoreCalls) => PlainSql,
  ) {
    super(connected, settings);
    this.sqlite = connected.member;
    this.plainSql = plainSqlOf({
      read: (query, options) => this.readSql(query, options),
      dispatch: (batch, options) => this.submit(batch as never, options),
    });
  }

  /**
   * Runs a transaction, which takes effect exactly once, and resolves with its result. First waits for the migrations
   * that it needs. For a user, a time limit, a key or a lock, use `dispatch([name, ...args], options)`.
   * @throws {TransactionRefusedError} in place of an `ActionRefusedError`. Also throws the other errors of `dispatch`.
   */
  async run<Name extends keyof T & string>(name: Name, ...args: ArgumentsOf<T[Name]>): Promise<ReturnType<T[Name]>> {
    const dispatched = await this.dispatch([name, ...args] as unknown as ActionOf<T>).catch(asTransactionRefused);
    return (dispatched as { readonly value?: unknown }).value as ReturnType<T[Name]>;
  }

  /**
   * Runs a transaction like `run`, with the options and errors of every store's `dispatch`.
   * @throws {ConfigError} if this member has no transaction of that name, or if options stand among its arguments.
   */
  override dispatch(action: ActionOf<T>, options?: DispatchOptions & UserOptions): Promise<Dispatched<ResultOf<T>>> {
    return this.node.internals.calls.count("write", async () => {
      const { program } = this.sqlite;
      // Only an action may pass, never a ready-made entry.
      const { mustReadOptions } = newCallOf(program, action, "", options !== undefined);
      return this.submit(action, options, (copy, user) => {
        if (mustReadOptions) return { ...callOf(program, copy), mustReadOptions };
        return user === "" ? copy : callOf(program, copy, user);
      });
    });
  }

  /** Calls `query` on this member. By default, it sees every transaction that was acknowledged before. */
  override read<A>(query: (sql: Sql) => A, options?: ReadOptions): Promise<Awaited<A>>;
  /** Returns `{ version }`, like the `read` of every store. */
  override read(options?: ReadOptions): Promise<SqliteState>;
  override read(first?: ((sql: Sql) => unknown) | ReadOptions, second?: ReadOptions): Promise<unknown> {
    if (typeof first !== "function") return super.read(first);
    return this.node.internals.calls.count("read", () => this.readSql(first, second));
  }

  /** Emits the answer of this member's database, and again whenever it changes. Is guarded and ends like `state`. */
  live<A>(query: (sql: Sql) => A): Observable<A> {
    const answers = merge(this.sqlite.current, this.sqlite.database.changes).pipe(
      inSubscriberContext,
      concatMap(() => this.answerNow(query)),
      distinctUntilChanged<A>(isDeepStrictEqual),
      takeUntil(this.state.pipe(ignoreElements(), endWith(null))),
    );
    return guarded(answers, this.node.internals.failures);
  }

  /**
   * Resolves once this member's database has had this many migrations. The members log them by themselves, but only this
   * call makes them try a refused text again. Without a `timeoutMs`, it waits as long as the node runs.
   * @throws {TransactionRefusedError} if a migration is refused.
   */
  async migrate(version: number, options: CallOptions = {}): Promise<void> {
    const { length } = this.sqlite.program.migrations;
    if (!Number.isInteger(version) || version < 0 || version > length)
      throw new ConfigError([{ option: "version", value: version, allowed: `a whole number from 0 to ${length}` }]);
    await this.sqlite.database
      .migrate(version, limitsOf("upgrade", options, Infinity, this.node.internals.clock))
      .catch(asTransactionRefused);
  }

  override actions(options: ActionsOptions = {}): Observable<CommittedAction<ActionOf<T>>> {
    const read = (given: ActionsOptions): Observable<CommittedAction<ActionOf<T>>> =>
      super.actions(given).pipe(
        map((each) => ({ ...each, ...loggedRefusalIn(each), action: actionIn(each.action) })),
        filter((each): each is CommittedAction<ActionOf<T>> & typeof each => each.action !== null),
      );
    return iterable(read, options);
  }

  /** @internal */
  protected override readState(options?: ReadOptions): Promise<SqliteState> {
    return this.readSql(() => this.state.value, options);
  }

  private async readSql<A>(query: (sql: Sql) => A, given: ReadOptions = {}): Promise<A> {
    const { database, machine } = this.sqlite;
    const { clock, limits: ofNode } = this.node.internals;
    const checked = (sql: Sql): A => {
      database.check();
      return query(sql);
    };
    const read = (options: ReadOptions): Promise<A> => this.settings.read(checked as never, options) as Promise<A>;
    // Every query begins with a read, so it waits here.
    if (!database.isWaiting || !machine.isOpen) return read(given);
    const limits = limitsOf("read", given, ofNode.requestTimeoutMs, clock, READ_OPTIONS);
    await database.whenMigrated(limits);
    return read({ ...given, timeoutMs: Math.max(1, limits.deadline - clock.now()) });
  }

  private submit(
    action: ActionOf<T>,
    options: DispatchOptions & UserOptions = {},
    commandOf?: CommandOf<ActionOf<T>>,
  ): Promise<Dispatched<ResultOf<T>>> {
    return new Promise((resolve, reject) => this.session.dispatch(action, options, { resolve, reject }, commandOf));
  }

  /** Returns no answer before the migrations. */
  private answerNow<A>(query: (sql: Sql) => A): A[] {
    const { machine, database } = this.sqlite;
    if (!machine.isOpen || database.isWaiting) return [];
    database.check();
    try {
      return [query(machine.sql)];
    } catch (error) {
      if (this.sqlite.needsMigration(error)) return [];
      throw error;
    }
  }
}

/** An entry of `openDatabase` has its outcome, however old it is. */
function loggedRefusalIn({ action: entry, index }: CommittedAction<unknown>): Pick<CommittedAction<never>, "refusal"> {
  if (!isKind("effect", entry) || entry.outcome.ok) return {};
  return { refusal: shortRefusal(refusalAt(entry.outcome.message, index)) };
}
