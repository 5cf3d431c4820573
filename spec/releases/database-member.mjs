/**
 * The application of rolling-database.mjs, on the library of any release. An order takes the next number, so two members
 * that wrote on the same rows would clash. It has random bytes and a timer. With `sink`, a
 * pipe appends to that file, and each order has its item as its user. Every tenth is then plain SQL.
 *
 * Usage: node spec/releases/database-member.mjs <built checkout> <JSON of id, nodes, dataDir, count and sink>
 */
import { appendFileSync } from "node:fs";
import { createServer } from "node:http";
import { load } from "./load.mjs";

const { pipeTransitions } = load(process.argv[2], "rxraft");
const { opsHandler, storeHandler } = load(process.argv[2], "rxraft/ops");
const sqlite = load(process.argv[2], "rxraft/sqlite");

const { id, nodes, dataDir, count, sink } = JSON.parse(process.argv[3]);
const peers = Object.fromEntries(
  Object.entries(nodes).map(([id, [raft, http]]) => [
    id,
    { address: "127.0.0.1:" + raft, metadata: { http: "127.0.0.1:" + http } },
  ]),
);
const reporter = ({ type }) => /^(StatesDiffer|TransactionDiverged)$/.test(type) && console.log(type);
const db = await sqlite.openDatabase({
  node: {
    id,
    peers,
    dataDir,
    reporter,
    electionTimeoutMinMs: 1000,
    electionTimeoutMaxMs: 2000,
    requestTimeoutMs: 40000,
  },
  migrations: [
    "CREATE TABLE orders (number INTEGER, item TEXT PRIMARY KEY, code TEXT, at TEXT DEFAULT CURRENT_TIMESTAMP, due INTEGER DEFAULT 0)",
    "ALTER TABLE orders ADD note TEXT",
    "CREATE INDEX numbers ON orders (number)",
  ].slice(0, count),
  transactions: {
    place(context, item) {
      const { sql, now } = context;
      const [{ last }] = sql`SELECT count(*) AS last FROM orders`;
      context.at(item, now + 1000, ["confirm", item]);
      return sql`INSERT INTO orders (number, item, code, due) VALUES (${last + 1}, ${item}, hex(randomblob(4)) || ${Math.random()}, 1) RETURNING number, item, code, at`[0];
    },
    confirm: ({ sql }, item) => void sql`UPDATE orders SET due = due - 1 WHERE item = ${item}`,
  },
  queries: {
    newest: ({ sql }, limit) => sql`SELECT number, item, code, at, due FROM orders ORDER BY number DESC LIMIT ${limit}`,
  },
});

const pipe = sink && pipeTransitions(db, "audit", append, { maxBatch: 20, ttlMs: 4000 });

function append(batch) {
  appendFileSync(sink, batch.map((each) => `${JSON.stringify({ pid: process.pid, ...each })}\n`).join(""));
}

async function placeOrder(item) {
  if (!sink) return db.run("place", item);
  if (!item.endsWith("0")) return (await db.dispatch(["place", item], { user: item })).value;
  const insert =
    "INSERT INTO orders (number, item, code) SELECT count(*) + 1, ?, hex(randomblob(4)) FROM orders RETURNING number, item, code, at";
  return sqlite.d1Of(db, { user: item }).prepare(insert).bind(item).first();
}

const [ops, store] = [
  opsHandler(db, { authorize: () => "admin" }),
  storeHandler(db, { authorize: () => "write", basePath: "/store" }),
];
const server = createServer((request, response) => {
  const [, first, item] = request.url.split("/");
  if (first !== "orders") return (first === "store" ? store : ops)(request, response);
  (item ? placeOrder(item) : db.query("newest", -1)).then(
    (value) => response.end(JSON.stringify(value)),
    (error) => response.writeHead(500).end(error.name + ": " + error.message),
  );
}).listen(nodes[id][1], "127.0.0.1");

process.once("SIGTERM", async () => {
  server.close();
  await pipe?.stop();
  await db.stop();
  process.exit(0);
});
