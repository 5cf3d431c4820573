// SQLite without rxraft. It has a node's settings, and each transaction is as large as a node's largest batch.
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import Database from "better-sqlite3";
import { obey } from "../orders.js";
import { CALLERS, ROW_BYTES, ROWS_PER_COMMAND, rowsOfCommand, TABLE, usage } from "./sqlite-rows.js";

export type AloneOrders = typeof ORDERS;

const ORDERS = {
  fill({ directory, bytes }: { directory: string; bytes: number }) {
    const db = open(directory);
    const insert = db.exec(TABLE).prepare("INSERT INTO rows (data) VALUES (?)");
    const insertBatch = db.transaction(() => {
      for (let caller = 0; caller < CALLERS; caller += 1) for (const row of rowsOfCommand()) insert.run(row);
    });
    for (let done = 0; done < bytes; done += CALLERS * ROWS_PER_COMMAND * ROW_BYTES) insertBatch();
    db.close();
    return usage();
  },
};

function open(directory: string): Database.Database {
  mkdirSync(directory, { recursive: true });
  const db = new Database(join(directory, "db.sqlite"));
  db.pragma("locking_mode = EXCLUSIVE");
  db.pragma("journal_mode = WAL");
  db.pragma("synchronous = NORMAL");
  db.pragma(`journal_size_limit = ${16 << 20}`);
  return db;
}

await obey(ORDERS);
