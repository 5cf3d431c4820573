/**
 * Like shop-member.mjs, for the cases in rooms-cases.mjs: a Table, queries, wills and a limit on actions. The header
 * X-User, or else the token, names a user with a grant.
 */
import { createServer } from "node:http";
import { load } from "./load.mjs";

const [root, dataDir, raftPort, port] = process.argv.slice(2);
const { openReplicated, Table } = load(root, "rxraft");
const { storeHandler } = load(root, "rxraft/ops");

function reducer(state, { type, id, row, who }, { user, client, whenGone }) {
  if (type === "here") whenGone("tab/" + client, { type: "gone", who: user });
  if (type !== undefined) return { ...state, visits: [...state.visits, [who ?? user, type]] };
  return { ...state, rows: row === null ? state.rows.without([user, id]) : state.rows.with([user, id], row) };
}

const queries = {
  mine: ({ state, user }, from) => state.rows.range({ prefix: [user], from: [user, from] }),
  visits: ({ state }, who) => state.visits.flatMap(([user, type]) => (user === who ? [type] : [])),
  echo: (_, argument) => argument,
  broken() {
    throw new Error("on purpose");
  },
  hidden: () => 1,
};
const store = await openReplicated({
  node: { id: "a", peers: { a: "127.0.0.1:" + raftPort }, dataDir },
  reducer,
  initial: { rows: new Table(), visits: [] },
  context: true,
  queries,
  version: 1,
});

const authorize = ({ headers }) => ({
  user: headers["x-user"] ?? headers.authorization.slice(7),
  view: ({ rows }) => rows.size,
  queries: (name) => name !== "hidden",
  allow: true,
  locks: true,
});
const server = createServer(
  storeHandler(store, { authorize, basePath: "/shop", limits: { maxActionsPerMinute: 20 }, onError() {} }),
).listen(port, "127.0.0.1", () => console.log("serving"));

process.once("SIGTERM", async () => {
  server.close();
  await store.stop();
  process.exit(0);
});
