import { createHash, randomBytes } from "node:crypto";
import type { Statement } from "better-sqlite3";
import { rollBack, withoutForeignKeys } from "../batch.js";
import type { Database } from "../driver.js";
import { replaceImpureFunctions } from "../functions.js";
import { definitionsOf, dropSamples, storedDateFunctions } from "../schema.js";
import { checkBeginning, wordsOf } from "../syntax.js";
import type { Circumstances } from "./entries.js";
import { statementsToRun } from "./script.js";
import { execute, type Executed, explains, type Shape, StatementCache } from "./statements.js";
import { WriteGuard } from "./write-guard.js";

/** A statement of a transaction. The log gets all but those of the kind `read`. */
export interface Prepared {
  readonly statement: Statement;
  readonly kind: "read" | "write" | "savepoint";
  /** What `WriteGuard.admit` has returned, once a trial has asked. */
  check?: () => void;
}

/** What is worked out once for each schema. */
interface OfSchema {
  readonly statements: StatementCache<Prepared>;
  readonly guard: WriteGuard;
  readonly withoutNow: Set<string>;
}

/** Runs statements so that they write the same rows in a trial and on every member. */
export class Writer {
  readonly sqliteVersion: string;
  private ofSchema: OfSchema;
  /** Null unless a statement of an entry is running. */
  private running: { readonly entry: Circumstances; readonly position: number | null; draws: number } | null = null;

  /** @param calendar see `replaceImpureFunctions`. */
  constructor(
    readonly db: Database,
    calendar: Database,
  ) {
    this.sqliteVersion = calendar.prepare("SELECT sqlite_version()").pluck().get() as string;
    replaceImpureFunctions(db, calendar, () => this.running?.entry.now ?? null, {
      allowsNow: (name) => !this.ofSchema.withoutNow.has(name),
      randomBytes: (length) => this.draw(length),
    });
    this.ofSchema = this.readSchema();
  }

  get guard(): WriteGuard {
    return this.ofSchema.guard;
  }

  prepare(text: string): Prepared {
    return this.ofSchema.statements.get(text);
  }

  /** @param position of the statement among those of its entry; null if it is not logged. */
  run(
    statement: Statement,
    values: readonly unknown[],
    entry: Circumstances,
    position: number | null,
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
      beforeEach?.(statement);
      for (const name of storedDateFunctions(statement)) this.ofSchema.withoutNow.add(name);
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

  private readSchema(): OfSchema {
    const withoutNow = new Set(definitionsOf(this.db).flatMap(({ sql }) => storedDateFunctions(sql)));
    return {
      statements: new StatementCache((text) => prepared(this.db, text)),
      guard: new WriteGuard(this.db),
      withoutNow,
    };
  }

  /** Logged entries depend on these bytes, so nothing here may change. */
  private draw(outputLength: number): Buffer {
    const { running } = this;
    if (typeof running?.position !== "number") return randomBytes(outputLength);
    running.draws += 1;
    return createHash("shake128", { outputLength })
      .update(`${running.entry.seed} ${running.position} ${running.draws}`)
      .digest();
  }
}

function prepared(db: Database, text: string): Prepared {
  const [first, second, third] = wordsOf(text);
  const isRollbackTo = first === "ROLLBACK" && (second === "TO" || third === "TO");
  const isSavepoint = (first === "SAVEPOINT" || first === "RELEASE" || isRollbackTo) && !/raft_call/i.test(text);
  const isExplanation = explains(text);
  if (!isSavepoint && !isExplanation) checkBeginning(text, "transaction");
  const statement = db.prepare(text).safeIntegers();
  return { statement, kind: isSavepoint ? "savepoint" : statement.readonly || isExplanation ? "read" : "write" };
}
