import type { IncomingMessage, RequestListener } from "node:http";
import { createConnection } from "node:net";
import { lastValueFrom, Subject, tap } from "rxjs";
import { proposeTo } from "../../../lib/index.js";
import { opsHandler, storeHandler } from "../../../lib/ops/http/index.js";
import { connect, watchCluster } from "../../../lib/remote/client/index.js";
import { openTestStores } from "../../../lib/testing/index.js";
import { eventually } from "../../support/eventually.js";
import { listen, when } from "../../support/served-store.js";
import { subscribeToAll } from "./member-stories.js";
import { NAMES, type Visitors } from "./visitors.js";

const userOf = ({ headers }: Pick<IncomingMessage, "headers">) => String(headers.authorization).slice("Bearer ".length);

/** Serves a handler behind a middleware that puts the visitor into the async context. */
async function serve(visitors: Visitors, handler: RequestListener) {
  let close!: () => unknown;
  const { url } = await listen(
    (request, response) => visitors.as(userOf(request), () => handler(request, response)),
    (cleanUp) => (close = cleanUp),
  );
  return { url, [Symbol.dispose]: () => void close() };
}

export async function clients(visitors: Visitors) {
  await using cluster = await openTestStores({
    ids: ["a"],
    reducer: (count: number, _name: string) => (visitors.note("the reducer"), count + 1),
    initial: 0,
    queries: {
      once: (_, name: string) => visitors.note("a client's query", name),
      followed: ({ state }) => (visitors.note("a client's followed query"), state),
      broken(_, name: string) {
        throw new Error(name);
      },
    },
  });
  const view = (count: number) => (visitors.note("view"), count);
  const handler = storeHandler(cluster.member("a"), {
    onError: (error) => visitors.note("onError of a handler", ((error as Error).cause as Error).message),
    authorize(request: IncomingMessage) {
      const user = userOf(request);
      visitors.note("authorize", user);
      // The members' context comes from the request, so these show what the client's functions have returned.
      const allow = (name: string) => {
        visitors.note("allow", user);
        visitors.note("token", name);
        visitors.as(String(request.headers["x-visitor"]), () => visitors.note("headers", name));
        return Promise.resolve(true);
      };
      const accepting = (label: string) => () => (visitors.note(label, user), true);
      return {
        user: String(request.headers["x-user"] ?? user),
        view,
        allow,
        locks: accepting("locks of a grant"),
        queries: accepting("queries of a grant"),
      };
    },
  });
  using server = await serve(visitors, handler);
  const options = {
    token: () => Promise.resolve(visitors.current),
    headers: () => ({ "x-visitor": visitors.current }),
    reporter: () => visitors.note("a client's reporter"),
    requestTimeoutMs: 60_000,
  };

  await visitors.each(async (name) => {
    await using own = await connect<typeof handler>(server.url, options);
    const complete = when(own.follow("followed"), (count) => count === NAMES.length);
    await (await own.lock("one")).release();
    await own.dispatch(name);
    await Promise.all([complete, own.read()]);
  });

  await using watching = await connect<typeof handler>(server.url, { token: "service" });
  await subscribeToAll(visitors, {
    "a client's state": watching.state,
    "a client's follow": watching.follow("followed"),
  });

  // Each visitor has a token of its own, and all name the client's one user.
  const headers = () => ({ ...options.headers(), "x-user": "team" });
  await using shared = await connect<typeof handler>(server.url, { ...options, headers, state: false });
  await visitors.each(async (name) => {
    for (let round = 0; round < 10; round += 1) await Promise.all([shared.dispatch(name), shared.query("once", name)]);
    await expect(shared.query("broken", name)).rejects.toMatchObject({ name: "EncodingError" });
  });

  const actions = new Subject<string>();
  const outcomes = actions.pipe(
    proposeTo(shared, { concurrency: 3, onError: "emit" }),
    tap(({ ok, command }) => ok && visitors.note("what follows proposeTo", String(command))),
  );
  const ended = lastValueFrom(outcomes);
  await visitors.each((name) => [name, name].forEach((action) => actions.next(action)));
  actions.complete();
  await ended;
}

export async function operators(visitors: Visitors) {
  await using cluster = await openTestStores({
    ids: ["a"],
    reducer: (count: number, _name: string) => count + 1,
    initial: 0,
  });
  const handler = opsHandler(cluster.member("a"), {
    authorize(request: IncomingMessage) {
      visitors.note("authorize of opsHandler", userOf(request));
      return userOf(request) === "watcher" ? "read" : null;
    },
    onAccess: ({ request }) => visitors.note("onAccess", userOf(request)),
  });
  using server = await serve(visitors, handler);

  // A proxy may pipeline the requests of several visitors.
  const { host, port } = new URL(server.url);
  const socket = createConnection(Number(port), "127.0.0.1").resume();
  socket.write(
    NAMES.map((name) => `GET /members HTTP/1.1\r\nHost: ${host}\r\nAuthorization: Bearer ${name}\r\n\r\n`).join(""),
  );
  await eventually(() => visitors.hasRunForAll("onAccess"));
  socket.destroy();

  const token = () => (visitors.note("token of watchCluster", "watcher"), "watcher");
  const watch = visitors.as("watcher", () => watchCluster(server.url, { token, since: "start" }));
  const subscriptions = await subscribeToAll(visitors, {
    "a cluster's events": watch.events,
    "a cluster's metrics": watch.metrics,
  });
  await cluster.member("a").dispatch("ann");
  await eventually(() => visitors.hasRunForAll("a subscriber of a cluster's events"));
  for (const subscription of subscriptions.flat()) subscription.unsubscribe();
}
