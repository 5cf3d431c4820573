import { fieldsOf } from "../../../base/fields.js";
import type { PlainSql } from "./plain-sql.js";

/** Null unless the store is from `openDatabase`. It imports no code of SQLite, so that `rxraft/ops` loads none. */
export function plainSqlOf(store: unknown): PlainSql | null {
  return (fieldsOf(store)["plainSql"] as PlainSql | null | undefined) ?? null;
}
