/** What `openSqlite` gets wrong, and must keep getting wrong, because its logged entries apply as they always did. */
import { DATE_FUNCTIONS } from "../text/date-calls.js";
import { type Definition, refusedTimeIn } from "../text/schema.js";
import type { Sql } from "../base/program.js";
import { checkTemplate } from "../base/sql-tag.js";
import { wordsOf } from "../text/syntax.js";

export function hazardsIn(definitions: readonly Definition[]): string[] {
  const words = new Set(definitions.flatMap(({ sql }) => [...wordsOf(sql)]));
  return [
    refusedTimeIn(definitions, DATE_FUNCTIONS),
    words.has("AUTOINCREMENT")
      ? "an insert after the id 9223372036854775807 in a table with AUTOINCREMENT stops every member"
      : null,
    words.has("RTREE") || words.has("RTREE_I32")
      ? "a statement that reads and writes one R*Tree may stop every member"
      : null,
  ].filter((hazard) => hazard !== null);
}

/** Returns a tag that works like `sql`, and reports what it has changed in silence. */
export function reportingHazards(sql: Sql, report: (hazard: string) => void): Sql {
  return <Row>(template: TemplateStringsArray, ...values: unknown[]): Row[] => {
    const rows = sql<Record<string, unknown>>(template, ...values);
    if (checkTemplate(template) !== null)
      report("a statement has lost the piece of its text that has an invalid escape or a zero");
    if (values.some((value) => typeof value === "string" && /\p{Surrogate}/u.test(value)))
      report("a text with half a surrogate pair gets other bytes with each version of better-sqlite3");
    for (const row of rows)
      for (const column in row)
        if (mayBeRounded(row[column])) report("integers above 2^53 are rounded when they are read");
    return rows as Row[];
  };
}

function mayBeRounded(value: unknown): boolean {
  return typeof value === "number" && Math.abs(value) > Number.MAX_SAFE_INTEGER && Math.abs(value) <= 2 ** 63;
}
