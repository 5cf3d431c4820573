/** A transaction that the program has not declared: a list of statements. `plain/` makes them. */
import { RaftError } from "../../../base/errors.js";
import { fieldsOf } from "../../../base/fields.js";
import { estimateBytes } from "../../pending-bytes.js";
import { codeOf, reasonOf } from "../driver.js";
import { OF_THE_DATA, type Recording } from "./recording.js";

/**
 * Only a member can make this command. What comes from a client, a timer or a will must pass `callOf`, which takes
 * nothing but an array with a declared name. The log never has the command itself, only its `Effect`.
 */
export interface SqlBatch {
  readonly kind: "batch";
  readonly statements: readonly (readonly [text: string, values: readonly unknown[]])[];
  /** The most rows in the result of each statement, and about the most bytes in all results. Default: no bounds. */
  readonly bounds?: { readonly rows: number; readonly bytes: number };
  /** True if a statement that only reads ends at its first row. */
  readonly isFirstEnough?: boolean;
  /** True if an error says which statement has failed. Otherwise it has just SQLite's text, which libraries parse. */
  readonly isScript?: boolean;
}

/** A tuple, because the log has it. It ends after the rowid if the statement has no columns. */
export type StatementResult = readonly [
  changes: number,
  lastRowid: number | bigint,
  columns?: readonly string[],
  rows?: readonly (readonly unknown[])[],
  isCut?: boolean,
];

export function isSqlBatch(command: unknown): command is SqlBatch {
  return fieldsOf(command)["kind"] === "batch";
}

/** The batch in a command of the sessions; null for all other commands. */
export function sqlBatchIn(sessionCommand: unknown): SqlBatch | null {
  const { command } = fieldsOf(sessionCommand);
  return isSqlBatch(command) ? command : null;
}

export function runStatements(
  { statements, bounds, isFirstEnough = false, isScript }: SqlBatch,
  target: Pick<Recording, "execute" | "lastRowid">,
): StatementResult[] {
  let bytesLeft = bounds?.bytes ?? Infinity;
  const fits = (part: unknown): boolean => (bytesLeft -= estimateBytes(part)) >= 0;
  return statements.map(([text, values], at) => {
    const hadRoom = bytesLeft >= 0;
    let seen = 0;
    const keeps = bounds && ((row: unknown): boolean => (seen += 1) <= bounds.rows && fits(row));
    const shape = { isRaw: true, needsColumns: true, isFirstEnough, keeps };
    try {
      const { changes, columns, rows } = target.execute(text, values, shape);
      if (columns === undefined) return [changes, target.lastRowid];
      if (bounds !== undefined) bytesLeft -= estimateBytes(columns);
      return [changes, target.lastRowid, hadRoom ? columns : [], rows as unknown[][], seen > rows.length];
    } catch (error) {
      throw isScript === true ? inScript(error, at, statements.length) : error;
    }
  });
}

/** Returns the error to throw for that of one of `count` statements. */
export function inScript(cause: unknown, at: number, count: number): unknown {
  if (count === 1 || !isOfStatement(cause)) return cause;
  const code = codeOf(cause);
  return Object.assign(new Error(`statement ${at + 1}: ${reasonOf(cause)}`, { cause }), code === "" ? {} : { code });
}

/** False for a failure of the member or its disk. */
export function isOfStatement(error: unknown): boolean {
  const code = codeOf(error);
  return code === "" ? !(error instanceof RaftError) : OF_THE_DATA.test(code);
}
