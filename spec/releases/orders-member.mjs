/**
 * Like shop-member.mjs, for the cases in orders-cases.mjs: `openDatabase`, with inspection. The token names a user.
 * GET /counts has the numbers of requests and of reads.
 */
import { createServer } from "node:http";
import { load } from "./load.mjs";

const [root, dataDir, raftPort, port] = process.argv.slice(2);
const { opsHandler, storeHandler } = load(root, "rxraft/ops");
const { openDatabase } = load(root, "rxraft/sqlite");

const db = await openDatabase({
  node: {
    id: "a",
    peers: { a: { address: "127.0.0.1:" + raftPort, metadata: { http: "http://127.0.0.1:" + port + "/raft" } } },
    dataDir,
    requestTimeoutMs: 40000,
  },
  migrations: [
    "CREATE TABLE orders (id INTEGER PRIMARY KEY, who TEXT, item TEXT UNIQUE); CREATE TABLE visits (who TEXT, type TEXT)",
  ],
  transactions: {
    place: ({ sql, user }, item) => sql`INSERT INTO orders (who, item) VALUES (${user}, ${item}) RETURNING id`[0].id,
    here({ sql, user, client, whenGone }) {
      sql`INSERT INTO visits VALUES (${user}, 'here')`;
      whenGone("tab/" + client, ["gone", user]);
    },
    gone: ({ sql }, who) => sql`INSERT INTO visits VALUES (${who}, 'gone')`,
  },
  queries: {
    newest: ({ sql, user }, limit) => sql`SELECT item FROM orders WHERE who = ${user} ORDER BY id DESC LIMIT ${limit}`,
    visits: ({ sql }, who) => sql`SELECT type FROM visits WHERE who = ${who} ORDER BY rowid`.map(({ type }) => type),
    echo: (_, argument) => argument,
    large: (_, digit) => String(digit).repeat(100000),
    broken() {
      throw new Error("on purpose");
    },
    hidden: () => 1,
  },
});

const authorize = ({ headers }) => ({
  user: headers.authorization.slice(7),
  view: (state) => state,
  queries: (name) => name !== "hidden",
  allow: true,
  locks: true,
});
const [shop, ops] = [
  storeHandler(db, { authorize, basePath: "/shop", onError() {} }),
  opsHandler(db, { authorize: () => "admin", basePath: "/raft", inspect: true }),
];
let calls = 0;
const server = createServer((request, response) => {
  if (request.url.startsWith("/shop/calls")) calls++;
  if (request.url === "/counts") response.end(JSON.stringify({ calls, reads: db.metrics.value.counters.readsServed }));
  else (request.url.startsWith("/raft") ? ops : shop)(request, response);
}).listen(port, "127.0.0.1", () => console.log("serving"));

process.once("SIGTERM", async () => {
  server.close();
  await db.stop();
  process.exit(0);
});
