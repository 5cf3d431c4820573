/** The habits of frameworks and runtimes in which a client runs. */
import { firstValueFrom } from "rxjs";
import { storeHandler } from "../../../lib/ops/http/index.js";
import { ServedList, when } from "../../support/served-store.js";

/** Wraps what Vue's `ref` wraps: each extensible object without a tag, at any depth. */
function reactive<T>(value: T): T {
  if (Object.prototype.toString.call(value) !== "[object Object]" || !Object.isExtensible(value)) return value;
  return new Proxy(value as T & object, { get: (...access) => reactive<unknown>(Reflect.get(...access)) });
}

test("a store and its lock work inside a deep proxy", async () => {
  await using served = await ServedList.open();
  const store = reactive(await served.connect((await served.serve()).url));
  const lock = reactive(await store.lock("door"));
  await store.dispatch("open", { lock });
  expect([lock.held, await firstValueFrom(store.state)]).toEqual([true, ["open"]]);
  await lock.release();
  expect(await served.member.tryLock("door")).not.toBeNull();
});

test.each([
  ["granted", "pod"],
  ["prompt", "process"],
])("on Deno, where the right to the environment is %j, a client is named %j", async (state, name) => {
  await using served = await ServedList.open();
  const env = jest.replaceProperty(process, "env", { HOSTNAME: "pod" });
  Object.assign(globalThis, { Deno: { permissions: { querySync: () => ({ state }) } } });
  served.atEnd(() => (env.restore(), Reflect.deleteProperty(globalThis, "Deno")));
  const store = await served.connect((await served.serve()).url);
  expect(store).toHaveProperty("metrics.value.nodeId", `${name} ${process.pid}`);
});

test("a client with a large view reconnects although a CSRF middleware refuses every POST", async () => {
  await using served = await ServedList.open();
  await served.member.dispatch("x".repeat(10_000));
  const handler = storeHandler(served.member, { authorize: () => "read" });
  const methods: unknown[] = [];
  const { server, url } = await served.listen((request, response) => {
    methods.push(request.method);
    if (request.method === "GET") handler(request, response);
    else response.writeHead(403).end();
  });
  const store = await served.connect(url);
  server.closeAllConnections();
  await served.member.dispatch("news");
  await when(store.state, (list) => list.length === 2);
  expect(methods).toEqual(["GET", "POST", "GET"]);
});
