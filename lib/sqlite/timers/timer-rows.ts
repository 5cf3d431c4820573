import type { Statement } from "better-sqlite3";
import { bytesOf, type Timer, type TimerEdit } from "../../store/coordination/timer-table.js";
import type { WarningCode } from "../../base/warning.js";
import type { LogIndex } from "../../core/entry.js";
import { invariant } from "../../core/invariant.js";
import type { Database } from "../base/driver.js";
import { valueCodec } from "../entries/calls.js";
import type { LoggedMigration } from "../file/own-tables.js";
import type { Sql } from "../base/program.js";
import { ownSql } from "../base/sql-tag.js";
import { type Effect, TIMER_WRITES, type TriedMigration } from "../entries/effects.js";
import { type StoredTimer, TimerIndex } from "./timer-index.js";

/** All timers are read in slices of this size, by `bytesOf`. One takes a few milliseconds. */
const SLICE_BYTES = 512 << 10;

interface Row extends Omit<StoredTimer, "client"> {
  readonly client: LogIndex | null;
  readonly is_renewing: number;
}

/** What an entry has done to the rows. A row that has changed is in both lists. */
export interface TimerChange {
  readonly removed: readonly StoredTimer[];
  /** In the order in which they were set. */
  readonly added: readonly StoredTimer[];
}

/**
 * Timers and wills are rows, so that they commit together with the transaction that sets them. The member's
 * `TimerIndex` follows the applied rows, and tells the store when to fire.
 */
export class TimerRows {
  private readonly sql: Sql;
  private readonly setting: Statement;
  private readonly removal: Statement;
  private readonly rewriting: Statement;

  /** @param warn hears why this member leaves a timer to the others. */
  constructor(
    private readonly db: Database,
    readonly index: TimerIndex,
    private readonly transactions: object,
    private readonly warn: (code: WarningCode, message: string) => void,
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

  /** Unlike the index, this sees what the running trial has written. */
  get(name: string): StoredTimer | undefined {
    const [row] = this.sql<Row>`SELECT rowid, * FROM raft_timers WHERE name = ${name}`;
    return row && timerOf(row);
  }

  /** Those of these timers that exist, in the order in which they were set. */
  byNames(names: readonly string[]): StoredTimer[] {
    return names.flatMap((name) => this.get(name) ?? []).sort((a, b) => a.rowid - b.rowid);
  }

  /** @param rowid one of the index. */
  byRowid(rowid: number): StoredTimer {
    const [row] = this.sql<Row>`SELECT rowid, * FROM raft_timers WHERE rowid = ${rowid}`;
    invariant(row !== undefined, () => `the timer in row ${rowid} is in the index, but not in the database`);
    return timerOf(row);
  }

  /** All timers and wills, in the order of their rows. */
  *all(): Generator<StoredTimer> {
    for (const slice of this.slices()) yield* slice;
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

  /** Turns the wills of a client into due timers. `is_renewing` tells them from other timers. */
  makeDue(client: LogIndex, now: number): TimerChange {
    const removed = this.sql<Row>`SELECT rowid, * FROM raft_timers WHERE client = ${client} ORDER BY rowid`.map(
      timerOf,
    );
    this.sql`UPDATE raft_timers SET time = ${now}, client = NULL, is_renewing = 1 WHERE client = ${client}`;
    return {
      removed,
      added: removed.map(({ rowid, name, user, payload }) => ({ rowid, name, time: now, user, payload })),
    };
  }

  /** Call it once the batch of this change has been applied. */
  updateIndex({ removed, added }: TimerChange): void {
    for (const timer of removed) this.index.remove(timer);
    for (const timer of added) this.addTo(this.index, timer);
  }

  /** Fills an empty index, and lets the event loop turn between two slices. Nothing may write to the database meanwhile. */
  async load(pause: () => Promise<void>): Promise<void> {
    let isFirst = true;
    for (const added of this.slices()) {
      if (!isFirst) await pause();
      isFirst = false;
      this.updateIndex({ removed: [], added });
    }
  }

  /**
   * Reading all timers at once blocks the member. That is needed only if the migration may have changed some, if only
   * through a trigger, or to try the parked ones on the new schema at once.
   */
  reloadAfter(migration: TriedMigration, logged: readonly LoggedMigration[]): void {
    const mayHaveChanged = migration.timers !== undefined || logged.some(({ text }) => /raft_timers/i.test(text));
    if (!mayHaveChanged && !this.index.hasParked) return;
    const index = new TimerIndex();
    for (const timer of this.all()) this.addTo(index, timer);
    this.index.replaceWith(index);
  }

  /** Warns that the timer has failed, perhaps only because the program and the schema don't fit. */
  warnOfMisfit(timer: Timer): void {
    this.warnOfWaiting(
      `${JSON.stringify(actionOf(timer)[0])}, which has failed on this member while a member's program was newer or older than the schema`,
    );
  }

  /** Returns false, and warns, if this member lacks the timer's transaction. */
  checkRunnable(timer: Timer): boolean {
    const [transaction] = actionOf(timer);
    if (Object.hasOwn(this.transactions, transaction)) return true;
    this.warnOfWaiting(`${JSON.stringify(transaction)}, which this member lacks`);
    return false;
  }

  private warnOfWaiting(reason: string): void {
    const message = `a timer needs the transaction ${reason}; it waits for a member that can run it, or until it is cancelled`;
    this.warn("RXRAFT_TIMER_WAITS", message);
  }

  private addTo(index: TimerIndex, timer: StoredTimer): void {
    index.add(timer, this.checkRunnable(timer) ? "runnable" : "parked");
  }

  /** The connection is free between two slices. */
  private *slices(): Generator<StoredTimer[]> {
    const rowsAfter = this.db.prepare<[number], Row>("SELECT rowid, * FROM raft_timers WHERE rowid > ? ORDER BY rowid");
    for (let after: number | undefined = -Infinity; after !== undefined;) {
      const slice: StoredTimer[] = [];
      let bytes = 0;
      for (const row of rowsAfter.iterate(after)) {
        const timer = timerOf(row);
        slice.push(timer);
        bytes += bytesOf(timer);
        if (bytes >= SLICE_BYTES) break;
      }
      yield slice;
      after = bytes >= SLICE_BYTES ? slice.at(-1)?.rowid : undefined;
    }
  }
}

function timerOf({ rowid, name, time, user, payload, client, is_renewing }: Row): StoredTimer {
  return client === null
    ? { rowid, name, time, user, payload, ...(is_renewing === 1 && { wasWill: true }) }
    : { rowid, name, time, user, payload, client: { id: client, isRenewing: is_renewing === 1 } };
}

/** The names of the timers that an effect sets or removes. */
export function timerNamesIn({ writes }: Effect): string[] {
  return [...new Set(writes.flatMap(([text, [name]]) => (text < 0 ? [name as string] : [])))];
}

/** The values of `TIMER_WRITES.set`. */
export function valuesOf({ name, time, user, payload, client }: Timer): unknown[] {
  return [name, time, user, payload, client?.id ?? null, Number(client?.isRenewing === true)];
}

/** Reverses `valuesOf`, but leaves out the client. */
export function timerIn([name, time, user, payload]: readonly unknown[]): Timer {
  return { name, time, user, payload } as Timer;
}

export function actionOf({ payload }: Pick<Timer, "payload">): [name: string, ...args: unknown[]] {
  return valueCodec.decode(payload as Uint8Array) as [string]; // `at` has checked it
}
