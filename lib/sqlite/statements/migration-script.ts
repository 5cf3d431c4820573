/** Which statements of a migration run. Logged migrations depend on this, so a rule may only turn a refusal into a success. */
import type { Database } from "../base/driver.js";
import { unquoted } from "../text/schema.js";
import { beginningOf, checkBeginning, statementsOf, wordsOf } from "../text/syntax.js";

/** They tune the file or the connection, which rxraft manages, or only report something. */
const IGNORED_PRAGMAS = [
  "ANALYSIS_LIMIT|AUTO_VACUUM|BUSY_TIMEOUT|CACHE_SIZE|ENCODING|INCREMENTAL_VACUUM|INTEGRITY_CHECK|JOURNAL_MODE",
  "JOURNAL_SIZE_LIMIT|LOCKING_MODE|MMAP_SIZE|OPTIMIZE|PAGE_SIZE|QUICK_CHECK|SYNCHRONOUS|TEMP_STORE",
  "WAL_AUTOCHECKPOINT|WAL_CHECKPOINT|WRITABLE_SCHEMA",
].join("|");

const IGNORED = [
  /^(BEGIN|COMMIT|END)( DEFERRED| IMMEDIATE| EXCLUSIVE)?( TRANSACTION)?$/, // a migration is one transaction anyway
  /^VACUUM$/,
  new RegExp(`^PRAGMA (MAIN \\. )?(${IGNORED_PRAGMAS})( [=(].*)?$`),
  /^CREATE TABLE IF NOT EXISTS SQLITE_SEQUENCE$/, // in the output of `.dump`
];

const ALSO_ALLOWED =
  /^(ANALYZE|REINDEX|SAVEPOINT|RELEASE|ROLLBACK TO|PRAGMA (MAIN \. )?(USER_VERSION|APPLICATION_ID|LEGACY_ALTER_TABLE))\b/;

/** @throws if a statement is not allowed. */
export function statementsToRun(migration: string): string[] {
  return statementsOf(migration).filter((statement) => {
    const beginning = beginningOf(statement);
    if (IGNORED.some((pattern) => pattern.test(beginning))) return false;
    if (!ALSO_ALLOWED.test(beginning)) checkBeginning(statement, "migration");
    return true;
  });
}

/**
 * True if the statement creates a table that SQLite makes by itself. The output of `.schema` lists those too.
 * Only a migration of `SCHEMA_RULES_FORMAT` skips them.
 */
export function createsInternalTable(db: Database, statement: string): boolean {
  const [create, table, ...rest] = wordsOf(statement);
  if (create !== "CREATE" || table !== "TABLE") return false;
  const name = unquoted(rest[rest[0] === "IF" ? 3 : 0] ?? "");
  if (/^SQLITE_(SEQUENCE|STAT[1-4])$/.test(name)) return true;
  // SQLite quotes the names of its shadow tables. A table of the application that collides with one must still fail.
  if (rest[0] !== "IF" && name === rest[0]) return false;
  const shadows = db.prepare<[], string>("SELECT name FROM pragma_table_list WHERE type = 'shadow'").pluck().all();
  return shadows.some((shadow) => shadow.toUpperCase() === name);
}

/**
 * True if the migration adds tables, columns or indexes, and does nothing else. An empty migration is none of those: it
 * exists only to mark a change of the transactions.
 */
export function onlyAdds(migration: string): boolean {
  const statements = statementsToRun(migration);
  return statements.length > 0 && statements.every(isAddition);
}

function isAddition(statement: string): boolean {
  const [first, ...rest] = wordsOf(statement);
  if (first !== "ALTER") return /^CREATE ((VIRTUAL )?TABLE|(UNIQUE )?INDEX) /.test(beginningOf(statement));
  return rest.includes("ADD") && !["CONSTRAINT", "CHECK"].includes(rest[rest.indexOf("ADD") + 1] ?? "");
}
