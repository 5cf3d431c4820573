/**
 * Three releases of a bank. Their transactions mean the same, but write other statements and columns. Each works out
 * the new balance in JavaScript, so a stale entry that took effect would lose an update.
 */
import { randomUUID } from "node:crypto";
import type { Sql, TransactionContext } from "../../../../lib/open/sqlite/index.js";
import type { Model } from "../../../../lib/testing/index.js";

/** An amount of 0 stands for a read. */
export interface Booking {
  readonly id: number;
  readonly account: string;
  readonly amount: number;
}

export type Answer = number | "overdrawn";

type Write = (context: TransactionContext, booking: Booking, balance: number) => void;

/** No constraint keeps a booking from being stored twice. */
export const MIGRATIONS = [
  `CREATE TABLE accounts (name TEXT PRIMARY KEY, balance INTEGER);
   CREATE TABLE ledger (id INTEGER, balance INTEGER, at INTEGER);
   CREATE TABLE planned (id INTEGER, due INTEGER)`,
  // From here on, a refusal rolls back SQLite's whole transaction, with the acknowledged bookings in it.
  `ALTER TABLE ledger ADD receipt TEXT; UPDATE ledger SET receipt = hex(randomblob(4));
   CREATE TRIGGER covered BEFORE INSERT ON ledger WHEN new.balance < 0 BEGIN SELECT RAISE(ROLLBACK, 'overdrawn'); END`,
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

export const RELEASES = WRITES.map((write, at) => ({
  migrations: MIGRATIONS.slice(0, at + 1),
  transactions: {
    book(context: TransactionContext, booking: Booking): number {
      const balance = balanceOf(context.sql, booking.account) + booking.amount;
      write(context, booking, balance);
      if (balance < 0) throw new Error("overdrawn");
      return balance;
    },
    plan({ sql, now, at }: TransactionContext, booking: Booking, delayMs: number): number {
      sql`INSERT INTO planned VALUES (${booking.id}, ${now + delayMs})`;
      at(`booking ${booking.id}`, now + delayMs, ["book", booking]);
      return now + delayMs;
    },
  },
}));

export type Release = (typeof RELEASES)[number];

export function balanceOf(sql: Sql, account: string): number {
  return sql<{ balance: number }>`SELECT balance FROM accounts WHERE name = ${account}`[0]?.balance ?? 0;
}

export const ACCOUNT_MODEL: Model<number, Booking, Answer> = {
  initial: 0,
  step(balance, { amount }, answer) {
    if (balance + amount < 0) return answer === "overdrawn" ? balance : undefined;
    return answer === balance + amount ? answer : undefined;
  },
  stepOpen: (balance, { amount }) => (balance + amount < 0 ? undefined : balance + amount),
  identify: String,
  partition: ({ account }) => account,
  isRead: ({ amount }, answer) => amount === 0 || answer === "overdrawn",
};
