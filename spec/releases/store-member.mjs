/**
 * An application with a store and a schedule, on the library of any release. It answers like `rxraft serve` as far as the
 * rolling upgrade needs it. The revision of a key counts its writes, so an action that is applied twice shows.
 *
 * Usage: node spec/releases/store-member.mjs <built checkout> <JSON of id, peers, dataDir and port>
 */
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { load } from "./load.mjs";

const { onSchedule, openReplicated } = load(process.argv[2], "rxraft");
const { opsHandler, storeHandler } = load(process.argv[2], "rxraft/ops");

/** Keeps the keys in small groups. With one object, each write would cost more than the last, until a slow machine lags. */
function reducer(groups, { key, value }) {
  const name = `ends with ${key.slice(-1)}, begins with ${key[0]}`;
  const revision = (groups[name]?.[key]?.revision ?? 0) + 1;
  return { ...groups, [name]: { ...groups[name], [key]: { value, revision } } };
}

const { port, ...node } = JSON.parse(process.argv[3]);
const store = await openReplicated({
  node,
  initial: {},
  reducer,
  sessions: { sessionTimeoutMs: 6000 },
});
onSchedule(store, "* * * * * *", () => undefined, { name: "tick" });

const ROUTES = {
  "PUT kv": (value, key) => store.dispatch({ key, value }).then(() => ({ revision: 1 })),
  async "GET kv"() {
    const entryOf = ([key, { value, revision }]) => ({ key, value: Buffer.from(value).toString("base64"), revision });
    return {
      entries: Object.values(await store.read())
        .flatMap(Object.entries)
        .map(entryOf),
      next: null,
    };
  },
};
const ops = opsHandler(store.node, { authorize: () => "admin" });
const remote = storeHandler(store, { authorize: () => "write", basePath: "/store" });

createServer(async (request, response) => {
  const [, first, second] = request.url.split(/[/?]/);
  const route = ROUTES[`${request.method} ${first}`];
  if (route === undefined) return (first === "store" ? remote : ops)(request, response);
  try {
    response.end(JSON.stringify((await route(await text(request), second)) ?? null));
  } catch (error) {
    response.writeHead(500).end(`${error.name}: ${error.message}`);
  }
}).listen(port, "127.0.0.1");

process.once("SIGTERM", () => store.stop().then(() => process.exit(0)));
