/**
 * An application that serves its store to the cases in client-cases.mjs, on the library of any release. The token
 * "service" may write, "reader" may read, and "ann" has a grant.
 *
 * Usage: node spec/releases/shop-member.mjs <built checkout> <data directory> <Raft port> <HTTP port>
 */
import { createServer } from "node:http";
import { load } from "./load.mjs";

const [root, dataDir, raftPort, port] = process.argv.slice(2);

const store = await load(root, "rxraft").openReplicated({
  node: { id: "a", peers: { a: `127.0.0.1:${raftPort}` }, dataDir },
  initial: { count: 0, lists: {} },
  reducer({ count, lists }, { list, items, refuse }) {
    if (refuse) throw new Error("refused on purpose");
    const next = { ...lists, [list]: items };
    if (items === null) delete next[list];
    return { count: count + 1, lists: next };
  },
  result: ({ count }, { items }) => (items?.[0] === "large" ? "x".repeat(5000) : count),
  version: 1,
});

const ACCESS = {
  service: "write",
  reader: "read",
  ann: {
    user: "ann",
    view: ({ lists }) => lists.ann ?? [],
    allow: (action) => action?.list === "ann",
    locks: (name) => name.startsWith("ann/"),
  },
};
const authorize = ({ headers }) => ACCESS[headers.authorization?.slice("Bearer ".length)];
const server = createServer(load(root, "rxraft/ops").storeHandler(store, { authorize, basePath: "/shop" }));
server.listen(port, "127.0.0.1", () => console.log("serving"));

process.once("SIGTERM", async () => {
  server.close();
  await store.stop();
  process.exit(0);
});
