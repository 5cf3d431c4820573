/** Values that could change on their way through the log. They go into the column `at` of `notes`, which has one row. */
import type { Sql } from "../../lib/open/sqlite/index.js";

export function insertOddValues(sql: Sql): void {
  const bytes = Buffer.from("ab");
  for (const value of [2n ** 60n + 1n, 1n, 1, -0, Infinity, NaN, undefined, "a\0b", bytes, Buffer.alloc(0)])
    sql`INSERT INTO notes (at) VALUES (${value})`;
  bytes.fill(0);
}

export const storedValues = (sql: Sql): unknown[] =>
  sql<object>`SELECT typeof(at), CASE typeof(at) WHEN 'real' THEN at WHEN 'integer' THEN at || '' ELSE hex(at) END
    FROM notes WHERE id > 1`.map(Object.values);

/** What `storedValues` finds afterwards. */
export const ODD_VALUES = [
  ["integer", "1152921504606846977"],
  ["integer", "1"],
  ["real", 1],
  ["real", -0],
  ["real", Infinity],
  ["null", ""],
  ["null", ""],
  ["text", "610062"],
  ["blob", "6162"],
  ["blob", ""],
];
