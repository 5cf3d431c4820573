/** The contract through what users put in front of a store, and what each of these adds to it. */
import type { RequestListener } from "node:http";
import { getRequestListener } from "@hono/node-server";
import compression from "compression";
import express from "express";
import { rateLimit } from "express-rate-limit";
import session from "express-session";
import { Hono } from "hono";
import { compress } from "hono/compress";
import { cors } from "hono/cors";
import morgan from "morgan";
import { connect, type ConnectOptions } from "../../../lib/remote/client/index.js";
import { storeHandler } from "../../../lib/ops/http/index.js";
import type { LinkCondition } from "../../system/chaos/connection.js";
import { Uplink } from "../../system/chaos/uplink.js";
import { defined } from "../../support/defined.js";
import { recorded } from "../../support/recorded.js";
import { authorize, listen, TOKENS, when } from "../../support/served-store.js";
import { describeStore } from "./contract.js";
import { type Cluster, type Stage, stageOf } from "./stage.js";

type AtEnd = (cleanUp: () => unknown) => void;

declare module "express-session" {
  interface SessionData {
    csrfToken: string;
  }
}

describe("Express with logging, compression, a rate limiter, sessions and a CSRF token", () => {
  /** Logs in, and connects with the session's cookie. `statuses` has what the log says. */
  async function open(cluster: Cluster, atEnd: AtEnd, options: ConnectOptions, limit = 1_000, statuses: string[] = []) {
    const app = express()
      .use(morgan(":status", { stream: { write: (line) => statuses.push(line.trim()) } }))
      .use(compression({ threshold: 0, filter: () => true }))
      .use(rateLimit({ windowMs: 1_000, limit }))
      .use(express.json(), express.urlencoded())
      .use(session({ secret: "of this test", resave: true, saveUninitialized: false, rolling: true }))
      .post("/login", (request, response) => response.send((request.session.csrfToken = "unguessable")))
      .use((request, response, next) =>
        request.method === "GET" || request.get("X-CSRF-Token") === request.session.csrfToken
          ? next()
          : response.sendStatus(403),
      )
      .use(
        "/store",
        storeHandler(cluster.member("b"), {
          authorize: ({ session }: express.Request) => session.csrfToken !== undefined && "write",
        }),
      );
    const { url } = await listen(app, atEnd);
    const login = await fetch(`${url}/login`, { method: "POST" });
    const headers = { Cookie: login.headers.getSetCookie()[0]?.split(";")[0], "X-CSRF-Token": await login.text() };
    return connect<readonly string[], string, number>(`${url}/store`, { ...options, headers });
  }

  describeStore("the contract", (settings) => stageOf((cluster, atEnd) => open(cluster, atEnd, settings)));

  test("a client that meets the rate limit waits for the next window, and loses no action", async () => {
    const statuses: string[] = [];
    await using stage = await stageOf((cluster, atEnd) => open(cluster, atEnd, { state: false }, 5, statuses));
    const refusals = (): number => statuses.filter((status) => status === "429").length;
    let count = 0;
    while (refusals() < 2) expect(await stage.store.dispatch("x")).toMatchObject({ value: ++count });
    expect(statuses.join()).not.toContain("429,429");
  });
});

describeStore("Hono with compression and CORS, through the Fetch API", (settings) =>
  stageOf(async (cluster, atEnd) => {
    const handler = storeHandler(cluster.member("b"), { authorize, basePath: "/store" });
    const app = new Hono().use(compress(), cors()).all("/store/*", ({ req }) => handler.fetch(req.raw));
    const listener = getRequestListener(app.fetch);
    const { url } = await listen((request, response) => void listener(request, response), atEnd);
    return connect(`${url}/store`, { ...settings, token: TOKENS.write });
  }),
);

/** Serves every member. An uplink leads each new connection to the member that `pick` names. */
async function balancer(cluster: Cluster, atEnd: AtEnd, pick: () => string, watch?: RequestListener): Promise<Uplink> {
  const ports = new Map<string, number>();
  for (const member of cluster.members) {
    const { server, url } = await listen(storeHandler(member, { authorize }), atEnd);
    if (watch !== undefined) server.on("request", watch);
    ports.set(member.node.id, Number(new URL(url).port));
  }
  const uplink = new Uplink(Math.random);
  atEnd(() => uplink.close());
  await uplink.add(() => defined(ports.get(pick())));
  return uplink;
}

function connectThrough({ urls }: Uplink, options: ConnectOptions = {}): Promise<Stage["store"]> {
  return connect(urls, { ...options, token: TOKENS.write });
}

describe("a TCP balancer", () => {
  describeStore("the contract", (settings) =>
    stageOf(async (cluster, atEnd) => {
      let connections = 0;
      return connectThrough(await balancer(cluster, atEnd, () => "abc".charAt(connections++ % 3)), settings);
    }),
  );

  test("a client leaves a member that is cut off, and keeps its lock", async () => {
    let cutOff = (): void => undefined;
    await using stage = await stageOf(async (cluster, atEnd) => {
      const leader = (await cluster.leader()).node.id;
      let target = leader === "b" ? "c" : "b";
      cutOff = () => (cluster.partition(target), void (target = leader));
      return connectThrough(await balancer(cluster, atEnd, () => target), { state: false });
    });
    const lock = await stage.store.lock("job");
    cutOff();
    expect(await stage.store.dispatch("still mine", { lock })).toMatchObject({ value: 1 });
  });
});

describe("a link of 1 Mbit/s", () => {
  const SLOW: LinkCondition = { type: "throttle", bytesPerSecond: 125_000 };
  const stageOver = (options: ConnectOptions, watch?: RequestListener) =>
    stageOf(async (cluster, atEnd) => {
      const uplink = await balancer(cluster, atEnd, () => "b", watch);
      uplink.set(SLOW, SLOW);
      return connectThrough(uplink, options);
    });

  describeStore("the contract", stageOver);

  describe("what takes longer than an attempt", () => {
    const text = "x".repeat(500_000);

    test.concurrent("an action is sent once, and those behind it keep their order", async () => {
      const lengths: number[] = [];
      await using stage = await stageOver({ state: false }, ({ headers }) =>
        lengths.push(Number(headers["content-length"])),
      );
      const results = await Promise.all(
        [text, ...Array<string>(300).fill("y")].map((each) => stage.store.dispatch(each)),
      );
      expect(results.map(({ value }) => value)).toEqual(results.map((_, i) => i + 1));
      expect(lengths.filter((length) => length > text.length)).toHaveLength(1);
    });

    test.concurrent("a view is read once", async () => {
      const watch = jest.fn();
      await using stage = await stageOver({ state: false }, watch);
      await stage.other.dispatch(text);
      watch.mockClear();
      expect((await stage.store.read())[0]).toHaveLength(text.length);
      expect(watch).toHaveBeenCalledTimes(1);
    });

    test.concurrent("a patch arrives while the store stays live", async () => {
      await using stage = await stageOver({});
      const { notes } = recorded(stage.store.connection);
      await stage.other.dispatch(text + text.slice(400_000));
      await when(stage.store.state, (list) => list.length === 1);
      expect(notes).toEqual(["live"]);
    });

    test.concurrent("a large action still leaves a member that is silent", async () => {
      let isSilent = false;
      await using stage = await stageOf(async (cluster, atEnd) => {
        const handler = storeHandler(cluster.member("b"), { authorize });
        const silent = new Set<unknown>();
        const urls = [];
        for (const server of [1, 2]) {
          const listener: RequestListener = (request, response) => {
            if (isSilent && silent.size === 0) silent.add(server);
            if (!silent.has(server)) handler(request, response);
          };
          urls.push((await listen(listener, atEnd)).url);
        }
        return connect(urls, { state: false, token: TOKENS.write });
      });
      await stage.store.dispatch("first");
      isSilent = true;
      expect(await stage.store.dispatch(text)).toMatchObject({ value: 2 });
    });
  });
});
