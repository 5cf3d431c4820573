/**
 * Before `STRICT_FORMAT`, a snapshot drops symbol keys and the like, and turns a shared object into copies. So a member that
 * has restored one holds other objects than a member that has applied each entry, and the new rules would tell them apart.
 * When these rules begin, every member therefore takes the state that such a snapshot would give.
 *
 * Encoding and decoding the state would do that too, but would need the memory for a second copy of all rows.
 */
import { freezeDate, isFrozenDate } from "../../base/codec/frozen-date.js";
import { hiddenPartOf } from "../../base/codec/freeze.js";
import { kindOf } from "../../base/codec/plain-data.js";
import { Table } from "../table/table.js";

export function restoredCopyOf<S>(state: S): S {
  return copied(state, new Set()) as S;
}

/** An unchecked action may have made a cycle, or a value that is not plain data. Those stay. */
function copied(value: unknown, ancestors: Set<unknown>): unknown {
  if (value instanceof Table) return withCopiedRows(value as Table<unknown>);
  const kind = kindOf(value);
  if (kind === "date") return freezeDate(new Date(value as Date));
  if (kind === "bytes") return Uint8Array.prototype.slice.call(value);
  if ((kind !== "array" && kind !== "object") || ancestors.has(value)) return value;
  ancestors.add(value);
  const copy = Array.isArray(value)
    ? Array.from(value, (child) => copied(child, ancestors))
    : Object.fromEntries(Object.entries(value as object).map(([key, child]) => [key, copied(child, ancestors)]));
  ancestors.delete(value);
  return Object.freeze(copy);
}

/** Two rows may share an object under the new rules too, so most rows need no copy. */
function withCopiedRows(table: Table<unknown>): Table<unknown> {
  let result = table.copy();
  for (const [key, row] of table) if (!isAsRestored(row, new Set())) result = result.with(key, copied(row, new Set()));
  return result;
}

function isAsRestored(value: unknown, seen: Set<unknown>): boolean {
  if (typeof value !== "object" || value === null) return true;
  if (seen.has(value)) return false;
  seen.add(value);
  const kind = kindOf(value);
  if (kind === "bytes") return true;
  if (kind === "date") return isFrozenDate(value) && Object.keys(value).length === 0;
  const hidden = hiddenPartOf(value, Array.isArray(value) ? null : Object.keys(value));
  return hidden === null && Object.values(value).every((child) => isAsRestored(child, seen));
}
