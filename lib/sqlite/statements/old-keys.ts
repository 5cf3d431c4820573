/** Finds the keys that an earlier release has stored as invalid UTF-8. See `matchingOldRows`. Only trials ask. */
import type { Database } from "../base/driver.js";
import { quoted } from "../text/syntax.js";
import type { TableUse } from "./explain.js";

/** @param hex the bytes of a text. */
export type HasKey = (hex: string) => boolean;

interface KeyColumn {
  readonly name: string;
  readonly collation: string;
  readonly isSearchable: number;
}

const KEY_COLUMNS = `
  SELECT name, collation, max(isFirst) AS isSearchable FROM (
    SELECT part.name, coll AS collation, seqno = 0 AND NOT partial AS isFirst
    FROM pragma_index_list(:table) AS list, pragma_index_xinfo(list.name) AS part WHERE "unique" AND key
  ) WHERE name IN (SELECT name FROM pragma_table_xinfo(:table) WHERE type NOT LIKE '%INT%') GROUP BY 1, 2`;

/** Knows one schema. */
export class OldKeys {
  private readonly byTable = new Map<string, readonly HasKey[]>();

  constructor(private readonly db: Database) {}

  /** Looks into the unique indexes of a statement's tables, which include the parents of its foreign keys. */
  finderFor({ read, written }: TableUse): HasKey {
    const tables = new Set([...written, ...read].map(({ name }) => name));
    const finders = [...tables].flatMap((table) => this.findersOf(table));
    return (hex) => finders.some((hasKey) => hasKey(hex));
  }

  private findersOf(table: string): readonly HasKey[] {
    const finders =
      this.byTable.get(table) ??
      this.db
        .prepare<[object], KeyColumn>(KEY_COLUMNS)
        .all({ table })
        .flatMap((column) => this.finderOf(table, column) ?? []);
    this.byTable.set(table, finders);
    return finders;
  }

  /** Null if each search would scan the table in vain. */
  private finderOf(table: string, { name, collation, isSearchable }: KeyColumn): HasKey | null {
    const [select, column] = [`SELECT 1 FROM ${quoted(table)} WHERE`, quoted(name)];
    const mayBeCut = `typeof(${column}) = 'text' AND instr(CAST(${column} AS BLOB), x'ED') AND hex(${column}) GLOB '*ED[AB]*'`;
    if (isSearchable === 0 && this.db.prepare(`${select} ${mayBeCut}`).get() === undefined) return null;
    const search = this.db.prepare(`${select} ${column} = CAST(unhex(?) AS TEXT) COLLATE ${quoted(collation)}`);
    return (hex) => search.get(hex) !== undefined;
  }
}
