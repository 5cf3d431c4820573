import { createHash, randomBytes } from "node:crypto";
import type { Statement } from "better-sqlite3";
import { SCHEMA_RULES_FORMAT } from "../../base/formats.js";
import { rollBack, withoutForeignKeys } from "../file/batch-transaction.js";
import { hasClockWord, withClockForNow } from "../text/date-calls.js";
import type { Database } from "../base/driver.js";
import { type Reading, replaceImpureFunctions } from "./impure-functions.js";
import type { Sql } from "../base/program.js";
import { definitionsOf, dropSamples, functionsWithoutNow, storedDateFunctions, unquoted } from "../text/schema.js";
import { ownSql } from "../base/sql-tag.js";
import { checkBeginning, hasWord, wordsOf } from "../text/syntax.js";
import type { Circumstances } from "../entries/effects.js";
import { type HasKey, OldKeys } from "./old-keys.js";
import { PlainInserts } from "./unread-returning.js";
import { RandomIntegers } from "./reading.js";
import { createsInternalTable, statementsToRun } from "./migration-script.js";
import { execute, type Executed, explains, type Shape, StatementCache } from "./execute.js";
import { WriteGuard } from "./write-guard.js";

/** A statement of a transaction. The log gets all but those of the kind `read`. */
export interface Prepared {
  readonly statement: Statement;
  readonly kind: "read" | "write" | "savepoint";
  readonly mayInsert: boolean;
  /** What `WriteGuard.admit` has returned, once a trial has asked. */
  check?: () => void;
  /** What `StatementRunner.mayKeepRowid` has returned, once a trial has asked. */
  mayKeepRowid?: boolean;
  /** What `StatementRunner.withClockForNow` returns for ordinary values, once a trial has asked. */
  withClock?: string;
  /** What `StatementRunner.oldKeysFor` has returned, once a trial has asked. */
  hasOldKey?: HasKey;
}

/** Stands for "no row was inserted". It is far from all ids in use, and from the smallest one. */
export const NO_ROWID = -0x7a3c_91e5_d04b_62f7n;

/** What is worked out once for each schema. */
interface OfSchema {
  readonly statements: StatementCache<Prepared>;
  readonly guard: WriteGuard;
  readonly oldKeys: OldKeys;
  readonly plainInserts: PlainInserts;
  /** By the rules before `SCHEMA_RULES_FORMAT`, and by those since. The first set includes the second. */
  readonly withoutNow: Readonly<Record<"before" | "since", Set<string>>>;
}

/** Runs statements so that they write the same rows in a trial and on every member. */
export class StatementRunner {
  readonly sqliteVersion: string;
  private ofSchema: OfSchema;
  /** Null unless a statement of an entry is running. */
  private running: { readonly entry: Circumstances; readonly position: number; draws: number } | null = null;
  private reading: Reading | null = null;
  private readonly noStatement: Statement;
  private readonly sql: Sql;

  /** @param calendar see `replaceImpureFunctions`. */
  constructor(
    readonly db: Database,
    readonly calendar: Database,
  ) {
    this.sqliteVersion = calendar.prepare("SELECT sqlite_version()").pluck().get() as string;
    this.noStatement = db.prepare("SELECT 1").safeIntegers();
    this.sql = ownSql(db);
    const integers = new RandomIntegers();
    replaceImpureFunctions(db, calendar, () => (this.running?.entry ?? this.reading)?.now ?? null, {
      allowsNow: (name) => !this.withoutNowFor(this.running?.entry).has(name),
      reading: () => this.reading,
      randomInteger: () => (this.running === null ? integers.next() : this.draw(8).readBigInt64BE()),
      randomBytes: (length) => this.draw(length),
    });
    this.ofSchema = this.readSchema();
  }

  get guard(): WriteGuard {
    return this.ofSchema.guard;
  }

  get plainInserts(): PlainInserts {
    return this.ofSchema.plainInserts;
  }

  /** True if `SCHEMA_RULES_FORMAT` allows a transaction more than the formats before it. */
  get dependsOnFormat(): boolean {
    const { before, since } = this.ofSchema.withoutNow;
    return before.size !== since.size;
  }

  /** The function of SQL is replaced, but the driver tells the rowid after any `run`. */
  get lastRowid(): bigint {
    return this.noStatement.run().lastInsertRowid as bigint;
  }

  /** False if this insert surely sets `lastRowid` whenever it changes a row. */
  mayKeepRowid(text: string): boolean {
    const withoutRowids = this.sql<{ name: string }>`SELECT name FROM pragma_table_list WHERE wr OR type = 'view'`;
    const signs = new Set(["UPDATE", ...withoutRowids.map(({ name }) => name.toUpperCase())]);
    return hasWord(text, (word) => signs.has(unquoted(word)));
  }

  /** Sets `lastRowid` to `NO_ROWID`, which the driver can do only by an insert. Call it only in a trial. */
  clearRowid(): void {
    if (this.lastRowid === NO_ROWID) return;
    this.sql`INSERT INTO raft (rowid) VALUES (${NO_ROWID})`;
    this.sql`DELETE FROM raft WHERE rowid = ${NO_ROWID}`;
  }

  /** Runs a statement that no other member repeats. */
  read(reading: Reading, run: () => Executed): Executed {
    this.reading = reading;
    try {
      return run();
    } finally {
      this.reading = null;
    }
  }

  prepare(text: string): Prepared {
    return this.ofSchema.statements.get(text);
  }

  /** Returns a writing statement whose own 'now' works, although the schema depends on its date function. */
  withClockForNow(prepared: Prepared, text: string, values: readonly unknown[]): string {
    const functions = this.ofSchema.withoutNow.before;
    if (functions.size === 0 || prepared.kind !== "write") return text;
    if (values.some(hasClockWord)) return withClockForNow(text, values, functions);
    return (prepared.withClock ??= withClockForNow(text, [], functions));
  }

  oldKeysFor(text: string, values: readonly unknown[]): HasKey {
    return this.ofSchema.oldKeys.finderFor(this.guard.explainer.useOf(text, values));
  }

  /** @param position of the statement among those of its entry. */
  run(
    statement: Statement,
    values: readonly unknown[],
    entry: Circumstances,
    position: number,
    shape?: Shape,
  ): Executed {
    this.running = { entry, position, draws: 0 };
    try {
      return execute(statement, values, shape);
    } finally {
      this.running = null;
    }
  }

  /** Call it inside `migrating`. @param beforeEach may refuse a statement by throwing. */
  runScript(text: string, entry: Circumstances, beforeEach?: (statement: string) => void): void {
    for (const [position, statement] of statementsToRun(text).entries()) {
      if (entry.format === SCHEMA_RULES_FORMAT && createsInternalTable(this.db, statement)) continue;
      beforeEach?.(statement);
      for (const name of storedDateFunctions(statement, entry.format)) this.withoutNowFor(entry).add(name);
      this.run(this.db.prepare(statement).safeIntegers(), [], entry, position);
      if (/\b(analyze|sqlite_stat4)\b/i.test(statement)) dropSamples(this.db);
    }
  }

  /** Runs a transaction that may change the schema. Afterwards the connection is like that of a restarted member. */
  migrating<T>(transaction: () => T): T {
    try {
      return withoutForeignKeys(this.db, transaction);
    } finally {
      rollBack(this.db);
      this.db.pragma("legacy_alter_table = OFF");
      this.db.pragma("writable_schema = RESET"); // the statistics of an ANALYZE would outlast its rollback
      this.ofSchema = this.readSchema();
    }
  }

  private withoutNowFor(entry: Circumstances | undefined): Set<string> {
    return this.ofSchema.withoutNow[(entry?.format ?? 0) >= SCHEMA_RULES_FORMAT ? "since" : "before"];
  }

  private readSchema(): OfSchema {
    const definitions = definitionsOf(this.db);
    const withoutNow = {
      before: new Set(functionsWithoutNow(definitions, 0)),
      since: new Set(functionsWithoutNow(definitions)),
    };
    const guard = new WriteGuard(this.db);
    return {
      statements: new StatementCache((text) => prepared(this.db, text)),
      guard,
      plainInserts: new PlainInserts(guard.explainer),
      oldKeys: new OldKeys(this.db),
      withoutNow,
    };
  }

  /** Logged entries depend on these bytes, so nothing here may change. */
  private draw(outputLength: number): Buffer {
    const { running } = this;
    if (running === null) return randomBytes(outputLength);
    running.draws += 1;
    return createHash("shake128", { outputLength })
      .update(`${running.entry.seed} ${running.position} ${running.draws}`)
      .digest();
  }
}

/** @throws if no transaction may run the statement. */
export function prepared(db: Database, text: string): Prepared {
  const [first, second, third] = wordsOf(text);
  const isRollbackTo = first === "ROLLBACK" && (second === "TO" || third === "TO");
  const isSavepoint = (first === "SAVEPOINT" || first === "RELEASE" || isRollbackTo) && !/raft_call/i.test(text);
  const isExplanation = explains(text);
  if (!isSavepoint && !isExplanation) checkBeginning(text, "transaction");
  const statement = db.prepare(text).safeIntegers();
  const mayInsert =
    first === "INSERT" || first === "REPLACE" || (first === "WITH" && hasWord(text, (word) => word === "INTO"));
  return {
    statement,
    mayInsert,
    kind: isSavepoint ? "savepoint" : statement.readonly || isExplanation ? "read" : "write",
  };
}
