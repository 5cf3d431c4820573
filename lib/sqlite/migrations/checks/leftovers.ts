/** What a migration must not leave behind. */
import { codeOf, type Database } from "../../base/driver.js";
import { type Definition, definitionsOf, FOREIGN_KEYS, unquoted } from "../../text/schema.js";
import { hasDeferredKey, statementsOf, wordsOf } from "../../text/syntax.js";

/** A migration of a database whose foreign keys were all intact. */
export interface Change {
  readonly text: string;
  readonly before: readonly Definition[];
}

/** These change no row and no key. */
const HARMLESS =
  /^(CREATE (UNIQUE )?INDEX|CREATE VIEW|ANALYZE|REINDEX|PRAGMA|SELECT)\b|^ALTER TABLE \S+ ADD (?!.*\bREFERENCES\b)/s;

/**
 * Says why a cluster can't use the database as it is; null if it can.
 * @param change limits the check of foreign keys, which reads every row, to what it can have broken.
 */
export function problemIn(db: Database, change?: Change): string | null {
  const temporary = db.prepare<[], string>("SELECT name FROM sqlite_temp_schema").pluck().get();
  if (temporary !== undefined) return `it leaves the temporary ${temporary}, which a restart would lose`;
  if (change === undefined || mayHaveBrokenKeys(db, change)) {
    const orphan = db.prepare<[], { table: string; parent: string }>("PRAGMA foreign_key_check").get();
    if (orphan !== undefined)
      return `it leaves a row of ${orphan.table} whose row in ${orphan.parent} is missing; foreign keys are off during a migration, so nothing cascades`;
  }
  // Members cut their batches differently, so a check at the commit would see different states.
  const deferring = definitionsOf(db, "%DEFERRABLE%").find(({ type, sql }) => type === "table" && hasDeferredKey(sql));
  if (deferring === undefined) return null;
  return `${deferring.name} has a DEFERRABLE foreign key, but transactions share a commit; do without it`;
}

/** The whole check then words the refusal, so that a logged migration keeps its outcome in every release. */
function mayHaveBrokenKeys(db: Database, change: Change): boolean {
  const touched = namesTouchedBy(change);
  // The tokenizer splits a name at a doubled quote.
  const isTouched = (name: string): boolean => touched.has(name.toUpperCase()) || /["'`]/.test(name);
  const keys = db.prepare<[], { child: string; parent: string }>(FOREIGN_KEYS);
  const suspects = keys.all().flatMap(({ child, parent }) => (isTouched(child) || isTouched(parent) ? [child] : []));
  try {
    const check = db.prepare("SELECT 1 FROM pragma_foreign_key_check(?)");
    return [...new Set(suspects)].some((table) => check.get(table) !== undefined);
  } catch (error) {
    if (codeOf(error) === "SQLITE_ERROR") return true; // a key that no longer fits its parent
    throw error;
  }
}

/** Every word that may name a changed table, also by way of a trigger or a dropped index. */
function namesTouchedBy({ text, before }: Change): Set<string> {
  const names = new Set<string>();
  const add = (words: Iterable<string>): void => {
    for (const word of words) names.add(unquoted(word));
  };
  for (const statement of statementsOf(text)) {
    const words = [...wordsOf(statement)];
    const isNewTable = words[0] === "CREATE" && words[1] === "TABLE" && words.includes("(");
    if (isNewTable) add(words.slice(0, words.indexOf("(")));
    else if (!HARMLESS.test(words.join(" "))) add(words);
  }
  for (let size = 0; size < names.size;) {
    size = names.size;
    for (const { type, name, table, sql } of before) {
      const cause = type === "trigger" ? table : type === "index" ? name : null;
      if (cause !== null && (names.has(cause.toUpperCase()) || /["'`]/.test(cause))) add(wordsOf(sql));
    }
  }
  return names;
}
