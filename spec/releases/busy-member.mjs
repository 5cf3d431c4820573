/** Like shop-member.mjs, for the cases in busy-cases.mjs. It lists the actions, and each takes at least 50 ms. */
import { createServer } from "node:http";
import { load } from "./load.mjs";

const ACTION_MS = 50;

const [root, dataDir, raftPort, port] = process.argv.slice(2);
const { opsHandler, storeHandler } = load(root, "rxraft/ops");

const peers = { a: { address: `127.0.0.1:${raftPort}`, metadata: { http: `http://127.0.0.1:${port}/raft` } } };
const store = await load(root, "rxraft").openReplicated({
  node: { id: "a", peers, dataDir },
  initial: [],
  reducer(actions, action) {
    // This blocks the thread as slow code does, but leaves the processor to the other cases.
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ACTION_MS);
    return [...actions, action];
  },
});

const shop = storeHandler(store, { authorize: () => "write", basePath: "/shop" });
const ops = opsHandler(store, { authorize: () => "read", basePath: "/raft" });
const server = createServer((request, response) => (request.url.startsWith("/raft") ? ops : shop)(request, response));
server.listen(port, "127.0.0.1", () => console.log("serving"));

process.once("SIGTERM", async () => {
  server.close();
  await store.stop();
  process.exit(0);
});
