// A member that serves its SQLite store to clients. It prints "up" once it listens. A line of input makes it wait until
// the members have compared all that it has applied, and print their verdict. The end of the input stops it.
import { once } from "node:events";
import { createServer } from "node:http";
import { createInterface } from "node:readline";
import { exhaustMap, skip } from "rxjs";
import { waitFor } from "rxraft";
import { storeHandler } from "rxraft/ops";
import { openDatabase } from "rxraft/sqlite";

/** After so many batches, the member drops its log. So the kills also hit checkpoints, transfers and restores. */
const COMPACT_EVERY = 60;
const PATIENT = { timeoutMs: 300_000 };

const { node, port } = JSON.parse(process.argv[2] ?? "") as {
  node: Parameters<typeof openDatabase>[0]["node"];
  port: number;
};
const db = await openDatabase({
  node,
  // Nothing is unique, so a command that took effect twice leaves two rows.
  migrations: ["CREATE TABLE rows (id INTEGER PRIMARY KEY, key TEXT, user TEXT, seed TEXT, at DEFAULT (julianday()))"],
  transactions: {
    add: ({ sql, user, seed }, key: string) =>
      sql<{ id: number }>`INSERT INTO rows (key, user, seed) VALUES (${key}, ${user}, ${seed}) RETURNING id`[0]?.id,
  },
});
db.node.serverMetrics.subscribe(); // a failure of the node ends the process

let batches = 0;
const compaction = db
  .live(() => Math.floor((batches += 1) / COMPACT_EVERY))
  .pipe(
    skip(1),
    exhaustMap(() => db.node.takeSnapshot()),
  )
  .subscribe(({ last }) => db.node.compactLog(last.index));

const handler = storeHandler(db, { authorize: ({ headers }) => ({ user: headers.authorization ?? "", allow: true }) });
const server = createServer(handler);
await once(server.listen(port, "127.0.0.1"), "listening");
console.log("up");

for await (const _ of createInterface({ input: process.stdin })) {
  compaction.unsubscribe();
  await db.read(PATIENT);
  const { index } = db.metrics.value.applied;
  const isKnown = ({ comparison }: typeof db.metrics.value) =>
    comparison?.verdict === "differ" || (comparison?.equalIndex ?? 0) >= index;
  console.log((await waitFor(db, isKnown, PATIENT)).comparison?.verdict);
}
server.close().closeAllConnections();
await db.stop();
