// The process of an application with the SQLite example. The callers are in the same process.
import { ofType, openSession } from "rxraft";
import { openSqlite, type SqliteOptions } from "../../../examples/sqlite/database.js";
import { closedLoop } from "../load.js";
import { obey } from "../orders.js";
import { CALLERS, ROW_BYTES, ROWS_PER_COMMAND, rowsOfCommand, TABLE, usage } from "./sqlite-rows.js";

export type SqliteOrders = typeof ORDERS;

const startedAt = performance.now();
const db = await openSqlite({
  node: JSON.parse(process.argv[2] ?? "") as SqliteOptions<never>["node"],
  migrations: [TABLE],
  transactions: {
    insert({ sql }, rows: Uint8Array[]) {
      for (const row of rows) sql`INSERT INTO rows (data) VALUES (${row})`;
    },
  },
});
const startMs = performance.now() - startedAt;

const insert = () => db.run("insert", rowsOfCommand());
let transfers = 0;
let writer: { readonly stop: AbortController; readonly load: ReturnType<typeof closedLoop> } | undefined;

const ORDERS = {
  leads: () => db.node.metrics.value.leadership?.established === true,
  term: () => db.node.metrics.value.term,
  startMs: () => startMs,
  usage,
  stop: () => db.stop(),

  async fill({ bytes }: { bytes: number }) {
    const run = async (): Promise<void> => {
      while ((bytes -= ROWS_PER_COMMAND * ROW_BYTES) >= 0) await insert();
    };
    await Promise.all(Array.from({ length: CALLERS }, run));
  },

  /** Resolves with the number of rows, once this node has applied a command of its own, and so all earlier ones. */
  async catchUp() {
    await (await openSession(db.node, { timeoutMs: 600_000 })).close();
    return await db.read((sql) => sql<{ id: number }>`SELECT max(id) AS id FROM rows`[0]?.id, { consistency: "stale" });
  },

  startWriting() {
    db.node.events.pipe(ofType("SnapshotSent")).subscribe(() => (transfers += 1));
    const stop = new AbortController();
    writer = { stop, load: closedLoop({ callers: 1, warmSeconds: 0, seconds: Infinity }, insert, stop) };
  },
  async stopWriting() {
    if (writer === undefined) throw new Error("nobody is writing");
    writer.stop.abort();
    return { ...(await writer.load), transfers };
  },
};

await obey(ORDERS);
