import "reflect-metadata";
import { once } from "node:events";
import { createServer, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { All, Controller, Module, Req, Res } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import express from "express";
import fastify from "fastify";
import { bearerTokens, type OpsHandler, opsHandler } from "../../../lib/ops/http/index.js";
import { defined } from "../../support/defined.js";
import { FakeKvNode } from "../../support/fake-kv-node.js";
import { ask, begin } from "../../support/http-request.js";
import { long } from "../../support/long.js";

const token = "admin-0123456789abcdef";
const authorize = bearerTokens({ admin: token });
const basePath = "/internal/raft";

interface App {
  readonly server: Server;
  close(): Promise<unknown>;
}

const FRAMEWORKS: Record<string, (node: FakeKvNode) => Promise<App>> = {
  "node:http": (node) => listen(createServer(opsHandler(node, { authorize, basePath }))),
  Express: (node) => listen(createServer(express().use(express.json()).use(basePath, opsHandler(node, { authorize })))),
  "Express with raw bodies": (node) =>
    listen(
      createServer(
        express()
          .use(express.raw({ type: "*/*" }))
          .use(basePath, opsHandler(node, { authorize, basePath })),
      ),
    ),
  Fastify: async (node) => {
    const app = fastify();
    app.all(`${basePath}/*`, opsHandler(node, { authorize, basePath }));
    await app.listen({ host: "127.0.0.1", port: 0 });
    return { server: app.server, close: () => app.close() };
  },
  Nest: async (node) => {
    const ops = opsHandler(node, { authorize, basePath });
    class Raft {
      handle(...args: Parameters<OpsHandler>): void {
        ops(...args);
      }
    }
    Req()(Raft.prototype, "handle", 0);
    Res()(Raft.prototype, "handle", 1);
    All("{*path}")(Raft.prototype, "handle", defined(Object.getOwnPropertyDescriptor(Raft.prototype, "handle")));
    Controller(basePath)(Raft);
    class Root {
      readonly name = "root";
    }
    Module({ controllers: [Raft] })(Root);
    const app = await NestFactory.create(Root, { logger: false, abortOnError: false });
    return { server: (await app.listen(0, "127.0.0.1")) as Server, close: () => app.close() };
  },
};

describe("opsHandler in a framework", () => {
  long(it.each(Object.entries(FRAMEWORKS)))(
    "%s: serves under a path, and closes although an event stream is open",
    async (_, start) => {
      const node = new FakeKvNode();
      await node.start();
      const app = await start(node);
      const url = urlOf(app) + basePath;
      const post = { method: "POST", token };
      const json = { ...post, headers: { "Content-Type": "application/json" } };

      expect(await ask(`${url}/readyz`)).toMatch(/^200 .*"ready"/);
      expect(await ask(`${url}/metrics`)).toMatch(/^200 # HELP /);
      expect(await ask(`${url}/members`)).toMatch(/^401 /);
      expect(await ask(`${url}/`, { token })).toMatch(/^200 .*"resources"/);
      expect(await ask(`${url}/transfer`, { ...json, body: '{"to":"c"}' })).toMatch(/^200 /);
      expect(await ask(`${url}/transfer`, post)).toMatch(/^200 /);
      expect(await ask(`${url}/transfer`, { ...json, body: '{"to":7}' })).toMatch(/^400 .*a node id/);
      const nested = `{"to":${"[".repeat(30_000)}${"]".repeat(30_000)}}`;
      expect(await ask(`${url}/transfer`, { ...json, body: nested })).toMatch(/^400 /);
      const chunked = { ...post, headers: { ...json.headers, "Transfer-Encoding": "chunked" } };
      expect(await ask(`${url}/transfer`, { ...chunked, body: `{"to":"${"c".repeat(70_000)}"}` })).toMatch(/^413 /);
      expect(node.transfers).toEqual(["c", null]);
      expect(await ask(`${url}/backup?consistency=stale`, post)).toMatch(/^200 [^]{100}/);

      const events = text(await begin(`${url}/events?type=NewLeader`, { token }));
      node.emit("NewLeader", { leaderId: "c", previousLeaderId: "a" });
      await app.close();
      expect(await events).toContain("event: NewLeader");
    },
  );

  it("refuses a body that was parsed as a form, or was read and lost", async () => {
    const node = new FakeKvNode();
    await node.start();
    const errors: unknown[] = [];
    const ops = opsHandler(node, { authorize, onError: (error) => errors.push(error) });
    const routes = express()
      .use("/form", express.urlencoded({ type: () => true }), ops)
      .use("/lost", (request, _, next) => void request.resume().on("end", next), ops);
    const app = await listen(createServer(routes));
    const call = { method: "POST", token, body: '{"to":"c"}' };
    expect(await ask(`${urlOf(app)}/form/transfer`, call)).toMatch(/^415 .*send application\/json/);
    expect(await ask(`${urlOf(app)}/lost/transfer`, call)).toMatch(/^500 /);
    expect(String(errors)).toContain("`request.body` is not set");
    expect(node.transfers).toEqual([]);
    await app.close();
  });
});

async function listen(server: Server): Promise<App> {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return { server, close: () => once(server.close(), "close") };
}

function urlOf({ server }: App): string {
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}
