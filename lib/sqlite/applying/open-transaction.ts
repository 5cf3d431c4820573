import { StorageError, StorageFullError } from "../../base/errors.js";
import type { Clock } from "../../base/ports.js";
import { invariant, InvariantError } from "../../core/invariant.js";
import { rollBack } from "../file/batch-transaction.js";
import { codeOf, type Database, reasonOf } from "../base/driver.js";
import type { Sql } from "../base/program.js";
import { ownSql } from "../base/sql-tag.js";

/** A batch is committed after this time, or once the uncommitted entries have this size. */
const COMMIT_AFTER = { ms: 200, bytes: 1 << 20 };
const RETRY_MS = 1_000;

/** A batch that has been applied inside the open transaction. */
export interface AppliedBatch {
  /** The size of its entries. Infinity commits it at once. */
  readonly bytes: number;
  /** Writes the same rows again, and has no other effect. */
  redo(): void;
  /** Stores that the database has reached this batch. */
  storeMark(): void;
  /** The journal of the pipes after this batch. It is stored with the mark. */
  readonly journal?: { write(): void; onCommitted(): void } | undefined;
}

/**
 * Lets many batches share one transaction of SQLite. A commit writes every changed page, which costs more than the
 * statements, and it can wait because Raft's log is what is durable. Queries use the same connection, so they see all.
 *
 * `OR ROLLBACK`, a full disk or an I/O error rolls back the whole transaction, and with it acknowledged writes. So the
 * batches are kept until their commit, and `recover` must come before every use of the connection.
 */
export class OpenTransaction {
  private sql: Sql;
  private batches: AppliedBatch[] = [];
  private bytes = 0;
  private hasFailed = false;
  /** A `damaged` trial ends with a rollback of the whole transaction; see `noteDamage`. */
  private trial: "none" | "running" | "damaged" = "none";
  private cancelTimer: (() => void) | null = null;

  /** @param onFailure hears of the first in a row of failed commits that nobody has waited for. */
  constructor(
    private db: Database,
    private readonly clock: Pick<Clock, "schedule">,
    private readonly onFailure: (error: unknown) => void,
  ) {
    this.sql = ownSql(db);
  }

  /** True if a trial is a savepoint in the open transaction, rather than a transaction of its own. */
  get hasBatches(): boolean {
    return this.batches.length > 0;
  }

  /** Goes on with a new connection. Closing the old one has rolled the batches back. */
  moveTo(db: Database): void {
    this.db = db;
    this.sql = ownSql(db);
  }

  /** Comes before the statements of a batch. */
  begin(): void {
    invariant(this.trial === "none", () => "a batch would be applied inside a trial, and be rolled back with it");
    if (this.db.inTransaction) return;
    this.restore();
    if (this.batches.length === 0) this.sql`BEGIN`;
  }

  /** Comes after the statements of a batch. If it throws, the batch is rolled back and forgotten. */
  add(batch: AppliedBatch): void {
    if (this.bytes + batch.bytes >= COMMIT_AFTER.bytes) return this.commitThrough(batch);
    this.batches.push(batch);
    this.bytes += batch.bytes;
    this.cancelTimer ??= this.clock.schedule(COMMIT_AFTER.ms, () => this.commitOnTime());
  }

  /**
   * Applies the batches again if SQLite has rolled them back.
   * @throws {StorageError | StorageFullError} for as long as that fails.
   */
  recover(): void {
    if (!this.db.inTransaction) this.orRollBack(() => this.restore());
  }

  /** Like `commit`, but throws like `recover`. */
  flush(): void {
    this.orRollBack(() => this.commit());
  }

  /** Leaves no transaction open. After an error, the batches are still kept. */
  commit(): void {
    const last = this.batches.at(-1);
    if (last !== undefined) this.commitThrough(last);
  }

  /** Like `commit`, but returns false if the disk is full. */
  commitIfRoom(): boolean {
    try {
      this.commit();
      return true;
    } catch (error) {
      if (codeOf(error) === "SQLITE_FULL") return false;
      throw error;
    }
  }

  /** Throws like `recover`. No transaction of the application may name this savepoint; see `StatementRunner`. */
  beginTrial(): void {
    invariant(this.trial === "none", () => "a trial would begin inside another, and see its writes");
    this.recover();
    this.orRollBack(() => (this.db.inTransaction ? this.sql`SAVEPOINT raft_calls` : this.sql`BEGIN`));
    this.trial = "running";
  }

  endTrial(): void {
    const { trial } = this;
    if (trial === "none") return;
    this.trial = "none";
    if (trial === "damaged" || this.batches.length === 0 || !this.db.inTransaction) return rollBack(this.db);
    this.orRollBack(() => {
      this.sql`ROLLBACK TO raft_calls`;
      this.sql`RELEASE raft_calls`;
    });
  }

  /** Once a statement has met a damaged page, SQLite refuses every write and the commit until the rollback. */
  noteDamage(): void {
    if (this.trial === "none") rollBack(this.db);
    else this.trial = "damaged";
  }

  close(): void {
    this.cancelTimer?.();
    this.flush();
  }

  private commitThrough(last: AppliedBatch): void {
    invariant(this.trial === "none" || !this.db.inTransaction, () => "the writes of a trial would be committed");
    try {
      if (!this.db.inTransaction) this.redo();
      last.storeMark();
      last.journal?.write();
      this.sql`COMMIT`;
    } finally {
      rollBack(this.db);
    }
    last.journal?.onCommitted();
    this.batches = [];
    this.bytes = 0;
    this.hasFailed = false;
    this.cancelTimer?.();
    this.cancelTimer = null;
  }

  /** If the disk has no room for the batches, they stay in SQLite's cache, so that queries go on. */
  private restore(): void {
    if (!this.commitIfRoom()) this.redo();
  }

  private redo(): void {
    this.sql`BEGIN`;
    for (const batch of this.batches) batch.redo();
  }

  /** After an error, the transaction may hold half a trial, so it must never be committed. */
  private orRollBack(step: () => void): void {
    try {
      step();
    } catch (cause) {
      rollBack(this.db);
      if (codeOf(cause) === "") throw cause;
      if (codeOf(cause) === "SQLITE_FULL")
        throw new StorageFullError("the database has no room for the latest transactions", { cause });
      const message = `this member's database has failed (${reasonOf(cause)}); check its disk`;
      throw new StorageError("transaction", message, { cause });
    }
  }

  private commitOnTime(): void {
    this.cancelTimer = null;
    try {
      this.commit();
    } catch (error) {
      if (!this.hasFailed || error instanceof InvariantError) this.onFailure(error);
      this.hasFailed = true;
      this.cancelTimer = this.clock.schedule(RETRY_MS, () => this.commitOnTime());
    }
  }
}
