// A node of the SQLite example that inserts rows without a pause. It prints each acknowledged row as `[key, id]`.
// The first line of its input ends the writes, the second makes it catch up, and the end of the input stops it.
import { createInterface } from "node:readline";
import { openSession, ProposalIndeterminateError, TimeoutError } from "rxraft";
import { openSqlite, type SqliteOptions } from "../../examples/sqlite/database.js";

const CALLERS = 8;
/** After so many of its own rows, the node drops its log. So the kills also hit checkpoints, transfers and restores. */
const COMPACT_EVERY = 150;

const { node, run } = JSON.parse(process.argv[2] ?? "") as { node: SqliteOptions<never>["node"]; run: number };
const db = await openSqlite({
  node,
  // Nothing is unique, so a command that took effect twice leaves two rows.
  migrations: ["CREATE TABLE rows (id INTEGER PRIMARY KEY, key TEXT, at INTEGER, seed TEXT)"],
  transactions: {
    add: ({ sql, now, seed }, key: string) =>
      sql<{ id: number }>`INSERT INTO rows (key, at, seed) VALUES (${key}, ${now}, ${seed}) RETURNING id`[0]?.id,
  },
});
db.node.serverMetrics.subscribe(); // a failure of the node ends the process

let isWriting = true;
let count = 0;

async function write(): Promise<void> {
  while (isWriting) {
    const number = (count += 1);
    const key = `${run}/${number}`;
    try {
      console.log(JSON.stringify([key, await db.run("add", key)]));
    } catch (error) {
      if (!(error instanceof TimeoutError || error instanceof ProposalIndeterminateError)) throw error;
    }
    if (number % COMPACT_EVERY === 0) db.node.compactLog((await db.node.takeSnapshot()).last.index);
  }
}

const writers = Promise.all(Array.from({ length: CALLERS }, write));
const input = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
await input.next();
isWriting = false;
await writers;
console.log("idle");
await input.next();
// Unlike a read, a command waits for a leader. Once it is applied, so are all rows.
await (await openSession(db.node, { timeoutMs: 600_000 })).close();
console.log("caught up");
await input.next();
await db.stop();
