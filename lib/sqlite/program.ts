/** What an application gives to `openSqlite`. */

/** Runs one statement and returns its rows. In sql`… ${value}`, the value is a parameter, never a part of the text. */
export type Sql = <Row>(text: TemplateStringsArray, ...values: unknown[]) => Row[];

/** What a transaction may use besides its arguments. Every member gets the same. */
export interface Context {
  readonly sql: Sql;
  /** The time that a majority of the voters' clocks had reached at the proposal, in ms since 1970. It never falls. */
  readonly now: number;
  /** A random UUID. */
  readonly seed: string;
  /** The `user` of the client's grant; "" for a role and for a member. */
  readonly user: string;
}

export type Transactions = Readonly<Record<string, (context: Context, ...args: never[]) => unknown>>;

export interface Program<T extends Transactions = Transactions> {
  /** The SQL that leads to version 1, 2, 3 … Add to the end. The log gets each text once every member has it. */
  readonly migrations: readonly string[];
  /** Synchronous functions, by name. One that throws has no effect. Arguments and results are plain data. */
  readonly transactions: T;
  /** The version that has brought each transaction. Default 1. For a new transaction, add a migration, if only "". */
  readonly since?: { readonly [Name in keyof NoInfer<T>]?: number };
}

export type ArgumentsOf<F> = F extends (context: never, ...args: infer Args) => unknown ? Args : never;

/** The name of a transaction, and its arguments. */
export type ActionOf<T> = { [Name in keyof T & string]: readonly [Name, ...ArgumentsOf<T[Name]>] }[keyof T & string];

export interface SqliteState {
  /** The number of migrations that the database has had. */
  readonly version: number;
}
