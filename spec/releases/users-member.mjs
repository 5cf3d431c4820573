/**
 * A member for one-user.mjs. It notes for whom each action was applied, and names the user in all that it sends. Its
 * gateway has checked the login, and passes it on in the headers X-User and X-Grant.
 *
 * Usage: node spec/releases/users-member.mjs <built checkout> <JSON of id, peers, dataDir and port>
 */
import { createServer } from "node:http";
import { load } from "./load.mjs";

const { openReplicated, Table } = load(process.argv[2], "rxraft");
const { opsHandler, storeHandler } = load(process.argv[2], "rxraft/ops");

const { port, ...node } = JSON.parse(process.argv[3]);
const store = await openReplicated({
  node,
  context: true,
  initial: new Table(),
  reducer: (authors, id, { user }) => authors.with([id], user),
  result: (authors, id) => ({ user: authors.get([id]) }),
  queries: {
    mine: ({ state, user }) => ({ user, size: state.size }),
    authorsOf: ({ state }, ids) => ids.map((id) => state.get([id]) ?? null),
  },
});

const ops = opsHandler(store.node, { authorize: () => "admin" });
const remote = storeHandler(store, {
  basePath: "/store",
  limits: { maxStreamsPerUser: 1_000 },
  authorize: ({ headers: { "x-user": user, "x-grant": grant } }) => ({
    user,
    view: ({ size }) => ({ user, grant, size }),
    queries: ["mine", "authorsOf"],
    allow: true,
  }),
});
createServer((request, response) => (request.url.startsWith("/store") ? remote : ops)(request, response)).listen(
  port,
  "127.0.0.1",
);

process.once("SIGTERM", () => store.stop().then(() => process.exit(0)));
