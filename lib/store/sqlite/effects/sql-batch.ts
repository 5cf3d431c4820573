/** Recognises and runs a transaction that the program has not declared: a list of statements. */
import { RaftError } from "../../../base/errors.js";
import { fieldsOf } from "../../../base/fields.js";
import { estimateBytes } from "../../pending-bytes.js";
import { codeOf, reasonOf } from "../driver.js";
import type { SqlBatch, StatementResult } from "../plain-sql.js";
import { HeapBudget } from "./heap-budget.js";
import { OF_THE_DATA, type Recording } from "./recording.js";
import { RowGuard } from "./row-guard.js";
import { copyText } from "../../../base/copy-text.js";

/** SQLite's error may quote a value of any size, and the log gets the error of a write. */
const MAX_ERROR_LENGTH = 64 << 10;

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
  let seen = 0;
  const fits = (row: unknown): boolean => (bytesLeft -= estimateBytes(row)) >= 0;
  const guard = bytesLeft < Infinity ? new RowGuard(() => (seen += 1)) : undefined;
  const hasRoomFor = guard === undefined ? new HeapBudget().addRow : fits;
  const keeps = (row: unknown): boolean => (seen += 1) <= (bounds?.rows ?? Infinity) && hasRoomFor(row);
  const shape = { isRaw: true, needsColumns: true, isFirstEnough, keeps, guard };
  return statements.map(([text, values], at) => {
    const hadRoom = bytesLeft >= 0;
    seen = 0;
    try {
      const { changes, columns, rows } = target.execute(text, values, shape);
      if (columns === undefined) return [changes, target.lastRowid];
      if (bounds !== undefined) bytesLeft -= estimateBytes(columns);
      return [changes, target.lastRowid, hadRoom ? columns : [], rows as unknown[][], seen > rows.length];
    } catch (thrown) {
      const error = shortened(thrown);
      throw isScript === true ? inScript(error, at, statements.length) : error;
    }
  });
}

function shortened(error: unknown): unknown {
  const code = codeOf(error);
  if (!OF_THE_DATA.test(code) || reasonOf(error).length <= MAX_ERROR_LENGTH) return error;
  // A mere slice would keep the whole message in memory.
  return Object.assign(new Error(`${copyText(reasonOf(error).slice(0, MAX_ERROR_LENGTH))}…`), { code });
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
