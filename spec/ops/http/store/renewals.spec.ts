import { once } from "node:events";
import type { IncomingMessage, ServerResponse } from "node:http";
import { connect as dial } from "node:net";
import { text } from "node:stream/consumers";
import { identifier } from "../../../../lib/remote/client/credentials.js";
import { HttpLink } from "../../../../lib/remote/client/http-link.js";
import { openRemoteStore } from "../../../../lib/remote/client/remote-store.js";
import { msgpackCodec } from "../../../../lib/index.js";
import { storeHandler } from "../../../../lib/ops/http/index.js";
import { settled } from "../../../../lib/testing/virtual-clock.js";
import { ask, begin } from "../../../support/http-request.js";
import { ManualClock } from "../../../support/manual-clock.js";
import { type List, ServedList, when } from "../../../support/served-store.js";

const caller = { id: "0123456789abcdef", owner: "test" };
const bodyOf = (call: object, more = {}): string =>
  Buffer.from(msgpackCodec().encode({ caller, calls: [{ timeoutMs: 30_000, ...call }], ...more })).toString("base64");
const post = { method: "POST", token: "ticket", headers: { "Rxraft-Protocol": "1" } };

let served: ServedList;
let server: Awaited<ReturnType<ServedList["listen"]>>["server"];
let url: string;
/** A middleware looks the login up once for each request, and `authorize` takes its result. */
let logins: Map<string, { user: string; view: (list: List) => List; locks: true }>;

beforeEach(async () => {
  served = await ServedList.open();
  logins = new Map([["Bearer ticket", { user: "ada", view: (list) => list, locks: true }]]);
  type Request = IncomingMessage & { login: ReturnType<typeof logins.get> };
  const handler = storeHandler(served.member, { authorize: ({ login }: Request) => login });
  ({ server, url } = await served.listen((request, response) =>
    handler(Object.assign(request, { login: logins.get(String(request.headers.authorization)) }), response),
  ));
});
afterEach(() => served[Symbol.asyncDispose]());

/** A real client whose time the test moves. */
async function client(token: () => string) {
  const clock = new ManualClock();
  const settings = { clock, random: () => 0, hasState: true, version: 0, requestTimeoutMs: 10_000 };
  const store = await openRemoteStore<List, string>([new HttpLink(url, caller)], {
    ...settings,
    identify: identifier({ token }),
  });
  served.atEnd(() => store.stop());
  store.state.subscribe({ error: () => undefined });
  /** Lets 15 s pass for the client alone, and resolves with the status of its renewal. */
  const renew = async (): Promise<number> => {
    const arrived = once(server, "request") as Promise<[IncomingMessage, ServerResponse]>;
    for (let second = 1; second <= 15; second += 1) {
      const shown = store.state.value.length;
      await served.member.dispatch("a sign of life");
      await served.cluster.advance(100);
      await when(store.state, (list) => list.length > shown);
      await clock.advance(1_000);
    }
    const [, response] = await arrived;
    if (!response.writableEnded) await once(response, "finish");
    return response.statusCode;
  };
  return { store, renew };
}

describe("a client's renewal", () => {
  it("passes the middleware, so the client learns of its logout within 15 s", async () => {
    const { store, renew } = await client(() => "ticket");
    logins.clear();
    expect(await renew()).toBe(401);
    await when(store.connection, (connection) => connection === "stale");
  });

  it("has the current token, and gives the open stream its view", async () => {
    let token = "ticket";
    const { store, renew } = await client(() => token);
    logins = new Map([["Bearer next", { user: "ada", view: () => ["narrow"], locks: true }]]);
    token = "next";
    expect(await renew()).toBe(200);
    await served.cluster.advance(100);
    expect(await when(store.state, (list) => list.length === 1)).toEqual(["narrow"]);
  });

  it("closes its connection if the member has no such stream, so that a TCP balancer chooses anew", async () => {
    const call = { ...post, headers: { ...post.headers, Connection: "keep-alive" }, body: bodyOf({ type: "renew" }) };
    const connection = async () => (await begin(`${url}/calls`, call)).resume().headers.connection;
    expect(await connection()).toBe("close");
    await client(() => "ticket");
    expect(await connection()).toBe("keep-alive");
  });
});

describe("a client that ignores its logout", () => {
  it("gets nothing that is written 30 s later", async () => {
    const stream = await begin(`${url}/stream?id=${caller.id}&owner=test`, { token: "ticket" });
    logins.clear();
    for (const [afterMs, word] of [
      [29_000, "early"],
      [1_000, "late"],
    ] as const) {
      await served.cluster.advance(afterMs);
      await served.member.dispatch(word);
    }
    await served.cluster.advance(500);
    const frames = (await text(stream)).split("\n\n").map((event) => Buffer.from(event.slice(6), "base64").toString());
    expect(["early", "late", "has not renewed"].map((word) => frames.join().includes(word))).toEqual([
      true,
      false,
      true,
    ]);
  });

  it("can't keep a request in store behind a slow one on the same connection", async () => {
    const requestOf = (body: string, connection: string): string =>
      `POST /calls HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ticket\r\nRxraft-Protocol: 1\r\nConnection: ${connection}\r\nContent-Length: ${body.length}\r\n\r\n${body}`;
    const socket = dial(Number(new URL(url).port), "127.0.0.1");
    const wait = { type: "wait", name: "job", id: caller.id, index: 1, waitMs: 20_000 };
    socket.write(requestOf(bodyOf(wait), "keep-alive") + requestOf(bodyOf({ type: "read" }), "close"));
    await once(server, "request");
    await settled();
    logins.clear();
    await served.cluster.advance(20_000);
    expect((await text(socket)).match(/HTTP\/1.1 \d+/g)).toEqual(["HTTP/1.1 200", "HTTP/1.1 408"]);
  });

  it.each(["read", "renew"])("can't pad a %s, which could then take minutes to arrive", async (type) => {
    expect(await ask(`${url}/calls`, { ...post, body: bodyOf({ type }, { pad: "x".repeat(20_000) }) })).toMatch(
      /^400 /,
    );
  });
});
