/** One durable member, on the HTTP server of its runtime. Arguments: its id, and the peers as JSON. */
/* global Bun, Deno */
import { openReplicated, Table } from "rxraft";
import { opsHandler, storeHandler } from "rxraft/ops";

const [id, peers] = [process.argv[2], JSON.parse(process.argv[3])];
const store = await openReplicated({
  node: { id, peers, dataDir: `data/${id}` },
  context: true,
  initial: { sum: 0, online: 0, rows: new Table() },
  reducer({ sum, online, rows }, { add = 0, arrive = 0, later, key, value }, { at, now, whenGone, client }) {
    if (later) at("later", now + 1, later);
    if (arrive > 0) whenGone(`gone/${client}`, { arrive: -1 });
    return { sum: sum + add, online: online + arrive, rows: key ? rows.with(key, value) : rows };
  },
  queries: { row: ({ state }, key) => state.rows.get(key) },
});

const grant = { user: "ada", view: ({ sum, online }) => ({ sum, online }), allow: true, locks: true, queries: ["row"] };
const served = storeHandler(store, { authorize: () => grant, basePath: "/store" });
const ops = opsHandler(store, { authorize: () => "admin" });
const answer = (request) => (new URL(request.url).pathname.startsWith("/store/") ? served : ops).fetch(request);

const address = { hostname: "127.0.0.1", port: Number(new URL(peers[id].metadata.http).port) };
const isBun = "Bun" in globalThis;
const server = isBun
  ? Bun.serve({ ...address, idleTimeout: 0, fetch: answer })
  : Deno.serve({ ...address, onListen() {} }, answer);
process.once("SIGTERM", () => store.stop().then(() => (isBun ? server.stop() : server.shutdown())));
console.log("listening");
