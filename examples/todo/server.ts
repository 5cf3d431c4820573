/**
 * A to-do list for each user, and who is online. Start it three times, with the NODE_ID a, b and c. Open the page in two windows,
 * and kill a process: both windows go on through the other two.
 *
 *   NODE_ID=a node examples/todo/server.ts
 *   open http://127.0.0.1:8801/?user=ada
 */
import { fileURLToPath } from "node:url";
import { build } from "esbuild";
import express from "express";
import { openReplicated, Table } from "rxraft";
import { type Grant, storeHandler } from "rxraft/ops";
import { type Action, isAction, origins, queries, reducer, type State } from "./todos.ts";

const peers = { a: "127.0.0.1:7801", b: "127.0.0.1:7802", c: "127.0.0.1:7803" };
const id = (process.env.NODE_ID ?? "a") as keyof typeof peers;
const initial: State = { todos: new Table(), tabs: new Table() };
const store = await openReplicated({
  node: { id, peers, clusterId: "todos", dataDir: `./data/todos-${id}` },
  reducer,
  queries,
  initial,
  context: true,
});

/** A user sees and changes only their own list. This example believes any name: check your session or JWT here. */
function authorize(request: express.Request): Grant<State, Action> | null {
  const user = /^Bearer ([a-z]{1,20})$/.exec(request.headers.authorization ?? "")?.[1];
  if (user === undefined) return null;
  return { user, queries: ["mine", "online"], allow: isAction };
}

export const handler = storeHandler(store, { authorize, allowedOrigins: Object.values(origins) });

const fileOf = (name: string): string => fileURLToPath(new URL(name, import.meta.url));
const page = await build({
  entryPoints: [fileOf("page.tsx")],
  bundle: true,
  format: "esm",
  jsx: "automatic",
  write: false,
});

const { hostname, port } = new URL(origins[id]);
const server = express()
  .use("/todos", handler)
  .get("/", (_request, response) => response.sendFile("index.html", { root: fileOf(".") }))
  .get("/page.js", (_request, response) => response.type("js").send(page.outputFiles[0]?.text))
  .listen(Number(port), hostname, (error) => {
    if (error) throw error;
    console.log(`the page is at ${origins[id]}/?user=ada`);
  });

process.on("SIGTERM", () => {
  setTimeout(() => server.closeAllConnections(), 5_000).unref(); // a silent connection would keep the server open
  server.close(() => void store.stop());
});
