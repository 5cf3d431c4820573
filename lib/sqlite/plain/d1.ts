import { refuseUnknownOptions } from "../../base/check.js";
import { copyText } from "../../base/copy-text.js";
import { ConfigError } from "../../base/errors.js";
import { userOf, type UserOptions } from "../../store/user-option.js";
import { type PlainSql, plainSqlOf, type Plan, type SqlBatch, type StatementResult } from "../base/plain-sql.js";
import type { AnyTransactions } from "../base/program.js";
import type { DatabaseStore } from "../store.js";
import type { D1Binding, D1Result, D1Statement } from "./d1-interface.js";
import { fromSqlite, objectsOf, toSqlite } from "./d1-values.js";
import { splitPlainScript } from "./parse.js";

type Send = (...batch: Parameters<PlainSql["plan"]>) => Promise<StatementResult[]>;

const FIRST_ROW = { bounds: { rows: 1, bytes: Infinity }, isFirstEnough: true };
const SCRIPT = { bounds: { rows: 0, bytes: 0 }, isScript: true };

/**
 * Gives a member of `openDatabase` the interface of a Cloudflare D1 binding, for which Drizzle, Kysely and better-auth
 * have drivers. A call that writes is one transaction, which takes effect once. Any other is a linearizable read.
 *
 * If a statement is not allowed or fails, the call rejects with a `TransactionRefusedError`. Its other errors are those
 * of `dispatch` and `read`. A binding holds no resources, so each request may make one for its `user`.
 * A batch has the user of the binding whose `batch` is called.
 *
 * The bound values, or the rows, of one call must fit into an otherwise empty heap, by an estimate. With 160 MB, that
 * is a string of 48 MiB (half as many characters if one is beyond Latin-1), 600,000 short rows, or 17 MiB of blobs in
 * the result.
 *
 * @throws {ConfigError} if `db` is not from `openDatabase`, or an option is wrong.
 * @example
 * const d1 = d1Of(db);
 * await d1.prepare('INSERT INTO todos (title) VALUES (?)').bind('buy milk').run();
 * const { results } = await d1.prepare('SELECT * FROM todos').all();
 */
export function d1Of<T extends AnyTransactions, Q>(db: DatabaseStore<T, Q>, options: UserOptions = {}): D1Binding {
  const plainSql = plainSqlOf(db);
  if (plainSql === null) {
    const allowed = "what openDatabase resolves with; a client runs no plain SQL";
    throw new ConfigError([{ option: "db", value: db, allowed }]);
  }
  refuseUnknownOptions(options, ["user"]);
  const user = userOf(options);
  const caller = user === "" ? {} : { user };
  const { calls } = db.node.internals;
  const send: Send = (statements, how) => {
    let plan: Plan;
    try {
      plan = plainSql.plan(statements, how);
    } catch (error) {
      return calls.count("write", () => Promise.reject(error as Error)); // SQL that is refused may have been either
    }
    return calls.count(plan.writes ? "write" : "read", () => plainSql.run(plan, caller));
  };

  const prepare: D1Binding["prepare"] = (text) => {
    requireText(text);
    let texts: readonly string[] | undefined;
    // Splitting may refuse the text, and a refusal must reject the call that runs it.
    return new Statement(send, () => (texts ??= statementsIn(text)), []);
  };
  const batch: D1Binding["batch"] = async (statements) => {
    if (!Array.isArray(statements) || !statements.every((each) => each instanceof Statement))
      throw new TypeError("batch() takes an array of statements from prepare() or bind(), which have not been run");
    const startedAt = performance.now();
    const counts = statements.map(({ texts }) => texts().length);
    const results = await send(statements.flatMap(({ bound }) => bound));
    const duration = performance.now() - startedAt;
    let end = 0;
    return counts.map((count) => d1ResultOf(merged(results.slice(end, (end += count))), duration, true));
  };
  return {
    prepare,
    batch,
    async exec(script) {
      const startedAt = performance.now();
      const results = await send(
        splitPlainScript(requireText(script)).map((text) => [text, []]),
        SCRIPT,
      );
      return { count: results.length, duration: performance.now() - startedAt };
    },
    withSession: () => ({ prepare, batch, getBookmark: () => null }),
    dump: () => Promise.reject(new Error("dump() is not supported; use `rxraft backup`, and export its file")),
  };
}

class Statement implements D1Statement {
  constructor(
    private readonly send: Send,
    readonly texts: () => readonly string[],
    private readonly values: readonly unknown[],
  ) {}

  /** As in D1, the last of several statements gets the values. */
  get bound(): SqlBatch["statements"] {
    return this.texts().map((text, at, { length }) => [text, at === length - 1 ? this.values : []]);
  }

  bind(...values: unknown[]): D1Statement {
    return new Statement(this.send, this.texts, values.map(toSqlite));
  }

  async first<T>(column?: string): Promise<T | null> {
    const [, , columns = [], rows = []] = await this.result(FIRST_ROW);
    const [row = null] = objectsOf(columns, rows, false);
    if (row === null || column === undefined) return row as T | null;
    if (Object.hasOwn(row, column)) return row[column] as T;
    throw new RangeError(`the statement has run, but its row has no column ${column}; it has ${columns.join(", ")}`);
  }

  async all<Row>(): Promise<D1Result<Row>> {
    const startedAt = performance.now();
    return d1ResultOf(await this.result(), performance.now() - startedAt, false);
  }

  run<Row>(): Promise<D1Result<Row>> {
    return this.all();
  }

  async raw<Rows>(options?: { columnNames?: boolean }): Promise<Rows> {
    const [, , columns = [], rows = []] = await this.result();
    const arrays = rows.map((row) => row.map(fromSqlite));
    return (options?.columnNames === true ? [columns, ...arrays] : arrays) as Rows;
  }

  private async result(how?: Parameters<Send>[1]): Promise<StatementResult> {
    return merged(await this.send(this.bound, how));
  }
}

function statementsIn(text: string): readonly string[] {
  const texts = /;\s*\S/.test(text) ? splitPlainScript(text) : [];
  // In the caches of statements, a slice would keep the whole text in memory.
  return texts.length > 1 ? texts.map((each) => copyText(each)) : [text];
}

/** The rows of the last statement, with the changes of all. */
function merged(results: readonly StatementResult[]): StatementResult {
  const last = results.at(-1) as StatementResult;
  if (results.length === 1) return last;
  const [, ...rest] = last;
  return [results.reduce((sum, [changes]) => sum + changes, 0), ...rest];
}

function d1ResultOf<Row>(
  [changes, rowid, columns = [], rows = []]: StatementResult,
  duration: number,
  isOfBatch: boolean,
): D1Result<Row> {
  return {
    success: true,
    results: objectsOf(columns, rows, isOfBatch) as Row[],
    meta: {
      changes,
      last_row_id: rowid as number,
      changed_db: changes > 0,
      rows_written: changes,
      duration,
      rows_read: 0,
      size_after: 0,
    },
  };
}

function requireText(sql: unknown): string {
  if (typeof sql === "string") return sql;
  throw new TypeError("the SQL must be a string; pass its values to bind()");
}
