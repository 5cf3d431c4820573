import type { Statement } from "better-sqlite3";
import type { Timer, TimerEdit, TimerTable } from "../../coordination/timer-table.js";
import type { Capacity } from "../../coordination/user-counts.js";
import type { LogIndex } from "../../../core/entry.js";
import type { Database } from "../driver.js";
import { valueCodec } from "../entries.js";
import type { LoggedMigration } from "../own-tables.js";
import type { Sql } from "../program.js";
import { ownSql } from "../sql.js";
import { TIMER_WRITES, type TriedMigration } from "./entries.js";

/**
 * The bytes of a database's timers and wills. Only a trial checks them, and every member applies what it has logged. So
 * members may differ in this capacity, and a change needs no new format.
 */
export const DATABASE_TIMER_BYTES: Capacity = { all: 256 << 20, ofUser: 16 << 20 };

interface Row extends Omit<Timer, "client"> {
  readonly client: LogIndex | null;
  readonly is_renewing: number;
}

/**
 * Timers and wills are rows, so that they commit together with the transaction that sets them. The member's
 * `TimerTable` mirrors them, and tells the store when to fire.
 */
export class TimerRows {
  private readonly sql: Sql;
  private readonly setting: Statement;
  private readonly removal: Statement;
  private readonly rewriting: Statement;

  /** @param onWaiting hears why this member leaves a timer to the others. */
  constructor(
    db: Database,
    readonly mirror: TimerTable,
    private readonly transactions: object,
    private readonly onWaiting: (reason: string) => void,
  ) {
    this.sql = ownSql(db);
    this.setting = db.prepare("REPLACE INTO raft_timers VALUES (?, ?, ?, ?, ?, ?)").safeIntegers();
    this.removal = db.prepare("DELETE FROM raft_timers WHERE name = ?").safeIntegers();
    this.rewriting = db.prepare("UPDATE raft_timers SET payload = ? WHERE name = ?");
  }

  /** @param write one of `TIMER_WRITES`. */
  statementOf(write: number): Statement {
    return write === TIMER_WRITES.set ? this.setting : this.removal;
  }

  /** Unlike the mirror, this sees what the running trial has written. */
  get(name: string): Timer | undefined {
    const [row] = this.sql<Row>`SELECT * FROM raft_timers WHERE name = ${name}`;
    return row && this.timerOf(row);
  }

  /** All timers and wills, to be rewritten. A transaction that this member lacks is no problem yet. */
  all(): Timer[] {
    return this.sql<Timer>`SELECT name, time, user, payload FROM raft_timers ORDER BY rowid`;
  }

  /** Each timer keeps its place in the order of firing. */
  edit(edits: readonly TimerEdit[]): void {
    for (const [name, payload] of edits)
      if (payload === null) this.removal.run(name);
      else this.rewriting.run(payload, name);
  }

  /** True for a timer that `makeDue` has made. */
  wasWill(name: string): boolean {
    return this.sql`SELECT 1 FROM raft_timers WHERE name = ${name} AND is_renewing = 1`.length > 0;
  }

  /** Turns the wills of a client into due timers, and returns their names. `is_renewing` tells them from other timers. */
  makeDue(client: LogIndex, now: number): string[] {
    const rows = this
      .sql<Row>`UPDATE raft_timers SET time = ${now}, client = NULL, is_renewing = 1 WHERE client = ${client} RETURNING name`;
    return rows.map(({ name }) => name);
  }

  /** Call it after the commit that may have changed this row. */
  refresh(name: string): void {
    const timer = this.get(name);
    if (timer === undefined) this.mirror.cancel(name);
    else this.mirror.load(timer);
  }

  refreshAll(): void {
    this.mirror.restore(this.sql<Row>`SELECT * FROM raft_timers ORDER BY rowid`.map((row) => this.timerOf(row)));
  }

  /**
   * Reading all timers may block the member for seconds. That is needed only if the migration may have changed some, if
   * only through a trigger, or to bring back those that were left to others.
   */
  refreshAfter(migration: TriedMigration, logged: readonly LoggedMigration[]): void {
    const mayHaveChanged = migration.timers !== undefined || logged.some(({ text }) => /raft_timers/i.test(text));
    if (mayHaveChanged || this.mirror.hasParked) this.refreshAll();
  }

  /** Until its next start or migration, this member no longer tries to fire the timer. */
  leaveToOthers(timer: Timer): void {
    this.mirror.load({ ...timer, time: Infinity });
    this.onWaiting(
      `${JSON.stringify(actionOf(timer)[0])}, which has failed on this member while a member's program was newer or older than the schema`,
    );
  }

  private canRun(transaction: string): boolean {
    if (Object.hasOwn(this.transactions, transaction)) return true;
    this.onWaiting(`${JSON.stringify(transaction)}, which this member lacks`);
    return false;
  }

  private timerOf({ name, time, user, payload, client, is_renewing }: Row): Timer {
    const timer = { name, time: this.canRun(actionOf({ payload })[0]) ? time : Infinity, user, payload };
    return client === null ? timer : { ...timer, client: { id: client, isRenewing: is_renewing === 1 } };
  }
}

/** The values of `TIMER_WRITES.set`. */
export function valuesOf({ name, time, user, payload, client }: Timer): unknown[] {
  return [name, time, user, payload, client?.id ?? null, Number(client?.isRenewing === true)];
}

/** Reverses `valuesOf`, but leaves out the client. */
export function timerIn([name, time, user, payload]: readonly unknown[]): Timer {
  return { name, time, user, payload } as Timer;
}

/** A timer is as slow as its transaction. See `WorkItem.name`. */
export function workNameOf(timer: Timer | undefined): string {
  return timer === undefined ? "(timer)" : actionOf(timer)[0];
}

export function actionOf({ payload }: Pick<Timer, "payload">): [name: string, ...args: unknown[]] {
  return valueCodec.decode(payload as Uint8Array) as [string]; // `at` has checked it
}
