/** SQLite as a state machine. The log holds the names and arguments of transactions, and no SQL. */
import { randomUUID } from "node:crypto";
import { isPromise } from "node:util/types";
import type { Statement } from "better-sqlite3";
import { Subject } from "rxjs";
import { type Committed, type DiskMachine, msgpackCodec } from "rxraft";
import { DatabaseFile } from "./file.js";

/** Runs one statement and returns its rows. In sql`… ${value}`, the value is a parameter, never a part of the text. */
export type Sql = <Row>(text: TemplateStringsArray, ...values: unknown[]) => Row[];

/** What a transaction may use besides its arguments. Every node gets the same. */
export interface Context {
  readonly sql: Sql;
  /** When the transaction was proposed, in milliseconds since 1970. */
  readonly now: number;
  /** A random UUID. */
  readonly seed: string;
}

/** Synchronous functions, by name. One that throws has no effect. Arguments and results are plain data. */
export type Transactions = Readonly<Record<string, (context: Context, ...args: never[]) => unknown>>;

export interface Schema<T extends Transactions = Transactions> {
  /** The SQL that leads to version 1, 2, 3 … Add to the end, and never change an entry. */
  readonly migrations: readonly string[];
  readonly transactions: T;
}

export interface Command {
  /** The transaction to run; null for a command that only migrates. */
  readonly name: string | null;
  readonly args: readonly unknown[];
  /** The database is migrated to this version first, if it is older. */
  readonly version: number;
  readonly now: number;
  readonly seed: string;
}

export type Result = { readonly value: unknown } | { readonly refusal: string };
export type Query<A = unknown> = (sql: Sql) => A;

export const resultCodec = msgpackCodec<Result>();

/** An insert into a table with row ids would change `last_insert_rowid()`. */
const OWN_TABLES = `
  CREATE TABLE raft (mark TEXT, version INTEGER, syncs INTEGER);
  CREATE TABLE raft_results (log_index INTEGER PRIMARY KEY, result BLOB) WITHOUT ROWID;
  INSERT INTO raft VALUES (NULL, 0, 0)`;

/** SQLite's errors that depend only on the data, and so are the same on every node. */
const REFUSALS = /^SQLITE_(ERROR|CONSTRAINT|MISMATCH|RANGE|TOOBIG)/;
/** Commands share one transaction of SQLite. These would let one command undo the others. */
const UNDOES_OTHERS = /\b(or|conflict|raise\s*\()\s*rollback\b|\binitially\s+deferred\b|\bdefer_foreign_keys\b/i;
/** A statement that would end that transaction. In a trigger, END ends only the trigger. */
const ENDS_BATCH = /(?<=(^|;)\s*)(commit|rollback|savepoint|release|end(?<!\btrigger\b.*))\b/is;
const COMMENTS_AND_TEXTS = /--[^\n]*|\/\*.*?\*\/|'[^']*'/gs;

export class SqliteMachine implements DiskMachine<Command, Result, Query, unknown> {
  /** Emits after each batch of commands, and after each restore. */
  readonly changes = new Subject<void>();
  #file: DatabaseFile | null = null;
  readonly #statements = new WeakMap<TemplateStringsArray, Statement>();
  /** An error that only this node has, such as a full disk. It stops the node, even if a transaction catches it. */
  #failure: Error | null = null;

  constructor(
    private readonly directory: string,
    private readonly schema: Schema,
  ) {}

  async open(): Promise<string | null> {
    this.#file = await DatabaseFile.open(this.directory);
    try {
      const { db } = this.#file;
      const names = db.prepare("SELECT name FROM sqlite_schema").pluck().all();
      if (names.length === 0) db.transaction(() => db.exec(OWN_TABLES))();
      else if (!names.includes("raft")) throw new Error(`${db.name} has data that no other node has; move it aside`);
      return this.#sql<{ mark: string | null }>`SELECT mark FROM raft`[0]?.mark ?? null;
    } catch (error) {
      await this.close();
      throw error;
    }
  }

  prepare(command: Command): Command {
    return { ...command, now: Date.now(), seed: randomUUID() };
  }

  apply(batch: readonly Committed<Command>[], mark: string): Result[] {
    const { db } = this.#opened;
    this.#failure = null; // that of a query has gone to its caller
    // Inside the batch's transaction, each call of this function is a savepoint.
    const run = db.transaction((command: Command) => resultCodec.encode({ value: this.#run(command) }));
    const applyOne = ({ index, command }: Committed<Command>): Result => {
      let result: Uint8Array;
      try {
        result = run(command);
      } catch (error) {
        this.#note(error);
        result = resultCodec.encode({ refusal: error instanceof Error ? error.message : String(error) });
      }
      if (this.#failure !== null) throw this.#failure;
      this.#sql`INSERT INTO raft_results VALUES (${index}, ${result})`;
      return resultCodec.decode(result);
    };
    const results = db.transaction(() => {
      const outcomes = batch.map(applyOne);
      this.#sql`UPDATE raft SET mark = ${mark}`;
      return outcomes;
    })();
    this.changes.next();
    return results;
  }

  results(indexes: readonly number[]): Result[] {
    return indexes.map((index) => {
      const [row] = this.#sql<{ result: Uint8Array }>`SELECT result FROM raft_results WHERE log_index = ${index}`;
      if (row === undefined) throw new Error(`the database has no result of command ${index}`);
      return resultCodec.decode(row.result);
    });
  }

  sync(mark: string, keepResultsAfter: number): void {
    this.#opened.commitDurably(() => {
      // The counter makes sure that something changes. Otherwise SQLite would neither write nor sync.
      this.#sql`UPDATE raft SET mark = ${mark}, syncs = syncs + 1`;
      this.#sql`DELETE FROM raft_results WHERE log_index <= ${keepResultsAfter}`;
    });
  }

  query<A>(query: Query<A>): A {
    return query(this.#sql);
  }

  snapshot(): AsyncIterable<Uint8Array> {
    return this.#opened.copy();
  }

  async restore(chunks: AsyncIterable<Uint8Array>, mark: string): Promise<void> {
    await this.#opened.replace(chunks, (db) => {
      db.prepare("UPDATE raft SET mark = ?").run(mark);
      db.exec("DELETE FROM raft_results");
    });
    this.changes.next();
  }

  async close(): Promise<void> {
    const file = this.#opened;
    this.#file = null;
    await file.close();
  }

  /** The number of migrations that this database has had. */
  get version(): number {
    return this.#sql<{ version: number }>`SELECT version FROM raft`[0]?.version ?? 0;
  }

  #run({ name, args, version, now, seed }: Command): unknown {
    for (const migration of this.schema.migrations.slice(this.version, version)) {
      this.#opened.db.exec(checked(migration));
      this.#sql`UPDATE raft SET version = version + 1`;
    }
    if (name === null) return undefined;
    const transaction = this.schema.transactions[name];
    // To refuse the command would be wrong, because other nodes may know the transaction.
    if (transaction === undefined) this.#failure = new Error(`this node has no transaction "${name}"; upgrade it`);
    const value = transaction?.({ sql: this.#sql, now, seed }, ...(args as never[]));
    if (!isPromise(value)) return value;
    value.catch(() => undefined); // an unhandled rejection would end the process of every node
    throw new Error("the transaction has returned a Promise; it must not be async");
  }

  readonly #sql: Sql = <Row>(text: TemplateStringsArray, ...values: unknown[]): Row[] => {
    const { db } = this.#opened;
    try {
      let statement = this.#statements.get(text);
      if (statement?.database !== db) this.#statements.set(text, (statement = db.prepare(checked(text.join("?")))));
      if (!statement.readonly && !db.inTransaction)
        throw new Error("only a transaction may write, and before it returns");
      if (statement.reader) return statement.all(values) as Row[];
      statement.run(values);
      return [];
    } catch (error) {
      this.#note(error);
      throw error;
    }
  };

  #note(error: unknown): void {
    const code = String((error as { code?: unknown } | null)?.code);
    if (code.startsWith("SQLITE_") && !REFUSALS.test(code)) this.#failure ??= error as Error;
  }

  get #opened(): DatabaseFile {
    if (this.#file === null) throw new Error("the database is closed");
    return this.#file;
  }
}

function checked(sql: string): string {
  const words = sql.replace(COMMENTS_AND_TEXTS, " ");
  const [found] = UNDOES_OTHERS.exec(words) ?? ENDS_BATCH.exec(words) ?? [];
  if (found !== undefined) throw new Error(`"${found}" could undo other callers' transactions; do without it`);
  return sql;
}
