/**
 * The application of old-members.mjs, on the library of any release. It keeps notes in a reducer's state, or in SQLite.
 * A database uses `openSqlite` if the release has it.
 *
 * Usage: node spec/releases/notes-member.mjs <built checkout> <JSON of id, nodes, dataDir and isDatabase>
 */
import { createServer } from "node:http";
import { load } from "./load.mjs";

const root = process.argv[2];
const { id, nodes, dataDir, isDatabase } = JSON.parse(process.argv[3]);
const peers = Object.fromEntries(
  Object.entries(nodes).map(([id, [raft, http]]) => [
    id,
    { address: `127.0.0.1:${raft}`, metadata: { http: `127.0.0.1:${http}` } },
  ]),
);
const node = { id, peers, dataDir, electionTimeoutMinMs: 1000, electionTimeoutMaxMs: 2000, requestTimeoutMs: 40_000 };

const { store, actionOf, notes } = isDatabase ? await inDatabase() : await inReducer();

async function inDatabase() {
  const { openSqlite, openDatabase } = load(root, "rxraft/sqlite");
  const db = await (openSqlite ?? openDatabase)({
    node,
    migrations: ["CREATE TABLE notes (text TEXT)"],
    transactions: { add: ({ sql }, text) => void sql`INSERT INTO notes VALUES (${text})` },
  });
  const texts = (sql) => sql`SELECT text FROM notes ORDER BY rowid`.map(({ text }) => text);
  return { store: db, actionOf: (text) => ["add", text], notes: () => db.read(texts) };
}

async function inReducer() {
  const store = await load(root, "rxraft").openReplicated({ node, initial: [], reducer: (all, one) => [...all, one] });
  return { store, actionOf: (text) => text, notes: () => store.read() };
}

const ops = load(root, "rxraft/ops").opsHandler(store, { authorize: () => "admin" });
const server = createServer((request, response) => {
  const [, first, text, timeoutMs = node.requestTimeoutMs] = request.url.split("/");
  if (first !== "notes") return ops(request, response);
  // A key gives the entry the newest format.
  (text ? store.dispatch(actionOf(text), { key: text, timeoutMs: Number(timeoutMs) }) : notes()).then(
    (value) => response.end(JSON.stringify(value)),
    (error) => response.writeHead(500).end(`${error.name}: ${error.message}`),
  );
}).listen(nodes[id][1], "127.0.0.1");

process.once("SIGTERM", async () => {
  server.close();
  await store.stop();
  process.exit(0);
});
