/** What a store knows of plain SQL. Users' compilers and `rxraft/ops` load this file, so it imports nothing of the driver. */
import type { CallOptions } from "../../base/call.js";
import { fieldsOf } from "../../base/fields.js";
import type { DispatchOptions } from "../../store/interface.js";
import type { UserOptions } from "../../store/user-option.js";

/**
 * Runs the statements of `d1Of` and of `rxraft sql` on a member. If a statement is not allowed or fails, the error is a
 * `TransactionRefusedError`, and the batch has had no effect.
 */
export interface PlainSql {
  plan(statements: SqlBatch["statements"], options?: Omit<SqlBatch, "kind" | "statements">): Plan;
  /** A batch that writes is one transaction, and any other is one linearizable read. Throws like `dispatch` or `read`. */
  run(plan: Plan, options: DispatchOptions & UserOptions): Promise<StatementResult[]>;
  /** Returns what `run` would, but logs nothing, and leaves the rows as they are. */
  dryRun(plan: Plan, options: CallOptions): Promise<StatementResult[]>;
}

/** A batch whose statements are all allowed. */
export interface Plan {
  readonly batch: SqlBatch;
  readonly writes: boolean;
}

/**
 * Only a member can make this command. What comes from a client, a timer or a will must pass `callOf`, which takes
 * nothing but an array with a declared name. The log never has the command itself, only its `Effect`.
 */
export interface SqlBatch {
  readonly kind: "batch";
  readonly statements: readonly (readonly [text: string, values: readonly unknown[], directive?: Directive])[];
  /** The most rows in the result of each statement, and about the most bytes in all results. Default: no bounds. */
  readonly bounds?: { readonly rows: number; readonly bytes: number };
  /** True if a statement that only reads ends at its first row. */
  readonly isFirstEnough?: boolean;
  /** True if an error says which statement has failed. Otherwise it has just SQLite's text, which libraries parse. */
  readonly isScript?: boolean;
}

/** How a statement runs, unless SQLite simply gets it. */
export type Directive =
  /** It has no effect here. */
  | "skip"
  /** `PRAGMA defer_foreign_keys` */
  | "beginDeferral"
  | "endDeferral"
  /** `CREATE … IF NOT EXISTS`, which is refused if it would create something. */
  | "requireExisting"
  /** An export's `PRAGMA foreign_keys = OFF`, which is refused if an insert could cascade. */
  | "requireNoCascade"
  /** An export's write to `sqlite_sequence`, which is skipped if no table has AUTOINCREMENT. */
  | "setSequence";

/** A tuple, because the log has it. It ends after the rowid if the statement has no columns. */
export type StatementResult = readonly [
  changes: number,
  lastRowid: number | bigint,
  columns?: readonly string[],
  rows?: readonly (readonly unknown[])[],
  isCut?: boolean,
];

export interface StoreCalls {
  read<A>(query: () => A, options: CallOptions): Promise<A>;
  dispatch(batch: SqlBatch, options: DispatchOptions & UserOptions): Promise<object>;
}

/** Null unless the store is from `openDatabase`. */
export function plainSqlOf(store: unknown): PlainSql | null {
  return (fieldsOf(store)["plainSql"] as PlainSql | null | undefined) ?? null;
}
