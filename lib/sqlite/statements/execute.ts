/** Runs statements by their text, for the tag `sql` and for an ORM. */
import type { Statement } from "better-sqlite3";
import type { Database } from "../base/driver.js";
import type { Sql } from "../base/program.js";
import { checkTemplate } from "../base/sql-tag.js";
import { checkBeginning, createsIfMissing, wordsOf } from "../text/syntax.js";
import { hasLoneSurrogate, matchingOldRows, wellFormed } from "./lone-surrogates.js";
import type { HasKey } from "./old-keys.js";

/**
 * @param values as the driver takes them: one for each `?`, and at most one object for the named parameters.
 */
export type Execute = (text: string, values: readonly unknown[], shape?: Shape) => Executed;

export interface Shape {
  /** Makes each row an array. */
  readonly isRaw?: boolean;
  /** The caller needs only the first row. */
  readonly isFirstEnough?: boolean;
  /** The caller needs `lastInsertRowid` even if the statement has rows. */
  readonly needsRowid?: boolean;
  readonly needsColumns?: boolean;
  /** Decides whether the result gets a row. A statement that only reads ends at the first that it doesn't get. */
  readonly keeps?: ((row: unknown) => boolean) | undefined;
  /** Runs the statement if it has rows. See `RowGuard`. */
  readonly guard?: { readonly execute: typeof execute } | undefined;
}

export interface Executed {
  readonly rows: unknown[];
  readonly changes: number;
  readonly lastInsertRowid: number | bigint;
  /** With `needsColumns`: their names, if the statement has any. */
  readonly columns?: string[] | undefined;
}

/** Bounds the prepared statements: each counts as its text, and at least as `ofOne`. */
const CACHED_CHARACTERS = { all: 1 << 20, ofOne: 1 << 10 };

/** Prepares each text once. An ORM makes new texts without end, so the oldest are dropped. */
export class StatementCache<T> {
  private readonly cached = new Map<string, T>();
  private characters = 0;

  constructor(private readonly prepare: (text: string) => T) {}

  get(text: string): T {
    const known = this.cached.get(text);
    if (known !== undefined) return known;
    const prepared = this.prepare(text);
    this.cached.set(text, prepared);
    this.characters += Math.max(text.length, CACHED_CHARACTERS.ofOne);
    for (const oldest of this.cached.keys()) {
      if (this.characters <= CACHED_CHARACTERS.all) break;
      this.cached.delete(oldest);
      this.characters -= Math.max(oldest.length, CACHED_CHARACTERS.ofOne);
    }
    return prepared;
  }
}

/** Runs the statements of queries. */
export function readerOf(db: Database): Execute {
  const statements = new StatementCache((text) => {
    const isExplanation = explains(text);
    if (!isExplanation) checkBeginning(text, "query");
    const statement = db.prepare(text).safeIntegers();
    if (!statement.readonly && !isExplanation) throw new Error("a query can't write; use a transaction");
    return statement;
  });
  const read: Execute = (text, values, shape) => executeRead(statements.get(text), values, shape);
  return (text, values, shape) => {
    if (!hasLoneSurrogate(text) && !values.some(hasLoneSurrogate)) return read(text, values, shape);
    statements.get(text); // refuses what must not even be prepared
    return rewriting(read, db.prepare(wellFormed(text)))(text, values, shape); // a cached one may have old columns
  };
}

/**
 * Returns an `Execute` for a statement that stands for `original`, and whose text or values may be cut. SQLite names a
 * column after its expression, so the result gets the names of the original.
 */
export function rewriting(run: Execute, original: Statement, hasOldKey?: HasKey): Execute {
  return (given, values, shape) => {
    const text = wellFormed(matchingOldRows(original.database, given, values, hasOldKey));
    const whole = values.map(wellFormed);
    if (!original.reader) return run(text, whole, shape);
    const columns = original.columns().map(({ name }) => name);
    const executed = run(text, whole, { ...shape, isRaw: true });
    const named = (row: unknown): object =>
      Object.fromEntries(columns.map((name, at) => [name, (row as unknown[])[at]]));
    return { ...executed, columns, rows: shape?.isRaw === true ? executed.rows : executed.rows.map(named) };
  };
}

/** To the driver, the `EXPLAIN` of a write is a write, whose rows would count as changes. */
export function executeRead(statement: Statement, values: readonly unknown[], shape?: Shape): Executed {
  const executed = execute(statement, values, shape);
  return executed.changes === 0 ? executed : { ...executed, changes: 0 };
}

/** @throws for `EXPLAIN PRAGMA`, because merely preparing it may change a setting. */
export function explains(text: string): boolean {
  const [first, second = "", , fourth = ""] = wordsOf(text);
  if (first === "EXPLAIN" && !createsIfMissing(text.replace(/^EXPLAIN /, "")))
    checkBeginning(second === "QUERY" ? fourth : second, "transaction");
  return first === "EXPLAIN";
}

/** The statement must have `safeIntegers`. */
export function execute(statement: Statement, values: readonly unknown[], shape: Shape = {}): Executed {
  if (!statement.reader) {
    const { changes, lastInsertRowid } = statement.run(...values);
    return { rows: [], changes, lastInsertRowid: narrowed(lastInsertRowid as bigint) };
  }
  if (shape.guard !== undefined) return shape.guard.execute(statement, values, shape);
  statement.raw(shape.isRaw === true);
  const { rows, count } = fetchRows(statement, values, shape);
  for (const row of rows as Record<string, unknown>[])
    for (const column in row) if (typeof row[column] === "bigint") row[column] = narrowed(row[column]);
  const lastInsertRowid = shape.needsRowid === true ? lastRowidOf(statement.database) : 0;
  // After a migration, a statement has its old columns until it has run again.
  const columns = shape.needsColumns === true ? statement.columns().map(({ name }) => name) : undefined;
  return { rows, changes: statement.readonly ? 0 : count, lastInsertRowid, columns };
}

/** `count` includes the rows that were not kept. */
function fetchRows(
  statement: Statement,
  values: readonly unknown[],
  { isFirstEnough, keeps }: Shape,
): { readonly rows: unknown[]; readonly count: number } {
  const stopsEarly = isFirstEnough === true && statement.readonly;
  if (stopsEarly || keeps === undefined) {
    const rows = stopsEarly
      ? [statement.get(...values)].filter((row) => row !== undefined && keeps?.(row) !== false)
      : statement.all(...values);
    return { rows, count: rows.length };
  }
  const rows: unknown[] = [];
  let count = 0;
  for (const row of statement.iterate(...values)) {
    count += 1;
    // The driver's array has spare room, which would triple the memory of a short row.
    if (keeps(row)) rows.push(Array.isArray(row) ? row.slice() : row);
    else if (statement.readonly) break;
  }
  return { rows, count };
}

/** Makes the tags of one database. They share the texts of their templates. */
export function tagMaker(): (run: Execute) => Sql {
  const texts = new WeakMap<TemplateStringsArray, string>();
  return (run) =>
    <Row>(template: TemplateStringsArray, ...values: unknown[]): Row[] => {
      let text = texts.get(template);
      if (text === undefined) texts.set(template, (text = textOf(template)));
      return run(text, values.map(bindable)).rows as Row[];
    };
}

/** Returns the value as the log gets it. Bytes are copied, because the transaction may change them afterwards. */
export function bindable(value: unknown): unknown {
  if (value === null || value === undefined) return null;
  if (typeof value === "string" || typeof value === "number" || typeof value === "bigint") return value;
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength).slice();
  throw new TypeError("SQLite3 can only bind numbers, strings, bigints, buffers, and null");
}

/** The function of SQL is replaced, but the driver tells the rowid after any `run`. */
function lastRowidOf(db: Database): number | bigint {
  return narrowed(db.prepare("SELECT 1").safeIntegers().run().lastInsertRowid as bigint);
}

function textOf(template: TemplateStringsArray): string {
  const problem = checkTemplate(template);
  if (problem !== null) throw new SyntaxError(problem);
  return template.join("?");
}

/** An integer is a number, unless that would round it. */
export function narrowed(integer: bigint): number | bigint {
  const number = Number(integer);
  return Number.isSafeInteger(number) ? number : integer;
}
