/**
 * The rules of the example that rxraft 0.1.0 had in place of this entry point. A database keeps them until its first
 * logged migration, because its log was written under them. So nothing here may change.
 */
import type { Database } from "../base/driver.js";

const UNDOES_OTHERS = /\b(or|conflict|raise\s*\()\s*rollback\b|\binitially\s+deferred\b|\bdefer_foreign_keys\b/i;
const ENDS_BATCH = /(?<=(^|;)\s*)(commit|rollback|savepoint|release|end(?<!\btrigger\b.*))\b/is;
const COMMENTS_AND_TEXTS = /--[^\n]*|\/\*.*?\*\/|'[^']*'/gs;

export function checkAsTheExample(sql: string): void {
  const words = sql.replace(COMMENTS_AND_TEXTS, " ");
  const [found] = UNDOES_OTHERS.exec(words) ?? ENDS_BATCH.exec(words) ?? [];
  if (found !== undefined) throw new Error(`"${found}" could undo other callers' transactions; do without it`);
}

export function replaceFunctionsAsTheExample(db: Database): void {
  for (const name of ["random", "randomblob", "current_date", "current_time", "current_timestamp"])
    db.function(name, { varargs: true }, () => {
      throw new Error(`${name} differs between nodes; use the transaction's now or seed`);
    });
}
