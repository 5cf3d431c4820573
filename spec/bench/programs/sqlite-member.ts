// The process of an application with `rxraft/sqlite`. The callers are in the same process.
import { filter, firstValueFrom, map } from "rxjs";
import { type EventOf, ofType, openSession } from "rxraft";
import { openDatabase } from "rxraft/sqlite";
import { closedLoop } from "../load.js";
import { obey } from "../orders.js";
import { CALLERS, ROW_BYTES, ROWS_PER_COMMAND, rowsOfCommand, TABLE, usage } from "./sqlite-rows.js";

export type SqliteOrders = typeof ORDERS;

const startedAt = performance.now();
const db = await openDatabase({
  node: JSON.parse(process.argv[2] ?? "") as Parameters<typeof openDatabase>[0]["node"],
  migrations: [TABLE],
  transactions: {
    insert({ sql }, rows: Uint8Array[]) {
      for (const row of rows) sql`INSERT INTO rows (data) VALUES (${row})`;
    },
  },
});
const startMs = performance.now() - startedAt;

// A transfer counts once bytes of it arrive. It begins anew if they are of another snapshot, or have arrived before.
let transfers = 0;
let latest: EventOf<"SnapshotReceived"> | undefined;
db.node.events.pipe(ofType("SnapshotReceived")).subscribe((part) => {
  if (part.receivedBytes === 0) return;
  if (latest?.last.index !== part.last.index || part.receivedBytes < latest.receivedBytes) transfers += 1;
  latest = part;
});

const insert = () => db.run("insert", rowsOfCommand());
let writer: { readonly stop: AbortController; readonly load: ReturnType<typeof closedLoop> } | undefined;

const ORDERS = {
  leads: () => db.node.metrics.value.leadership?.established === true,
  term: () => db.node.metrics.value.term,
  startMs: () => startMs,
  transfers: () => transfers,
  usage,
  async compact() {
    const { index } = (await db.node.takeSnapshot()).last;
    db.node.compactLog(index);
    await firstValueFrom(db.node.metrics.pipe(filter(({ compacted }) => compacted.index >= index)));
  },
  whenVoter: () =>
    firstValueFrom(
      db.node.metrics.pipe(
        map(({ role }) => role !== "learner"),
        filter(Boolean),
      ),
    ),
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
    const stop = new AbortController();
    writer = { stop, load: closedLoop({ callers: 1, warmSeconds: 0, seconds: Infinity }, insert, stop) };
  },
  stopWriting() {
    if (writer === undefined) throw new Error("nobody is writing");
    writer.stop.abort();
    return writer.load;
  },
};

await obey(ORDERS);
