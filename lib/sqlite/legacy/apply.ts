/** Applies the entries of `openSqlite`: every member runs the application's code, inside a savepoint for each entry. */
import type { Committed } from "../../base/ports.js";
import type { LogIndex } from "../../core/entry.js";
import { list } from "../../events/words.js";
import type { BugWarnings } from "../../store/bug-warnings.js";
import type { RecentExceptions } from "../../store/recent-exceptions.js";
import type { Reduced, StoreEntry } from "../../store/reducer/replicated-machine.js";
import { commitBatch, withoutForeignKeys } from "../file/batch-transaction.js";
import { refusalMessageOf } from "../../store/refusal-message.js";
import { codeOf, reasonOf } from "../base/driver.js";
import { accepted, type Call, isCall, type Migration } from "../entries/calls.js";
import { copyOfArguments, invoke } from "../base/invoke.js";
import { problemIn } from "../migrations/checks/leftovers.js";
import type { OwnTables } from "../file/own-tables.js";
import type { MemberProgram } from "../base/program.js";
import { definitionsOf } from "../text/schema.js";
import type { Connection } from "./connection.js";

/** SQLite has no codes for the ways in which a statement can miss the schema. */
const MISSES_SCHEMA =
  /no such (table|column|index)|has no column named|has \d+ columns but|\d+ values for \d+ columns|ON CONFLICT clause does not match/;

/** What only `openDatabase` gives a transaction. */
const NEWER_CONTEXT = ["orm", "client", "at", "whenGone", "cancel"];

export interface ApplyContext {
  readonly program: MemberProgram;
  readonly connection: Connection;
  readonly tables: OwnTables;
  /** Gets the exception of each refused entry, by its index. */
  readonly exceptions: RecentExceptions;
  readonly bugs: BugWarnings;
}

export function applyCalls(place: ApplyContext, batch: readonly Committed<unknown>[], mark: string): Reduced[] {
  const { connection, tables } = place;
  return commitBatch(connection.db, batch, {
    run(entry) {
      const { index, command } = entry;
      if (!isCall(command)) return { ok: false, message: "the entry is malformed, or outdated" };
      return runCall(place, command, index, connection.rules === "example" ? command.now : stampOf(entry));
    },
    record: ({ index }, outcome) => tables.addResult(index, outcome),
    finish: () => (tables.mark = mark),
  });
}

export function applyMigration(place: ApplyContext, entry: Committed<Migration>, mark: string): Reduced[] {
  const { connection, tables } = place;
  return withoutForeignKeys(connection.db, () =>
    commitBatch(connection.db, [entry], {
      run({ index, command }) {
        tables.expectMigration();
        return outcomeOf(place, index, stampOf(entry), () => runMigration(place, command.text));
      },
      record({ index, command }, outcome) {
        tables.expectMigration();
        tables.addMigration(command, outcome);
        tables.addResult(index, outcome);
      },
      finish: () => (tables.mark = mark),
    }),
  );
}

/** The cluster's time, which `withSessions` adds to each entry. */
function stampOf({ entryContext }: StoreEntry<unknown>): number {
  return entryContext?.now ?? 0;
}

function runCall(place: ApplyContext, call: Call, index: LogIndex, now: number): Reduced {
  const { program, connection, tables } = place;
  const { name, args, seed, user = "" } = call;
  const transaction = name === null ? () => undefined : program.transactions[name];
  // To refuse the call would lose a write that was acknowledged. The node stops instead, and keeps its log.
  if (transaction === undefined) throw cannotReplay(index, name, "is missing on this node");
  if (call.forgetsRefusal === true) tables.forgetRefusal();
  const context = { sql: connection.transactionSql, now, seed, user };
  const tooNew = new Set<string>();
  for (const part of NEWER_CONTEXT) Object.defineProperty(context, part, { get: () => void tooNew.add(part) });
  const outcome = outcomeOf(place, index, now, () => {
    requireVersion(place, call.version);
    return invoke(transaction, context, copyOfArguments(args));
  });
  // The same holds if the transaction has been edited: for `openDatabase`, or for a migration after this entry.
  if (tooNew.size > 0) throw cannotReplay(index, name, `uses ${list(tooNew)} of its context`, "let it throw there");
  if (!outcome.ok && MISSES_SCHEMA.test(outcome.message) && tables.version < program.migrations.length)
    throw cannotReplay(index, name, `fails (${outcome.message})`, `leave out the migrations after ${tables.version}`);
  if (!outcome.ok && name !== null)
    place.bugs.note(place.exceptions.get(index), `the transaction ${name}`, "action", index);
  return outcome;
}

/** @param step gets past a call that has failed from the beginning, if this one may have. */
function cannotReplay(index: LogIndex, name: Call["name"], fault: string, step?: string): Error {
  const ifUnchanged = step === undefined ? "" : `. If they are unchanged, ${step}`;
  return new Error(
    `entry ${index} was logged by openSqlite, and can't be applied, because the transaction "${name}" ${fault}. Nothing is lost: start once with the transactions and migrations that wrote it${ifUnchanged}`,
  );
}

/** By the rules of the example, a member migrates with the first call that needs it, from the text in its own program. */
function requireVersion({ program, connection, tables }: ApplyContext, needed: number): void {
  const version = connection.watched(() => tables.version);
  if (version >= needed) return;
  if (connection.rules === "strict") throw new Error(`the database lacks migration ${version + 1}`);
  for (const text of program.migrations.slice(version, needed)) connection.runScript(text);
  connection.watched(() => (tables.version = needed));
}

function runMigration({ connection, tables }: ApplyContext, text: string): void {
  const ownDefinitions = connection.watched(() => tables.definitions);
  // Under the rules of the example, a program could turn foreign keys off.
  const change = connection.watched(() =>
    tables.migrations.some(({ refusal }) => refusal === null)
      ? { text, before: definitionsOf(connection.db) }
      : undefined,
  );
  connection.runScript(text);
  const problem = connection.watched(() =>
    tables.definitions === ownDefinitions ? problemIn(connection.db, change) : "it changes a table of rxraft",
  );
  if (problem !== null) throw new Error(problem);
}

function outcomeOf(
  { connection, exceptions }: ApplyContext,
  index: LogIndex,
  now: number,
  code: () => unknown,
): Reduced {
  const outcome = connection.attempt(now, () => accepted(code()));
  if ("value" in outcome) return outcome.value;
  exceptions.set(index, outcome.error);
  const { error } = outcome;
  return { ok: false, message: codeOf(error) === "" ? refusalMessageOf(error) : reasonOf(error) };
}
