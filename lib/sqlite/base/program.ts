/** What an application gives to `openDatabase`. */

/** Runs one statement and returns its rows. In sql`… ${value}`, the value is a parameter, never a part of the text. */
export type Sql = <Row>(text: TemplateStringsArray, ...values: unknown[]) => Row[];

/** What every transaction may use besides its arguments. */
export interface Context {
  readonly sql: Sql;
  /** The time that a majority of the voters' clocks had reached at the proposal, in ms since 1970. It never falls. */
  readonly now: number;
  /** A random UUID. */
  readonly seed: string;
  /** The `user` of the client's grant or of a member's call. Otherwise "", as for a role and a timer. */
  readonly user: string;
}

/** The first argument of a transaction of `openDatabase`. Its functions work only while the transaction runs. */
export interface TransactionContext<Orm = unknown> extends Context {
  /** What the option `orm` has returned. */
  readonly orm: Orm;
  /** Stands for the store that has made the call, for as long as its session lasts. 0 for a timer. */
  readonly client: number;
  /**
   * Sets a timer: the transaction that `action` names runs once, when `now` has reached `time`. Replaces the timer or
   * will of that name.
   * @throws if this member has no such transaction, the arguments are not plain data, or the timers have no room.
   */
  at(this: void, name: string, time: number, action: readonly [transaction: string, ...args: unknown[]]): void;
  /** Like `at`, but makes a will: the transaction runs when the client has stopped, or has been silent for 10 s. */
  whenGone(this: void, name: string, action: readonly [transaction: string, ...args: unknown[]]): void;
  /** Removes the timer or will of that name, if there is one. */
  cancel(this: void, name: string): void;
}

/** The first argument of a query of `openDatabase`. */
export type QueryContext<Orm = unknown> = Pick<TransactionContext<Orm>, "sql" | "orm" | "user">;

type TransactionsWith<C> = Readonly<Record<string, (context: C, ...args: never[]) => unknown>>;

export type DatabaseTransactions<Orm = unknown> = TransactionsWith<TransactionContext<Orm>>;
export type AnyTransactions = TransactionsWith<never>;

/** The program, as a member keeps it. */
export interface MemberProgram {
  readonly migrations: readonly string[];
  readonly transactions: AnyTransactions;
  readonly orm?: ((connection: never) => unknown) | undefined;
  readonly timerMigrations?: Readonly<Record<number, (action: never, name: string) => unknown>>;
  readonly pureQueries?: boolean;
}

export type ArgumentsOf<F> = F extends (context: never, ...args: infer Args) => unknown ? Args : never;

/** The name of a transaction, and its arguments. */
export type ActionOf<T> = { [Name in keyof T & string]: readonly [Name, ...ArgumentsOf<T[Name]>] }[keyof T & string];

export interface SqliteState {
  /** The number of migrations that the database has had. */
  readonly version: number;
}
