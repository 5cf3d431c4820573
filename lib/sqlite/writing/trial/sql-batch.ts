/** Recognises and runs a transaction that the program has not declared: a list of statements. */
import { RaftError } from "../../../base/errors.js";
import { fieldsOf } from "../../../base/fields.js";
import { estimateBytes } from "../../../store/pending-bytes.js";
import { codeOf, reasonOf } from "../../base/driver.js";
import { adviceOnExport, isExport, KEEP_HIGHEST_SEQUENCES, SchemaChangeError } from "../../text/export-script.js";
import type { SqlBatch, StatementResult } from "../../base/plain-sql.js";
import { quoted, wordsOf } from "../../text/syntax.js";
import { HeapBudget } from "./heap-budget.js";
import { OF_THE_DATA, type Recording } from "../../statements/recording.js";
import { RowGuard } from "./row-guard.js";
import { copyText } from "../../../base/copy-text.js";

/** SQLite's error may quote a value of any size, and the log gets the error of a write. */
const MAX_ERROR_LENGTH = 64 << 10;
/** A program that does nothing has about five steps. That of `CREATE TABLE … AS` may have enough to fill the heap. */
const MAX_IDLE_STEPS = 100;

const SEQUENCE_TABLE = "SELECT 1 FROM sqlite_schema WHERE name = 'sqlite_sequence'";
const CASCADING_PARENTS = `
  SELECT name, sql FROM sqlite_schema WHERE type = 'table' AND name COLLATE NOCASE IN (
    SELECT keys."table" FROM sqlite_schema AS child, pragma_foreign_key_list(child.name) AS keys
    WHERE child.type = 'table' AND keys.on_delete NOT IN ('NO ACTION', 'RESTRICT'))`;

export function isSqlBatch(command: unknown): command is SqlBatch {
  return fieldsOf(command)["kind"] === "batch";
}

/** The batch in a command of the sessions; null for all other commands. */
export function sqlBatchIn(sessionCommand: unknown): SqlBatch | null {
  const { command } = fieldsOf(sessionCommand);
  return isSqlBatch(command) ? command : null;
}

/** An export needs no pragma, because `.dump --data-only` and many browsers write none. */
export function mayDefer(batch: SqlBatch): boolean {
  return batch.statements.some(([, , directive]) => directive === "beginDeferral") || isExport(batch);
}

/** @param defer turns the deferral of foreign keys on or off. Without it, each statement checks them. */
export function runStatements(
  batch: SqlBatch,
  target: Pick<Recording, "execute" | "lastRowid">,
  defer?: (isOn: boolean) => void,
): StatementResult[] {
  const { statements, bounds, isFirstEnough = false } = batch;
  let bytesLeft = bounds?.bytes ?? Infinity;
  let seen = 0;
  const fits = (row: unknown): boolean => (bytesLeft -= estimateBytes(row)) >= 0;
  const guard = bytesLeft < Infinity ? new RowGuard(() => (seen += 1)) : undefined;
  const hasRoomFor = guard === undefined ? new HeapBudget().addRow : fits;
  const keeps = (row: unknown): boolean => (seen += 1) <= (bounds?.rows ?? Infinity) && hasRoomFor(row);
  const shape = { isRaw: true, needsColumns: true, isFirstEnough, keeps, guard };
  const setsSequences =
    statements.some(([, , directive]) => directive === "setSequence") &&
    target.execute(SEQUENCE_TABLE, []).rows.length > 0;
  defer?.(isExport(batch));
  const results = statements.map(([text, values, directive], at): StatementResult => {
    const hadRoom = bytesLeft >= 0;
    seen = 0;
    try {
      if (directive === "requireExisting") requireExisting(text, target.execute);
      if (directive === "requireNoCascade") requireNoCascade(target.execute);
      if (directive === "beginDeferral" || directive === "endDeferral") defer?.(directive === "beginDeferral");
      if (directive !== undefined && !(directive === "setSequence" && setsSequences)) return [0, target.lastRowid];
      const { changes, columns, rows } = target.execute(text, values, shape);
      if (columns === undefined) return [changes, target.lastRowid];
      if (bounds !== undefined) bytesLeft -= estimateBytes(columns);
      return [changes, target.lastRowid, hadRoom ? columns : [], rows as unknown[][], seen > rows.length];
    } catch (thrown) {
      throw inBatch(shortened(thrown), at, batch);
    }
  });
  if (setsSequences) target.execute(KEEP_HIGHEST_SEQUENCES, []);
  defer?.(false);
  return results;
}

/** SQLite checks the syntax and looks for the name. Its program reloads the schema only if it has created something. */
function requireExisting(text: string, execute: Recording["execute"]): void {
  let steps = 0;
  const { rows } = execute(`EXPLAIN ${text}`, [], { isRaw: true, keeps: () => (steps += 1) <= MAX_IDLE_STEPS });
  if (steps > MAX_IDLE_STEPS || (rows as unknown[][]).some(([, opcode]) => opcode === "ParseSchema"))
    throw new SchemaChangeError("CREATE");
}

/** An insert that replaces an old row deletes it, which cascades unless foreign keys are really off. */
function requireNoCascade(execute: Recording["execute"]): void {
  for (const { name, sql } of execute(CASCADING_PARENTS, []).rows as { name: string; sql: string }[]) {
    const replaces = [...wordsOf(sql)].join(" ").includes(" ON CONFLICT REPLACE ");
    if (replaces && execute(`SELECT 1 FROM ${quoted(name)} LIMIT 1`, []).rows.length > 0)
      throw new Error(
        `foreign keys stay on, and ${name} has rows and ON CONFLICT REPLACE, so an insert into it could cascade to their children; remove the pragma if you accept that`,
      );
  }
}

function shortened(error: unknown): unknown {
  const code = codeOf(error);
  if (!OF_THE_DATA.test(code) || reasonOf(error).length <= MAX_ERROR_LENGTH) return error;
  // A mere slice would keep the whole message in memory.
  return Object.assign(new Error(`${copyText(reasonOf(error).slice(0, MAX_ERROR_LENGTH))}…`), { code });
}

/** Returns the error to throw for that of the statement at this position. */
export function inBatch(cause: unknown, at: number, batch: Omit<SqlBatch, "kind">): unknown {
  if (batch.isScript !== true || batch.statements.length === 1 || !isOfStatement(cause)) return cause;
  const advice = isExport(batch) ? adviceOnExport(cause) : "";
  const code = codeOf(cause);
  return Object.assign(
    new Error(`statement ${at + 1}: ${reasonOf(cause)}${advice}`, { cause }),
    code === "" ? {} : { code },
  );
}

/** False for a failure of the member or its disk. */
export function isOfStatement(error: unknown): boolean {
  const code = codeOf(error);
  return code === "" ? !(error instanceof RaftError) : OF_THE_DATA.test(code);
}
