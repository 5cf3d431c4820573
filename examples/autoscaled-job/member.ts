/**
 * The cluster that the replicas connect to. A service lists three peers; this program has one. If you need no state of
 * your own, run `rxraft serve` instead, which has the same routes below /store.
 */
import { createServer } from "node:http";
import { openReplicated } from "rxraft";
import { bearerTokens, storeHandler } from "rxraft/ops";

const store = await openReplicated({
  node: { id: "a", peers: { a: "127.0.0.1:7601" }, clusterId: "jobs", dataDir: "./data/jobs" },
  reducer: (state: null) => state,
  initial: null,
});

const url = new URL("http://127.0.0.1:8601/store");
const authorize = bearerTokens({ write: process.env.STORE_TOKEN });
const server = createServer(storeHandler(store, { authorize, basePath: url.pathname }));
server.listen(Number(url.port), url.hostname, () => console.log(`the store is at ${url.href}`));

process.on("SIGTERM", () => {
  setTimeout(() => server.closeAllConnections(), 5_000).unref(); // a silent connection would keep the server open
  server.close(() => void store.stop());
});
