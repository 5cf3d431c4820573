/**
 * Three releases of a bank. Their transactions mean the same, but write other statements and columns. Each works out
 * the new balance in JavaScript, so a stale entry that took effect would lose an update.
 */
import { randomUUID } from "node:crypto";
import { ActionRefusedError } from "../../../lib/index.js";
import {
  d1Of,
  type DatabaseStore,
  type QueryContext,
  type Sql,
  type TransactionContext,
} from "../../../lib/open/sqlite/index.js";
import type { Model } from "../../../lib/testing/index.js";
import { defined } from "../../support/defined.js";

/** An amount of 0 stands for a read. */
export interface Booking {
  readonly id: number;
  readonly account: string;
  readonly amount: number;
}

/** The new balance, or a refusal. One that comes from JavaScript names the balance that it has refused. */
export type Answer = number | "overdrawn" | `overdrawn to ${number}`;

/** The tables that only grow. Only a trigger writes to `audit`. */
export type Table = "ledger" | "planned" | "audit";

export interface Row {
  readonly rowid: number;
  /** The id of the booking. */
  readonly id: number;
  readonly [column: string]: unknown;
}

export interface Rows {
  readonly schema: readonly unknown[];
  readonly accounts: readonly unknown[];
  readonly ledger: readonly (Row & { readonly balance: number; readonly at: number })[];
  readonly planned: readonly (Row & { readonly due: number })[];
  readonly audit: readonly Row[];
  readonly payments: readonly Row[];
  readonly timers: readonly unknown[];
}

type Write = (context: TransactionContext, booking: Booking, balance: number) => void;

/** No constraint keeps a booking from being stored twice. */
export const MIGRATIONS = [
  `CREATE TABLE accounts (name TEXT PRIMARY KEY, balance INTEGER);
   CREATE TABLE ledger (id INTEGER, balance INTEGER, at INTEGER);
   CREATE TABLE approvals (id INTEGER PRIMARY KEY);
   CREATE TABLE payments (id INTEGER REFERENCES approvals);
   CREATE TABLE planned (id INTEGER, due INTEGER)`,
  // From here on, every fourth refusal rolls back SQLite's whole transaction, with the acknowledged bookings in it.
  `ALTER TABLE ledger ADD receipt TEXT; UPDATE ledger SET receipt = hex(randomblob(4));
   CREATE TRIGGER covered BEFORE INSERT ON ledger WHEN new.balance < 0 AND new.id % 4 = 0
   BEGIN SELECT RAISE(ROLLBACK, 'overdrawn'); END`,
  `CREATE TABLE audit (id INTEGER, chance DEFAULT (random()), at DEFAULT CURRENT_TIMESTAMP);
   INSERT INTO audit (id) SELECT id FROM ledger;
   CREATE TRIGGER audited AFTER INSERT ON ledger BEGIN INSERT INTO audit (id) VALUES (new.id); END`,
];

const WRITES: readonly Write[] = [
  ({ sql, now }, { id, account }, balance) => {
    sql`REPLACE INTO accounts VALUES (${account}, ${balance})`;
    sql`INSERT INTO ledger (id, balance, at) VALUES (${id}, ${balance}, ${now})`;
  },
  ({ sql, now }, { id, account }, balance) => {
    sql`INSERT INTO ledger VALUES (${id}, ${balance}, ${now}, ${randomUUID()})`;
    sql`INSERT INTO accounts VALUES (${account}, ${balance}) ON CONFLICT DO UPDATE SET balance = excluded.balance`;
  },
  ({ sql, now }, { id, account }, balance) => {
    sql`REPLACE INTO accounts VALUES (${account}, ${balance})`;
    sql`INSERT INTO ledger SELECT ${id}, ${balance}, ${now}, count(*) || ' at ' || ${Date.now()} FROM audit`;
  },
];

const LAST_ROWS: Readonly<Record<Table, (sql: Sql) => readonly Row[]>> = {
  ledger: (sql) => sql`SELECT rowid, * FROM ledger ORDER BY rowid DESC LIMIT 1`,
  planned: (sql) => sql`SELECT rowid, * FROM planned ORDER BY rowid DESC LIMIT 1`,
  audit: (sql) => sql`SELECT rowid, * FROM audit ORDER BY rowid DESC LIMIT 1`,
};

export const RELEASES = WRITES.map((write, at) => ({
  migrations: MIGRATIONS.slice(0, at + 1),
  transactions: {
    book(context: TransactionContext, booking: Booking): number {
      const balance = balanceOf(context.sql, booking.account) + booking.amount;
      write(context, booking, balance);
      if (balance < 0) throw new Error(`overdrawn to ${balance}`);
      return balance;
    },
    plan({ sql, now, at }: TransactionContext, booking: Booking, delayMs: number): number {
      sql`INSERT INTO planned VALUES (${booking.id}, ${now + delayMs})`;
      at(`booking ${booking.id}`, now + delayMs, ["book", booking]);
      return now + delayMs;
    },
  },
  queries: {
    balance: ({ sql }: QueryContext, account: string): number => balanceOf(sql, account),
    lastRow: ({ sql }: QueryContext, table: Table): Row | null => LAST_ROWS[table](sql)[0] ?? null,
  },
}));

export type Release = (typeof RELEASES)[number];

export type Bank = DatabaseStore<Release["transactions"], Release["queries"]>;

export function tablesOf({ migrations }: Release): Table[] {
  return migrations.length < MIGRATIONS.length ? ["ledger", "planned"] : ["ledger", "planned", "audit"];
}

/** Means the same as the transaction `book`. An overdraft gets no approval, so its payment violates a foreign key. */
export async function bookInPlainSql(
  bank: Bank,
  { id, account, amount }: Booking,
  defersKeys: boolean,
): Promise<number> {
  const d1 = d1Of(bank);
  const approve = d1
    .prepare("INSERT OR IGNORE INTO approvals SELECT id FROM ledger WHERE id = $1 AND balance >= 0")
    .bind(id);
  const pay = d1.prepare("INSERT INTO payments VALUES (?)").bind(id);
  const [, booked] = await d1.batch<{ balance: number }>([
    d1
      .prepare("INSERT INTO accounts VALUES (?1, ?2) ON CONFLICT DO UPDATE SET balance = balance + ?2")
      .bind(account, amount),
    d1
      .prepare("INSERT INTO ledger (id, balance) SELECT ?, balance FROM accounts WHERE name = ? RETURNING balance")
      .bind(id, account),
    ...(defersKeys ? [d1.prepare("PRAGMA defer_foreign_keys = ON"), pay, approve] : [approve, pay]),
  ]);
  return defined(booked?.results[0]).balance;
}

/** @throws the error, unless the bank has refused a booking. */
export function refusalIn(error: unknown): Answer {
  if (!(error instanceof ActionRefusedError)) throw error;
  if (/^FOREIGN KEY constraint failed(: .* in approvals)?$/.test(error.reason)) return "overdrawn";
  const refusal = /overdrawn( to -\d+)?$/.exec(error.reason);
  if (refusal === null) throw error;
  return refusal[0] as Answer;
}

export function rowsOf(sql: Sql): Rows {
  return {
    schema: sql`SELECT sql FROM sqlite_schema WHERE name NOT LIKE 'raft%' ORDER BY name`,
    accounts: sql`SELECT rowid, * FROM accounts`,
    ledger: sql`SELECT rowid, * FROM ledger`,
    planned: sql`SELECT rowid, * FROM planned`,
    audit: sql`SELECT rowid, * FROM audit`,
    payments: sql`SELECT rowid, * FROM payments`,
    timers: sql`SELECT name FROM raft_timers`,
  };
}

export function isPartOf(columns: object, row: Row | undefined): boolean {
  return Object.entries(columns).every(([name, value]) => row?.[name] === value);
}

export function balanceOf(sql: Sql, account: string): number {
  return sql<{ balance: number }>`SELECT balance FROM accounts WHERE name = ${account}`[0]?.balance ?? 0;
}

export const ACCOUNT_MODEL: Model<number, Booking, Answer> = {
  initial: 0,
  step(balance, { amount }, answer) {
    if (balance + amount < 0)
      return answer === "overdrawn" || answer === `overdrawn to ${balance + amount}` ? balance : undefined;
    return answer === balance + amount ? answer : undefined;
  },
  stepOpen: (balance, { amount }) => (balance + amount < 0 ? undefined : balance + amount),
  identify: String,
  partition: ({ account }) => account,
  isRead: ({ amount }, answer) => amount === 0 || typeof answer === "string",
};
