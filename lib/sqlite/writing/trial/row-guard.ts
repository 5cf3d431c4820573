import type { Statement } from "better-sqlite3";
import { codeOf, type Database, reasonOf } from "../../base/driver.js";
import { hasWord, quoted, tokensOf, wordsOf } from "../../text/syntax.js";
import { heapLimit } from "./heap-budget.js";
import { type Executed, execute, narrowed, type Shape, StatementCache } from "../../statements/execute.js";

/** SQL has no `throw`, but the error for a wrong JSON path quotes that path. */
const TOO_LARGE = "rxraft: the row is too large";
/** For a heap without a limit. */
const MAX_ROW_BYTES = 1 << 30;

/** A statement with the check of its rows. A write has that check as a further, first column. */
interface Guarded {
  readonly statement: Statement;
  readonly columns: string[];
}

/**
 * Runs the statements of one batch so that no row exhausts the heap. The driver turns a whole row into strings before
 * anybody can look at its size, and doesn't offer SQLite's limits. So SQLite itself measures the text of each row.
 */
export class RowGuard {
  /** A string may need two bytes for each of these. */
  private readonly maxBytes = Math.floor(Math.min(heapLimit() / 6, MAX_ROW_BYTES));
  private guarded: StatementCache<Guarded | null> | null = null;

  /** @param onCut called when a read ends at a row that is too large. */
  constructor(private readonly onCut: () => void) {}

  /** Like `execute`, for raw rows. @throws {RangeError} if a write returns a row that is too large. */
  execute(original: Statement, values: readonly unknown[], { keeps = () => true }: Shape = {}): Executed {
    this.guarded ??= new StatementCache((text) => this.prepare(original.database, text));
    const guarded = this.guarded.get(original.source);
    if (guarded === null) return execute(original, values, { isRaw: true, needsColumns: true, keeps });
    const { statement, columns } = guarded;
    const rows: unknown[][] = [];
    let changes = 0;
    try {
      for (const row of statement.iterate(...values) as Iterable<unknown[]>) {
        const cells = statement.readonly ? row : row.slice(1);
        if (!statement.readonly) changes += 1;
        if (keeps(cells)) rows.push(narrowedRow(cells));
        else if (statement.readonly) break;
      }
    } catch (cause) {
      if (!reasonOf(cause).endsWith(`'${TOO_LARGE}'`)) throw cause;
      const problem = `a row of RETURNING has over ${this.maxBytes >> 20} MiB of text, too much for this member's heap`;
      if (!statement.readonly) throw new RangeError(`${problem}; return fewer columns, or a substr()`, { cause });
      this.onCut();
    }
    const isExact = !statement.readonly || !rows.some((row) => row.some(mayBeRounded));
    return { rows: isExact ? rows : firstRows(original, values, rows.length), changes, lastInsertRowid: 0, columns };
  }

  /** Null if the statement runs as it is. */
  private prepare(db: Database, text: string): Guarded | null {
    if (wordsOf(text).next().value === "EXPLAIN") return null;
    const original = db.prepare(text); // one from before a migration would have its old columns
    const columns = original.columns().map(({ name }) => name);
    const checked = original.readonly ? this.checkedRead(text, columns.length) : this.checkedWrite(original);
    try {
      return { statement: db.prepare(checked).safeIntegers().raw(), columns };
    } catch (error) {
      if (codeOf(error) === "SQLITE_ERROR") return null; // the original is at SQLite's limit of columns or of depth
      throw error;
    }
  }

  /** `OFFSET` keeps SQLite from computing a column twice. What follows the text ends any comment. */
  private checkedRead(text: string, count: number): string {
    const names = Array.from({ length: count }, (_, at) => `c${at}`);
    const rows = `WITH "rxraft rows"(${names.join()}) AS (${text}\n/**/) SELECT * FROM "rxraft rows" LIMIT -1 OFFSET 0`;
    return `SELECT * FROM (${rows}) WHERE ${this.checkOf(names)}`;
  }

  /**
   * The log gets the original, so the check must not change what the trial writes. It may draw no random bytes, nor use a
   * table of a `WITH`, whose plan depends on the number of its uses.
   */
  private checkedWrite(original: Statement): string {
    const { source, database } = original;
    const { start, terms } = returningOf(source);
    const randomView = database.prepare("SELECT 1 FROM sqlite_schema WHERE type = 'view' AND sql LIKE '%random%'");
    const mayReadTables = wordsOf(source).next().value !== "WITH" && randomView.get() === undefined;
    const mayRepeat = (term: string): boolean =>
      !/\brandom(blob)?\b/i.test(term) && (mayReadTables || !hasWord(term, (word) => word === "FROM" || word === "IN"));
    const columns = original.columns();
    const columnsOfStar = 1 + (columns.length - terms.length) / terms.filter((term) => term === "*").length;
    const measured = terms.flatMap((term) => {
      const own = columns.splice(0, term === "*" ? columnsOfStar : 1);
      if (term === "*") return own.map(({ name }) => quoted(name));
      return mayRepeat(term) ? [`(SELECT ${term}\n/**/)`] : []; // a term may end with a name for its column
    });
    return `${source.slice(0, start)} ${this.checkOf(measured)}, ${source.slice(start)}`;
  }

  private checkOf(values: readonly string[]): string {
    const sizes = values.map((value) => `iif(typeof(${value}) = 'text', octet_length(${value}), 0)`);
    return `iif(${sumOf(sizes)} > ${this.maxBytes}, json_extract('0', '${TOO_LARGE}'), 1)`;
  }
}

/** In a subquery, a union that begins with a `REAL` column turns the integers of its other parts into such numbers. */
function mayBeRounded(value: unknown): boolean {
  return typeof value === "number" && Math.abs(value) >= 2 ** 53 && Math.abs(value) <= 2 ** 63;
}

function firstRows(statement: Statement, values: readonly unknown[], count: number): unknown[][] {
  const rows: unknown[][] = [];
  for (const row of statement.raw().iterate(...values)) if (rows.push(narrowedRow(row as unknown[])) === count) break;
  return rows;
}

function narrowedRow(row: readonly unknown[]): unknown[] {
  return row.map((value) => (typeof value === "bigint" ? narrowed(value) : value));
}

/** Is balanced, because SQLite allows more columns than levels of an expression. */
function sumOf(terms: readonly string[]): string {
  const half = terms.length >> 1;
  return half === 0 ? (terms[0] ?? "0") : `(${sumOf(terms.slice(0, half))} + ${sumOf(terms.slice(half))})`;
}

/** The list after the `RETURNING` of a valid statement, and where it begins. */
function returningOf(text: string): { readonly start: number; readonly terms: readonly string[] } {
  const terms: string[] = [];
  let [start, from, end, depth] = [0, 0, text.length, 0];
  for (const { word, at } of tokensOf(text)) {
    depth += word === "(" ? 1 : word === ")" ? -1 : 0;
    if (word === "RETURNING") start = from = at + word.length;
    if (start === 0 || depth > 0) continue;
    if (word === "ORDER" || word === "LIMIT") {
      end = at;
      break;
    }
    if (word !== ",") continue;
    terms.push(text.slice(from, at));
    from = at + 1;
  }
  terms.push(text.slice(from, end));
  return { start, terms: terms.map((term) => (wordsOf(term).next().value === "*" ? "*" : term)) };
}
