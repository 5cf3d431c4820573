import { once } from "node:events";
import { Agent, type ServerResponse } from "node:http";
import { storeHandler } from "../../../../lib/ops/http/index.js";
import { Child } from "../../../support/child.js";
import { ask, begin } from "../../../support/http-request.js";
import { authorize, ServedList, TOKENS, when } from "../../../support/served-store.js";
import { transpile } from "../../../support/transpile.js";

const token = TOKENS.write;

let served: ServedList;
beforeEach(async () => (served = await ServedList.open()));
afterEach(() => served[Symbol.asyncDispose]());

describe("server.close()", () => {
  it("does not wait for a client that keeps its connection busy, whose actions go on through another server", async () => {
    const servers = [await served.serve(), await served.serve()];
    const store = await served.connect(
      servers.map(({ url }) => url),
      { state: false },
    );
    await store.dispatch("first");
    const arrivals = servers.map(async ({ server }) => {
      const [, response] = (await once(server, "request")) as [unknown, ServerResponse];
      return { server, response };
    });
    const inProgress = store.dispatch("second");
    const { server, response } = await Promise.race(arrivals);
    const closed = once(server.close(), "close");

    expect(await inProgress).toMatchObject({ value: 2 });
    expect(response.shouldKeepAlive).toBe(false);
    expect(await store.dispatch("third")).toMatchObject({ value: 3 });
    await closed;
  });

  it("ends a stream that begins afterwards, on a connection that was in use", async () => {
    const handler = storeHandler(served.member, { authorize });
    const { server, url } = await served.listen(
      (request, response) => request.url !== "/slow" && handler(request, response),
    );
    const agent = new Agent({ keepAlive: true, maxSockets: 1 });
    await ask(`${url}/locks`, { agent, token });
    const slow = ask(`${url}/slow`, { agent });
    const [, response] = (await once(server, "request")) as [unknown, ServerResponse];
    const closed = once(server.close(), "close");
    response.end();
    await slow;

    const stream = await begin(`${url}/stream?id=client-0123456789&owner=test`, { agent, token });
    expect(stream.resume().statusCode).toBe(200);
    await closed;
  });
});

it("handler.close() sends the clients to another server, with their locks and their places in the queue", async () => {
  const closing = storeHandler(served.member, { authorize });
  let isOpen = false;
  const urls = [(await served.listen(closing)).url, (await served.serve({ authorize: () => isOpen && "write" })).url];
  const [holder, waiter] = await Promise.all([served.connect(urls), served.connect(urls, { name: "waiter" })]);
  const lock = await holder.lock("job");
  const waiting = waiter.lock("job");
  while (!(await ask(`${urls[0]}/locks`, { token })).includes("waiter"));

  isOpen = true;
  closing.close();
  await holder.dispatch("x", { lock });
  await when(waiter.state, (list) => list.length === 1);
  await lock.release();
  expect((await waiting).fencingToken).toBeGreaterThan(lock.fencingToken);
});

it("a process has nothing left to wait for after store.stop(), and its locks are free", async () => {
  const { url } = await served.serve();
  await served.member.lock("taken");
  const script = "spec/ops/http/store/stopping-client.ts";
  const end = await Child.node(transpile([script]).file(script), url, token).ended;
  expect(end).toMatchObject({ code: 0, stderr: "", lines: ["StoppedError", "timers: 0"] });
  expect(JSON.parse((await ask(`${url}/locks`, { token })).slice(4))).toMatchObject({ locks: [{ name: "taken" }] });
});
