/**
 * A to-do list in a replicated SQLite. Start it three times, with the NODE_ID a, b and c. Each process takes writes, and
 * prints the list whenever it changes. Put your own login in front of the routes.
 *
 *   NODE_ID=a npx tsx examples/sqlite/todos.ts
 *   curl http://127.0.0.1:8501/todos --json '{"title":"buy milk"}'
 *   curl -X POST http://127.0.0.1:8502/todos/1/done
 *
 * With RXRAFT_TOKEN set, http://127.0.0.1:8501/raft has the dashboard, and the `rxraft` command works against it.
 */
import Fastify from "fastify";
import { ProposalIndeterminateError, RaftError } from "rxraft";
import { bearerTokens, opsHandler } from "rxraft/ops";
import { openSqlite, TransactionRefusedError } from "rxraft/sqlite";

const peers = {
  a: { address: "127.0.0.1:7501", metadata: { http: "http://127.0.0.1:8501/raft" } },
  b: { address: "127.0.0.1:7502", metadata: { http: "http://127.0.0.1:8502/raft" } },
  c: { address: "127.0.0.1:7503", metadata: { http: "http://127.0.0.1:8503/raft" } },
};
const id = (process.env["NODE_ID"] ?? "a") as keyof typeof peers;

const db = await openSqlite({
  node: { id, peers, dataDir: `./data/todos-${id}` },
  migrations: [
    "CREATE TABLE todos (id INTEGER PRIMARY KEY, title TEXT NOT NULL UNIQUE, added_at INTEGER NOT NULL)",
    "ALTER TABLE todos ADD COLUMN done_at INTEGER",
  ],
  transactions: {
    add: ({ sql, now }, title: string) =>
      sql`INSERT INTO todos (title, added_at) VALUES (${title}, ${now}) RETURNING id`[0],
    finish({ sql, now }, id: number) {
      const found = sql`UPDATE todos SET done_at = ${now} WHERE id = ${id} RETURNING id`;
      if (found.length === 0) throw new Error(`there is no to-do ${id}`);
    },
  },
  since: { finish: 2 },
  queries: {
    // It works with both versions, so the nodes can be upgraded one by one.
    newest: ({ sql }) => sql<{ title: string; done_at?: number | null }>`SELECT * FROM todos ORDER BY id DESC LIMIT 20`,
  },
});

const app = Fastify({ forceCloseConnections: true }); // event streams never end by themselves
const token = process.env["RXRAFT_TOKEN"];
const ops = opsHandler(db, { basePath: "/raft", ...(token && { authorize: bearerTokens({ admin: token }) }) });
app.all("/raft", ops).all("/raft/*", ops);

const body = { type: "object", required: ["title"], properties: { title: { type: "string" } } };
app.get("/todos", () => db.query("newest"));
app.post<{ Body: { title: string } }>("/todos", { schema: { body } }, ({ body }) => db.run("add", body.title));
app.post<{ Params: { id: string } }>("/todos/:id/done", ({ params }) =>
  db.run("finish", Number(params.id)).then(() => ""),
);
app.setErrorHandler((error, _request, reply) => {
  if (error instanceof TransactionRefusedError) reply.code(409);
  else if (error instanceof RaftError) reply.code(error instanceof ProposalIndeterminateError ? 504 : 503);
  throw error;
});

const { hostname, port } = new URL(peers[id].metadata.http);
console.log(`the list is at ${await app.listen({ host: hostname, port: Number(port) })}/todos`);

for (const signal of ["SIGTERM", "SIGINT"]) process.once(signal, () => void app.close().then(() => db.stop()));
db.follow("newest").subscribe({
  next: (todos) =>
    console.log(todos.map(({ title, done_at }) => `[${done_at ? "x" : " "}] ${title}`).join("  ") || "nothing to do"),
  error: (error) => {
    console.error("the node has failed; the process manager starts it again:", error);
    process.exit(1);
  },
});
