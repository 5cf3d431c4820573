/**
 * Like orders-member.mjs, for the cases in pipes-cases.mjs: plain SQL, and two pipes. `stuck` never delivers. `audit`
 * fails from GET /hold until a restart, and GET /piped has its values.
 */
import { createServer } from "node:http";
import { load } from "./load.mjs";

const [root, dataDir, raftPort, port] = process.argv.slice(2);
const { AccessError, pipeTransitions } = load(root, "rxraft");
const { opsHandler, storeHandler } = load(root, "rxraft/ops");
const { openDatabase } = load(root, "rxraft/sqlite");

const peers = { a: { address: `127.0.0.1:${raftPort}`, metadata: { http: `http://127.0.0.1:${port}/raft` } } };
const db = await openDatabase({
  node: { id: "a", peers, dataDir, requestTimeoutMs: 40000 },
  migrations: ["CREATE TABLE orders (who TEXT, item TEXT UNIQUE)"],
  transactions: {
    place: ({ sql, user }, item) => sql`INSERT INTO orders VALUES (${user}, ${item}) RETURNING who`[0].who,
    doom: ({ at }) => at("doomed", 0, ["refuse"]),
    refuse() {
      throw new Error("refused on purpose");
    },
  },
  queries: {
    me({ user }) {
      if (user === "eve") throw new AccessError("forbidden", "not for eve");
      return user;
    },
  },
});

const piped = [];
let isHeld = false;
function fail() {
  throw new Error("the receiver is down");
}
const consumers = { stuck: fail, audit: (batch) => void (isHeld ? fail() : piped.push(...batch)) };
const pipes = Object.entries(consumers).map(([name, consume]) =>
  pipeTransitions(db, name, consume, { maxBacklogBytes: 1 << 20, onError: console.error }),
);
await Promise.all(pipes.map(({ started }) => started));

/** A token is the name of a user. Anything after a dot only makes it another token. */
function authorize({ headers }) {
  const [user] = headers.authorization.slice("Bearer ".length).split(".");
  return user === "service" ? "write" : { user, queries: ["me"], allow: true };
}
const shop = storeHandler(db, { authorize, basePath: "/shop" });
const ops = opsHandler(db, { authorize: () => "admin", basePath: "/raft", inspect: true, sql: "write" });
const server = createServer((request, response) => {
  isHeld ||= request.url === "/hold";
  if (["/hold", "/piped"].includes(request.url)) response.end(JSON.stringify(piped));
  else (request.url.startsWith("/raft") ? ops : shop)(request, response);
}).listen(port, "127.0.0.1", () => console.log("serving"));

process.once("SIGTERM", async () => {
  server.close();
  await Promise.all(pipes.map((pipe) => pipe.stop()));
  await db.stop();
  process.exit(0);
});
