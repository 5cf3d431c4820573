/** Applies entries. A batch is one transaction of SQLite, with a savepoint for each entry. */
import { type Committed, isPromise } from "../base/ports.js";
import { kindOfCopied } from "../codec/plain-data.js";
import type { LogIndex } from "../core/entry.js";
import type { RecentExceptions } from "../store/recent-exceptions.js";
import type { Reduced, StoreEntry } from "../store/replicated-machine.js";
import type { Connection } from "./connection.js";
import { type Database, reasonOf } from "./driver.js";
import { accepted, type Call, type Entry, isCall, type Migration } from "./entries.js";
import type { OwnTables } from "./own-tables.js";
import type { Program } from "./program.js";
import { hasDeferredKey } from "./syntax.js";

export interface Workplace {
  readonly program: Program;
  readonly connection: Connection;
  readonly tables: OwnTables;
  /** Gets the exception of each refused entry, by its index. */
  readonly exceptions: RecentExceptions;
}

/** How one kind of entry is applied. */
interface Steps<E> {
  run(entry: Committed<E>): Reduced;
  /** Stores what must stay even if `run` has undone the batch. */
  record?(entry: E, outcome: Reduced): void;
}

export function applyCalls(place: Workplace, batch: readonly Committed<Entry>[], mark: string): Reduced[] {
  return commit(place, batch, mark, {
    run(entry) {
      const { index, command } = entry;
      if (!isCall(command)) return { ok: false, message: "the entry is malformed, or outdated" };
      return runCall(place, command, index, place.connection.rules === "example" ? command.now : stampOf(entry));
    },
  });
}

/**
 * Foreign keys are off, as in SQLite's recipe for changing a table. Otherwise `DROP TABLE` would delete the rows that
 * refer to the table. SQLite ignores that pragma inside a transaction, so a migration needs a batch of its own.
 */
export function applyMigration(place: Workplace, entry: Committed<Migration>, mark: string): Reduced[] {
  const { connection, tables } = place;
  connection.db.pragma("foreign_keys = OFF");
  try {
    return commit(place, [entry], mark, {
      run({ index, command }) {
        tables.expectMigration();
        return outcomeOf(place, index, stampOf(entry), () => runMigration(place, command.text));
      },
      record(migration, outcome) {
        tables.expectMigration();
        tables.addMigration(migration, outcome);
      },
    });
  } finally {
    connection.db.pragma("foreign_keys = ON");
  }
}

/** The cluster's time, which `withSessions` adds to each entry. */
function stampOf({ occasion }: StoreEntry<unknown>): number {
  return occasion?.now ?? 0;
}

/** An entry that undoes the whole transaction, as `OR ROLLBACK` does, is refused. The others run again. */
function commit<E>(place: Workplace, batch: readonly Committed<E>[], mark: string, steps: Steps<E>): Reduced[] {
  const { connection, tables } = place;
  const { db } = connection;
  const undoers = new Map<LogIndex, Reduced>();
  const tryAll = (): Reduced[] | null => {
    const outcomes: Reduced[] = [];
    db.exec("BEGIN");
    for (const entry of batch) {
      const outcome = undoers.get(entry.index) ?? steps.run(entry);
      if (!db.inTransaction) {
        undoers.set(entry.index, outcome);
        return null;
      }
      steps.record?.(entry.command, outcome);
      tables.addResult(entry.index, outcome);
      outcomes.push(outcome);
    }
    tables.mark = mark;
    db.exec("COMMIT");
    return outcomes;
  };
  try {
    for (;;) {
      const outcomes = tryAll();
      if (outcomes !== null) return outcomes;
    }
  } finally {
    if (db.inTransaction) db.exec("ROLLBACK");
  }
}

function runCall(place: Workplace, call: Call, index: LogIndex, now: number): Reduced {
  const { program, connection, tables } = place;
  const { name, args, seed, user = "" } = call;
  const transaction = name === null ? () => undefined : program.transactions[name];
  // To refuse the call would be wrong, because other members may know the transaction.
  if (transaction === undefined) throw new Error(`this node has no transaction "${name}"; upgrade it`);
  if (call.forgetsRefusal === true) tables.forgetRefusal();
  return outcomeOf(place, index, now, () => {
    requireVersion(place, call.version);
    const value = transaction({ sql: connection.transactionSql, now, seed, user }, ...(copyOf(args) as never[]));
    if (!isPromise(value)) return value;
    value.catch(() => undefined); // an unhandled rejection would end the process of every member
    throw new Error("the transaction has returned a Promise; it must not be async");
  });
}

/** A transaction may change its arguments, and may have to run again. `structuredClone` is slow for bytes. */
function copyOf(value: unknown): unknown {
  switch (kindOfCopied(value)) {
    case "array":
      return (value as unknown[]).map(copyOf);
    case "object":
      return Object.fromEntries(Object.entries(value as object).map(([key, field]) => [key, copyOf(field)]));
    case "bytes":
      return Uint8Array.prototype.slice.call(value);
    case "date":
      return new Date(value as Date);
    default:
      return value;
  }
}

/** A member that runs the example migrates with the first call that needs it, from the text in its own program. */
function requireVersion({ program, connection, tables }: Workplace, needed: number): void {
  const version = connection.watched(() => tables.version);
  if (version >= needed) return;
  if (connection.rules === "strict") throw new Error(`the database lacks migration ${version + 1}`);
  for (const text of program.migrations.slice(version, needed)) connection.runScript(text);
  connection.watched(() => (tables.version = needed));
}

function runMigration({ connection, tables }: Workplace, text: string): void {
  const ownDefinitions = connection.watched(() => tables.definitions);
  connection.runScript(text);
  const problem = connection.watched(() =>
    tables.definitions === ownDefinitions ? problemIn(connection.db) : "it changes a table of rxraft",
  );
  if (problem !== null) throw new Error(problem);
}

/** Says why a migration must not leave the database as it is; null if it may. */
function problemIn(db: Database): string | null {
  const temporary = db.prepare<[], string>("SELECT name FROM sqlite_temp_schema").pluck().get();
  if (temporary !== undefined) return `it leaves the temporary ${temporary}, which a restart would lose`;
  const orphan = db.prepare<[], { table: string; parent: string }>("PRAGMA foreign_key_check").get();
  if (orphan !== undefined)
    return `it leaves a row of ${orphan.table} whose row in ${orphan.parent} is missing; foreign keys are off during a migration, so nothing cascades`;
  // Members cut their batches differently, so a check at the commit would see different states.
  const tables = db
    .prepare<[], { name: string; sql: string }>("SELECT * FROM sqlite_schema WHERE type = 'table'")
    .all();
  const deferring = tables.find(({ sql }) => hasDeferredKey(sql));
  if (deferring === undefined) return null;
  return `${deferring.name} has a DEFERRABLE foreign key, but transactions share a commit; do without it`;
}

function outcomeOf({ connection, exceptions }: Workplace, index: LogIndex, now: number, code: () => unknown): Reduced {
  const outcome = connection.attempt(now, () => accepted(code()));
  if ("value" in outcome) return outcome.value;
  exceptions.set(index, outcome.error);
  return { ok: false, message: reasonOf(outcome.error) };
}
