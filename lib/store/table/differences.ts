import diffModule from "sorted-btree/extended/diffAgainst.js";
import type { Key } from "../../base/codec/rows.js";
import type { Bound } from "./keys.js";
import type { Table } from "./table.js";

/** CommonJS, like the tree itself. */
const diffAgainst = "default" in diffModule ? diffModule.default : diffModule;

/** A row that one table lacks is undefined. */
export type RowDifference = readonly [key: Key, before: unknown, after: unknown];

/** Finds up to `limit` rows that are not the same object in both tables. Skips the subtrees that the tables share. */
export function rowDifferences(before: Table<unknown>, after: Table<unknown>, limit: number): RowDifference[] {
  const found: RowDifference[] = [];
  const add = (key: Bound, old: unknown, row: unknown): { break?: true } =>
    found.push([key as Key, old, row]) < limit ? {} : { break: true };
  /* eslint-disable @typescript-eslint/dot-notation -- as a method, this would be in every bundle that has a table */
  const [oldTree, newTree] = [before["tree"], after["tree"]];
  /* eslint-enable @typescript-eslint/dot-notation */
  diffAgainst(
    oldTree,
    newTree,
    (key, old) => add(key, old, undefined),
    (key, row) => add(key, undefined, row),
    add,
  );
  return found.reverse(); // the walk begins with the highest key
}
