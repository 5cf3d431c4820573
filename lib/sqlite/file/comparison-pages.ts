/** Shows a database to the other members, a page at a time. A path is `state.<table>.<primary key>.<column>`. */
import { StablePage } from "../../base/comparable.js";
import { digestOf } from "../../base/codec/digest.js";
import type { Database } from "../base/driver.js";
import { journalNameOf, OWN_TABLES } from "./own-tables.js";
import { quoted } from "../text/syntax.js";

/** The usual size of a page. It may be eight times as large. */
const PAGE = { rows: 1_000, bytes: 1 << 20 };
/** The usual number of newest rows on each page: of one table, and of all together. */
const NEWEST = { ofTable: 32, ofAll: 256 };
/** Among the newest rows, a longer value is shown by its length. */
const MAX_NEWEST_BYTES = 256;

/** Where a page begins: after the row of `table` that has these values in the columns of its order. */
interface Position {
  readonly table: string;
  readonly after: readonly unknown[];
}

type Fields = Record<string, unknown>;

interface Row {
  readonly name: string;
  readonly order: readonly unknown[];
  readonly fields: Fields;
  readonly bytes: number;
}

/**
 * Every page also has the schema and the newest rows. A pass over a large database takes long, and a difference most
 * likely begins there. A page ends where the hash of a row's name says so, and so do the newest rows. So a member that
 * lacks a row has no other row in its place.
 * @param pipes stands for the table of the journal, which lags until a commit.
 */
export function pageOf(db: Database, version: number, from?: Position, pipes?: unknown): StablePage {
  const tables = tablesOf(db);
  const data = fieldsFrom(tables.map((table) => [table.name, newestOf(table, tables.length)]));
  data["raft"] = pipes === undefined ? { version } : { version, pipes };
  data["sqlite_schema"] = schemaOf(db);
  let [rows, bytes] = [0, 0];
  for (const table of tables) {
    if (from !== undefined && table.name < from.table) continue;
    for (const row of table.rowsAfter(table.name === from?.table ? from.after : null)) {
      (data[table.name] as Fields)[row.name] = row.fields;
      rows += 1;
      bytes += row.bytes;
      const isLast = isBoundary(row, Math.max(1 / PAGE.rows, row.bytes / PAGE.bytes));
      if (isLast || rows === 8 * PAGE.rows || bytes >= 8 * PAGE.bytes)
        return new StablePage(data, { table: table.name, after: row.order } satisfies Position);
    }
  }
  return new StablePage(data);
}

/** Virtual tables are left out with the tables that hold their data, whose bytes may depend on the batches. */
function tablesOf(db: Database): TableReader[] {
  const query = "SELECT name, wr FROM pragma_table_list WHERE schema = 'main' AND type = 'table'";
  const journal = journalNameOf(db);
  return db
    .prepare<[], { name: string; wr: number }>(query)
    .all()
    .filter(({ name }) => name !== "sqlite_schema" && name !== journal && !isLocal(name))
    .sort((a, b) => (a.name < b.name ? -1 : 1))
    .map(({ name, wr }) => new TableReader(db, name, wr === 0));
}

/** The statistics of `ANALYZE` also cover rxraft's own tables. */
function isLocal(table: string): boolean {
  return OWN_TABLES.includes(table) || table.startsWith("sqlite_stat");
}

function schemaOf(db: Database): Fields {
  const all = db.prepare<[], { name: string; tbl_name: string; sql: unknown }>("SELECT * FROM sqlite_schema").all();
  return fieldsFrom(all.flatMap(({ name, tbl_name, sql }) => (isLocal(tbl_name) ? [] : [[name, sql]])));
}

function newestOf(table: TableReader, tableCount: number): Fields {
  const share = Math.max(1 / NEWEST.ofTable, tableCount / NEWEST.ofAll);
  const rows = fieldsFrom([]);
  let count = 0;
  for (const row of table.newestRows()) {
    rows[row.name] = row.fields;
    count += 1;
    if (isBoundary(row, share) || count >= 8 / share) break;
  }
  return rows;
}

function isBoundary({ name }: Row, share: number): boolean {
  return (digestOf(name).high >>> 0) / 2 ** 32 < share;
}

/** Reads the rows of a table in the order in which they are stored. */
class TableReader {
  private readonly columns: readonly string[];
  private readonly order: readonly string[];
  private readonly key: readonly string[];

  constructor(
    private readonly db: Database,
    readonly name: string,
    hasRowids: boolean,
  ) {
    const query = "SELECT name, pk FROM pragma_table_info(?, 'main') ORDER BY pk, cid";
    const columns = db.prepare<[string], { name: string; pk: number }>(query).all(name);
    const isFree = (alias: string): boolean => columns.every((column) => column.name.toLowerCase() !== alias);
    this.columns = columns.map((column) => column.name);
    this.key = columns.flatMap((column) => (column.pk > 0 ? [quoted(column.name)] : []));
    this.order = hasRowids ? [["rowid", "oid"].find(isFree) ?? "_rowid_"] : this.key;
  }

  rowsAfter(after: readonly unknown[] | null): Generator<Row> {
    const order = this.order.join();
    const where = after === null ? "" : `WHERE (${order}) > (${after.map(() => "?").join()})`;
    return this.select(this.columns.map(quoted), `${where} ORDER BY ${order}`, after ?? []);
  }

  newestRows(): Generator<Row> {
    const shortened = (column: string): string =>
      `iif(octet_length(${column}) > ${MAX_NEWEST_BYTES}, octet_length(${column}) || ' bytes', ${column})`;
    const order = this.order.map((column) => `${column} DESC`).join();
    return this.select(this.columns.map(quoted).map(shortened), `ORDER BY ${order}`, []);
  }

  private *select(values: readonly string[], clauses: string, parameters: readonly unknown[]): Generator<Row> {
    const { order, key, columns } = this;
    const text = `SELECT ${[...order, ...key, ...values].join()} FROM ${quoted(this.name)} ${clauses}`;
    for (const row of this.db.prepare<unknown[], unknown[]>(text).raw().safeIntegers().iterate(parameters)) {
      const place = row.splice(0, order.length);
      const keyValues = row.splice(0, key.length);
      yield {
        name: nameOf(keyValues.length === 0 || keyValues.includes(null) ? place : keyValues),
        order: place,
        fields: fieldsFrom(columns.map((column, at) => [column, plain(row[at])])),
        bytes: row.reduce<number>((sum, value) => sum + ((value as string | Uint8Array | null)?.length ?? 8), 0),
      };
    }
  }
}

function nameOf(key: readonly unknown[]): string {
  const parts = key.map((value) => (ArrayBuffer.isView(value) ? (value as Buffer).toString("hex") : String(value)));
  return parts.length === 1 ? parts.join() : JSON.stringify(parts);
}

function plain(value: unknown): unknown {
  return typeof value === "bigint" && Number.isSafeInteger(Number(value)) ? Number(value) : value;
}

/** Without a prototype, because a name may be `__proto__`. */
function fieldsFrom(entries: readonly (readonly [string, unknown])[]): Fields {
  const fields = Object.create(null) as Fields;
  for (const [name, value] of entries) fields[name] = value;
  return fields;
}
