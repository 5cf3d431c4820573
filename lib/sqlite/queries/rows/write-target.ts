/** Reads from the text of a write how its rows can be found. */
import { quoted } from "../../text/syntax.js";
import type { Catalog, CatalogTable } from "./catalog.js";
import {
  clauseOf,
  type Constant,
  constantOf,
  flattened,
  hasAny,
  nameOf,
  type Part,
  type Parts,
  partsOf,
  splitAt,
} from "./clauses.js";

/** One for each parameter of `where`. */
export type Constants = readonly Constant[];

type Rows =
  | { readonly kind: "insertOne" }
  | { readonly kind: "insertMany" }
  | { readonly kind: "update" | "delete"; readonly where: string; readonly constants: Constants }
  /** `where` finds one of the listed `rows` by its conflict target. */
  | { readonly kind: "upsert"; readonly where: string; readonly rows: readonly Constants[] };

export type WriteTarget = Rows & { readonly table: CatalogTable };

/** After any other word, parentheses may be the call of a function. */
const BEFORE_PARENTHESES = ["AND", "OR", "NOT", "IN", "BETWEEN"];

/** Returns null if the statement is not understood for certain. Nobody can tell which rows `REPLACE` deletes. */
export function writeTargetOf(text: string, catalog: Catalog): WriteTarget | null {
  const parts = partsOf(text);
  const beginning = parts.slice(0, 4).map(({ word }) => `${word} `);
  const [verb] = /^(INSERT (OR IGNORE )?INTO|UPDATE(?! OR )|DELETE FROM)(?= )/.exec(beginning.join("")) ?? [];
  if (verb === undefined) return null;
  const [first, ...rest] = parts.slice(verb.split(" ").length);
  const name = nameOf(first);
  const table = name === null ? undefined : catalog.get(name);
  if (table === undefined || !table.hasRowids || table.replacesOnConflict || hasAny(rest.slice(0, 1), [".", "AS"]))
    return null;
  const rows = verb.startsWith("INSERT")
    ? insertedBy(rest, table)
    : chosenBy(rest, text, verb === "UPDATE" ? "update" : "delete");
  return rows === null ? null : { table, ...rows };
}

/** @param parts those after the name of the table. */
function insertedBy(parts: Parts, table: CatalogTable): Rows | null {
  const [insert = [], ...conflicts] = splitAt(splitAt(parts, ["RETURNING"])[0] ?? [], ["ON"]);
  const [keyword, ...list] = insert.slice(insert[0]?.inner === undefined ? 0 : 1);
  const isList = keyword?.word === "VALUES" && list.every(({ word }) => word === "()" || word === ",");
  if (!hasAny(parts, ["UPDATE"])) return { kind: isList && list.length === 1 ? "insertOne" : "insertMany" };

  const [[, target, next] = []] = conflicts;
  if (!isList || conflicts.length > 1 || next?.word !== "DO" || table.hasCollations) return null;
  const [columns, keys] = [columnsIn(insert[0]), columnsIn(target)];
  // Of a column that is listed twice, SQLite may take either value.
  if (!keys.every((key) => key !== null) || new Set(columns).size < columns.length) return null;
  if (!columns.every((column) => column !== null && table.columns.includes(column))) return null;
  const rows = list
    .flatMap(({ inner }) => (inner === undefined ? [] : [splitAt(inner, [","])]))
    .map((row) => keys.map((key) => constantOf(row[columns.indexOf(key)])));
  if (!rows.every((row) => row.every((constant) => constant !== undefined))) return null;
  return { kind: "upsert", where: keys.map((key) => `${quoted(key)} = ?`).join(" AND "), rows };
}

/** Null stands for anything but `column` or `table.column`. */
function columnsIn(list: Part | undefined): (string | null)[] {
  return splitAt(list?.inner ?? [], [","]).map((item) =>
    item.length === 1 || (item.length === 3 && item[1]?.word === ".") ? nameOf(item.at(-1)) : null,
  );
}

function chosenBy(parts: Parts, text: string, kind: "update" | "delete"): Rows | null {
  const where = clauseOf(parts, "WHERE");
  const [first, last] = [where[0], where.at(-1)];
  if (first === undefined || last === undefined || clauseOf(parts, "FROM").length > 0 || !readsOnlyItsRow(where))
    return null;
  const constants = flattened(where).flatMap(({ word, constant }) => (word === "?" ? (constant ?? []) : []));
  return { kind, where: text.slice(first.at, last.end), constants };
}

/** A function, the clock or a subquery could choose other rows in the write than just before it. */
function readsOnlyItsRow(expression: Parts): boolean {
  return expression.every(({ word, inner }, at) => {
    const previous = expression[at - 1];
    if (inner === undefined) return previous?.word !== "IN" && !/^(SELECT|CURRENT_(DATE|TIME|TIMESTAMP))$/.test(word);
    const isCall = previous !== undefined && previous.kind !== "sign" && !BEFORE_PARENTHESES.includes(previous.word);
    return !isCall && readsOnlyItsRow(inner);
  });
}
