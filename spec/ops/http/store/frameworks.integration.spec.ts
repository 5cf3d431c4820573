import "reflect-metadata";
import { once } from "node:events";
import { createServer, type Server } from "node:http";
import { type MiddlewareConsumer, Module } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import express from "express";
import fastify, { type FastifyRequest } from "fastify";
import { storeHandler } from "../../../../lib/ops/http/index.js";
import { ask } from "../../../support/http-request.js";
import { long } from "../../../support/long.js";
import { authorize, ServedList, TOKENS, urlOf, when } from "../../../support/served-store.js";

interface App {
  readonly server: Server;
  close(): Promise<unknown>;
}

const basePath = "/api/store";

const FRAMEWORKS: Record<string, (member: ServedList["member"]) => Promise<App>> = {
  "node:http": (member) => listen(createServer(storeHandler(member, { authorize, basePath }))),
  "Express with the parsers of JSON and forms": (member) =>
    listen(
      createServer(
        express().use(express.json(), express.urlencoded()).use(basePath, storeHandler(member, { authorize })),
      ),
    ),
  "Express with a parser of text": (member) =>
    listen(
      createServer(
        express()
          .use(express.text({ limit: "1mb" }))
          .use(basePath, storeHandler(member, { authorize })),
      ),
    ),
  Fastify: async (member) => {
    const app = fastify();
    app.all(`${basePath}/*`, storeHandler(member, { authorize, basePath }));
    await app.listen({ host: "127.0.0.1", port: 0 });
    return { server: app.server, close: () => app.close() };
  },
  Nest: async (member) => {
    class Root {
      configure(consumer: MiddlewareConsumer): void {
        consumer.apply(storeHandler(member, { authorize })).forRoutes(basePath);
      }
    }
    Module({})(Root);
    const app = await NestFactory.create(Root, { logger: false, abortOnError: false });
    return { server: (await app.listen(0, "127.0.0.1")) as Server, close: () => app.close() };
  },
};

describe("storeHandler in a framework", () => {
  long(it.concurrent.each(Object.entries(FRAMEWORKS)))(
    "%s: serves state, actions and locks under a path, and closes although a stream and a wait are open",
    async (_, start) => {
      await using served = await ServedList.open();
      const app = await start(served.member);
      const url = urlOf(app.server) + basePath;
      const other = await served.serve();
      const store = await served.connect(url);

      const long = "ü".repeat(200_000);
      expect(await store.dispatch(long)).toMatchObject({ value: 1 });
      await served.member.dispatch("from the member");
      expect(await when(store.state, (list) => list.length === 2)).toEqual([long, "from the member"]);
      expect(await store.read()).toHaveLength(2);
      await (await store.lock("invoice/42")).release();
      await store.stop();

      const holder = await served.connect(other.url);
      await holder.lock("invoice/42");
      const claim = `${url}/locks/invoice/42?claim=0123456789abcdef0123`;
      const put = { method: "PUT", token: TOKENS.write };
      expect(await ask(claim, put)).toMatch(/^409 .*"queued"/);
      expect(await ask(`${url}/locks`)).toMatch(/^401 /);

      const follower = await served.connect(url);
      const arrived = once(app.server, "request");
      const waiting = ask(`${claim}&ttlMs=3600000&waitMs=60000`, put);
      await arrived;
      await app.close();
      expect(await waiting).toMatch(/^409 .*"queued"/);
      await when(follower.connection, (connection) => connection === "stale");
    },
  );

  it("gives authorize the framework's request, with what a login has put there", async () => {
    await using served = await ServedList.open();
    type WithUser = FastifyRequest & { user?: string | undefined };
    const app = fastify();
    app.addHook(
      "onRequest",
      async (request: WithUser) => void (request.user = request.headers.authorization?.slice(7)),
    );
    const handler = storeHandler(served.member, {
      basePath,
      authorize: ({ user }: WithUser) => user && { user, view: (list) => list.filter((text) => text.startsWith(user)) },
    });
    const url = await app.all(`${basePath}/*`, handler).listen({ host: "127.0.0.1", port: 0 });
    served.atEnd(() => app.close());
    for (const text of ["ada 1", "bob 1"]) await served.member.dispatch(text);

    expect((await served.connect(url + basePath, { token: "bob" })).state.value).toEqual(["bob 1"]);
  });

  it("says that the framework has refused an action for its size", async () => {
    await using served = await ServedList.open();
    const { url } = await served.listen(
      express().set("env", "test").use(express.text(), storeHandler(served.member, { authorize })),
    );
    const store = await served.connect(url);

    await expect(store.dispatch("x".repeat(200_000))).rejects.toMatchObject({
      name: "CommandTooLargeError",
      message: expect.stringMatching(/refuses a request of \d+ bytes .* raise that limit/),
    });
    expect(await store.dispatch("small")).toMatchObject({ value: 1 });
  });

  it("delivers small actions that only together exceed the framework's limit", async () => {
    await using served = await ServedList.open();
    const { url } = await served.listen(
      express().set("env", "test").use(express.text(), storeHandler(served.member, { authorize })),
    );
    const store = await served.connect(url);
    const texts = Array.from({ length: 20 }, (_, i) => String(i).padEnd(20_000));

    await Promise.all(texts.map((text) => store.dispatch(text)));
    expect(store.state.value).toEqual(texts);
  });
});

async function listen(server: Server): Promise<App> {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return { server, close: () => once(server.close(), "close") };
}
