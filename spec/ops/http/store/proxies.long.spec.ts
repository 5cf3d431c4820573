import { once } from "node:events";
import { request as httpRequest, type Server } from "node:http";
import { buffer } from "node:stream/consumers";
import { defined } from "../../../support/defined.js";
import { ask } from "../../../support/http-request.js";
import { describeWith } from "../../../support/programs.js";
import { startProxy } from "../../../support/proxies.js";
import { ServedList, TOKENS, urlOf, when } from "../../../support/served-store.js";

test("14. if a proxy buffers the stream until it ends, the state still arrives, by polling", async () => {
  await using served = await ServedList.open();
  const member = await served.serve();
  const proxy = await served.listen((request, response) => {
    const forwarded = httpRequest(member.url + String(request.url), {
      method: request.method,
      headers: request.headers,
    });
    const fail = (): void => void response.destroy();
    request.pipe(forwarded).on("error", fail);
    response.on("close", () => forwarded.destroy());
    forwarded.on("response", (answer) => {
      response.writeHead(defined(answer.statusCode), answer.headers).flushHeaders();
      buffer(answer).then((body) => response.end(body), fail);
    });
  });
  await served.member.dispatch("before");

  const store = await served.connect(proxy.url);
  expect([store.state.value, store.connection.value]).toEqual([["before"], "live"]);
  await served.member.dispatch("from the member");
  await when(store.state, (list) => list.length === 2);
  await store.dispatch("own");
  expect([store.state.value, store.connection.value]).toEqual([["before", "from the member", "own"], "live"]);
});

describeWith("nginx", "nginx with its default settings before three members", () => {
  let served: ServedList;
  let servers: Server[];
  let url: string;
  beforeEach(async () => {
    served = await ServedList.open(["a", "b", "c"]);
    servers = await Promise.all(served.cluster.members.map(async (member) => (await served.serve({}, member)).server));
    url = await startProxy("nginx", servers.map(urlOf), (cleanUp) => served.atEnd(cleanUp));
  });
  afterEach(() => served[Symbol.asyncDispose]());

  it("passes each frame of the stream on at once, so that the client does not poll", async () => {
    const methods: unknown[] = [];
    for (const server of servers) server.on("request", ({ method }) => methods.push(method));
    const store = await served.connect(url);
    for (const text of ["one", "two", "x".repeat(500_000)]) {
      await served.member.dispatch(text);
      await when(store.state, (list) => list.at(-1) === text);
    }
    expect(methods).toEqual(["GET"]);
  });

  it("carries actions and a lock, although each request reaches another member, and one member fails", async () => {
    const streaming = Promise.race(servers.map((server, i) => once(server, "request").then(() => i)));
    const holder = await served.connect(url);
    const waiter = await served.connect(url, { state: false });
    const lock = await holder.lock("job");
    const waiting = waiter.lock("job");
    const texts = Array.from({ length: 30 }, (_, i) => `action ${i}`);

    for (const [i, text] of texts.entries()) {
      const dispatched = holder.dispatch(text, { lock });
      if (i === 10) {
        defined(servers[await streaming])
          .close()
          .closeAllConnections();
        await served.cluster.stop(defined(served.cluster.members[await streaming]).node.id);
      }
      expect(await dispatched).toMatchObject({ value: i + 1 });
    }
    expect(holder.state.value).toEqual(texts);
    await when(holder.connection, (connection) => connection === "live");
    await lock.release();
    expect((await waiting).fencingToken).toBeGreaterThan(lock.fencingToken);
  });

  it("leaves the name of a lock in the query as it is", async () => {
    const claim = `${url}/locks?name=s3://a&claim=0123456789abcdef`;
    expect(await ask(claim, { method: "PUT", token: TOKENS.write })).toMatch(/^200 /);
    expect(await served.member.tryLock("s3://a")).toBeNull();
  });

  it("takes many large actions at once, and the client explains its refusal of one above 1 MB", async () => {
    const store = await served.connect(url, { state: false });
    await Promise.all(Array.from({ length: 10 }, () => store.dispatch("x".repeat(200_000))));
    await expect(store.dispatch("x".repeat(800_000))).rejects.toThrow("or a proxy before it refuses a request");
    expect(await store.read()).toHaveLength(10);
  });
});
