/**
 * Finds the rows on which a SELECT depends. If a condition requires `orders.user = ?`, the result would be the same if
 * `orders` had no other rows. In that smaller table, `orders.user` is as good as the constant, so `users.id = orders.user`
 * filters `users` too. That also holds in a correlated subquery, which is how Drizzle loads relations.
 */
import type { Catalog, CatalogTable } from "./catalog.js";
import {
  clauseOf,
  conjunctsOf,
  type Constant,
  constantOf,
  flattened,
  hasAny,
  nameOf,
  type Parts,
  partsOf,
  splitAt,
} from "./clauses.js";

/** One use of a table. It needs only the rows in which each of these columns equals one of its constants. */
export interface ReadFilter {
  readonly table: string;
  /** Sorted. None if it may need any row. */
  readonly columns: readonly string[];
  readonly constants: readonly (readonly Constant[])[];
}

/** An item of a FROM clause. */
interface Source {
  /** Undefined for a subquery, or a table-valued function. */
  readonly table: CatalogTable | undefined;
  readonly subquery: Parts | undefined;
  readonly alias: string | null;
  readonly isLeftJoined: boolean;
  readonly on: Parts;
  readonly filter: Map<string, readonly Constant[]>;
}

/** The sources of a SELECT, and then those of the SELECTs around it. */
type Scopes = readonly (readonly Source[])[];

/** These change what a name means, which rows a join keeps, or where a clause ends. */
const UNSUPPORTED = ["WITH", "NATURAL", "USING", "RIGHT", "FULL", "WINDOW"];
const JOIN_TYPES = ["LEFT", "OUTER", "INNER", "CROSS"];

/** Returns every use of a table, or none if the statement is not understood for certain. */
export function readFiltersOf(text: string, catalog: Catalog): ReadFilter[] {
  const parts = partsOf(text);
  const all = flattened(parts);
  const readsTableByIn = all.some(({ word }, at) => word === "IN" && all[at + 1]?.inner === undefined);
  if (readsTableByIn || hasAny(all, UNSUPPORTED)) return [];
  const sources = sourcesIn(parts, [], catalog);
  if (!sources.every((source) => source !== null)) return [];
  return sources.flatMap(({ table, filter }) => {
    if (table === undefined) return [];
    const columns = [...filter.keys()].sort();
    return { table: table.name, columns, constants: columns.map((column) => filter.get(column) ?? []) };
  });
}

/** Includes those of all subqueries. Null stands for one that is not understood, and so may read any table. */
function sourcesIn(parts: Parts, outer: Scopes, catalog: Catalog): (Source | null)[] {
  if (!hasAny(parts, ["SELECT"])) return parts.flatMap(({ inner = [] }) => sourcesIn(inner, outer, catalog));
  return splitAt(parts, ["UNION", "INTERSECT", "EXCEPT"]).flatMap((select) => {
    const sources = joinedIn(clauseOf(select, "FROM"), catalog);
    if (!sources.every((source) => source !== null)) return [null];
    const scopes = [sources, ...outer];
    addFilters(clauseOf(select, "WHERE"), scopes);
    // A subquery in FROM can't see the sources beside it.
    const scopesOf = (inner: Parts): Scopes => (sources.some(({ subquery }) => subquery === inner) ? outer : scopes);
    return [...sources, ...select.flatMap(({ inner = [] }) => sourcesIn(inner, scopesOf(inner), catalog))];
  });
}

function joinedIn(from: Parts, catalog: Catalog): (Source | null)[] {
  if (from.length === 0) return [];
  const sources: (Source | null)[] = [];
  let isLeftJoined = false;
  for (const item of splitAt(from, [",", "JOIN"])) {
    const end = item.findLastIndex(({ word }) => !JOIN_TYPES.includes(word)) + 1;
    const isBeforeJoin = from[from.findIndex((part) => part === item.at(-1)) + 1]?.word === "JOIN";
    sources.push(sourceOf(isBeforeJoin ? item.slice(0, end) : item, isLeftJoined, catalog));
    isLeftJoined = isBeforeJoin && hasAny(item.slice(end), ["LEFT"]);
  }
  return sources;
}

function sourceOf(item: Parts, isLeftJoined: boolean, catalog: Catalog): Source | null {
  const [[first, ...rest] = [], on = []] = splitAt(item, ["ON"]);
  const name = nameOf(first);
  const isFunction = (name === "JSON_EACH" || name === "JSON_TREE") && rest[0]?.inner !== undefined;
  const table = name === null || isFunction ? undefined : catalog.get(name);
  const subquery = first?.inner?.[0]?.word === "SELECT" ? first.inner : undefined;
  if (table === undefined && subquery === undefined && !isFunction) return null;
  const naming = rest.slice(isFunction ? 1 : 0);
  const alias = naming.length === 0 ? name : nameOf(naming.at(-1));
  if (naming.length > 0 && (alias === null || naming.length !== (naming[0]?.word === "AS" ? 2 : 1))) return null;
  return { table, subquery, alias, isLeftJoined, on, filter: new Map() };
}

/** Fills the filters of the innermost scope. The ON of a LEFT JOIN drops no row of the other sources. */
function addFilters(where: Parts, scopes: Scopes): void {
  const [sources = []] = scopes;
  const equalities = [
    { condition: where, filtered: sources },
    ...sources.map((source) => ({ condition: source.on, filtered: source.isLeftJoined ? [source] : sources })),
  ].flatMap(({ condition, filtered }) =>
    conjunctsOf(condition)
      .flatMap(equalitiesOf)
      .map((equality) => ({ filtered, ...equality })),
  );
  for (let hasGrown = true; hasGrown;) {
    hasGrown = false;
    for (const { filtered, operand, candidates } of equalities) {
      const column = columnOf(operand, scopes);
      if (column === null || !filtered.includes(column.source) || column.source.filter.has(column.name)) continue;
      const constants = candidates.map((candidate) => constantsOf(candidate, scopes));
      if (!constants.every((each) => each !== undefined)) continue;
      column.source.filter.set(column.name, [...new Set(constants.flat())]);
      hasGrown = true;
    }
  }
}

/** Reads `a = b` in both directions, and `a IN (b, c)`. */
function equalitiesOf(term: Parts): { readonly operand: Parts; readonly candidates: readonly Parts[] }[] {
  const list = term.at(-2)?.word === "IN" ? term.at(-1)?.inner : undefined;
  if (list !== undefined) return [{ operand: term.slice(0, -2), candidates: splitAt(list, [","]) }];
  const [left = [], right, ...more] = splitAt(term, ["=", "=="]);
  if (right === undefined || more.length > 0) return [];
  return [
    { operand: left, candidates: [right] },
    { operand: right, candidates: [left] },
  ];
}

/** The expression is NULL, or equals one of these. */
function constantsOf(expression: Parts, scopes: Scopes): readonly Constant[] | undefined {
  const constant = constantOf(expression);
  if (constant !== undefined) return [constant];
  const column = columnOf(expression, scopes);
  return column?.source.filter.get(column.name);
}

/** Null unless the expression is `column` or `alias.column`, and its source is certain. */
function columnOf(expression: Parts, scopes: Scopes): { readonly source: Source; readonly name: string } | null {
  const name = nameOf(expression.at(-1));
  const alias = expression.length === 3 && expression[1]?.word === "." ? nameOf(expression[0]) : null;
  if (name === null || (alias === null && expression.length > 1)) return null;
  const isMeant = (source: Source): boolean => alias === null || source.alias === alias;
  const scope = alias === null ? scopes[0] : scopes.find((sources) => sources.some(isMeant));
  // SQLite refuses a name that two sources of one scope have.
  const source = scope?.find((each) => isMeant(each) && each.table?.columns.includes(name));
  return source === undefined ? null : { source, name };
}
