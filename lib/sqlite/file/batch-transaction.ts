/** A batch of entries takes effect as a whole, inside one transaction of SQLite. */
import type { Committed } from "../../base/ports.js";
import type { LogIndex } from "../../core/entry.js";
import type { Reduced } from "../../store/reducer/replicated-machine.js";
import type { Database } from "../base/driver.js";

/** How one kind of entry is applied. */
interface Steps<E> {
  run(entry: Committed<E>): Reduced;
  /** Stores what must stay even if `run` has rolled back the batch. */
  record(entry: Committed<E>, outcome: Reduced): void;
  finish(outcomes: readonly Reduced[]): void;
}

/** Gives the batch a transaction of its own. `finish` must store the mark. */
export function commitBatch<E>(db: Database, batch: readonly Committed<E>[], steps: Steps<E>): Reduced[] {
  return runBatch(db, batch, () => db.exec("BEGIN"), {
    ...steps,
    finish(outcomes) {
      steps.finish(outcomes);
      db.exec("COMMIT");
    },
  });
}

/**
 * An entry that rolls back the whole transaction, as `OR ROLLBACK` does, keeps its outcome. The others run again.
 * @param begin makes sure that a transaction is open.
 */
export function runBatch<E>(
  db: Database,
  batch: readonly Committed<E>[],
  begin: () => void,
  steps: Steps<E>,
): Reduced[] {
  const rolledBack = new Map<LogIndex, Reduced>();
  const tryAll = (): Reduced[] | null => {
    const outcomes: Reduced[] = [];
    begin();
    for (const entry of batch) {
      const outcome = rolledBack.get(entry.index) ?? steps.run(entry);
      if (!db.inTransaction) {
        rolledBack.set(entry.index, outcome);
        return null;
      }
      steps.record(entry, outcome);
      outcomes.push(outcome);
    }
    steps.finish(outcomes);
    return outcomes;
  };
  try {
    for (;;) {
      const outcomes = tryAll();
      if (outcomes !== null) return outcomes;
    }
  } catch (error) {
    rollBack(db);
    throw error;
  }
}

export function rollBack(db: Database): void {
  if (db.inTransaction) db.exec("ROLLBACK");
}

/**
 * A migration runs without foreign keys, as in SQLite's recipe for changing a table. Otherwise `DROP TABLE` would delete
 * the rows that refer to the table. SQLite ignores that pragma inside a transaction, so a migration needs its own.
 */
export function withoutForeignKeys<T>(db: Database, transaction: () => T): T {
  db.pragma("foreign_keys = OFF");
  try {
    return transaction();
  } finally {
    db.pragma("foreign_keys = ON");
  }
}
