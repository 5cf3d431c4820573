import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { connect } from "../../../lib/remote/client/index.js";
import { storeHandler } from "../../../lib/ops/http/index.js";
import { openTestStores } from "../../../lib/testing/index.js";
import { long } from "../../support/long.js";

async function serve(handle: (request: IncomingMessage, response: ServerResponse) => void) {
  const server = createServer(handle);
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  return { url, [Symbol.dispose]: () => void server.close().closeAllConnections() };
}

const COUNTER = { reducer: (sum: number, _bytes: number) => sum + 1, initial: 0 };

it("an answer that a proxy has cut short is asked for again, because its action has taken effect", async () => {
  await using cluster = await openTestStores({ ...COUNTER, result: (sum) => sum });
  const handler = storeHandler(await cluster.leader(), { authorize: () => "write" });
  let cuts = 0;
  using server = await serve((request, response) => {
    if (cuts > 0) {
      cuts -= 1;
      const [writeHead, end] = [response.writeHead.bind(response), response.end.bind(response)];
      response.writeHead = () => writeHead(200, { "Content-Type": "application/octet-stream" });
      response.end = ((body: Uint8Array) => end(body.subarray(0, 5))) as never;
    }
    handler(request, response);
  });
  await using store = await connect<number, number, number>(server.url, { state: false });
  await store.dispatch(0);
  cuts = 1;
  expect([(await store.dispatch(0)).value, await store.read(), cuts]).toEqual([2, 2, 0]);
});

long(it)("a single response may be larger than maxUnreadBytes", async () => {
  await using cluster = await openTestStores({ ...COUNTER, result: (_sum, bytes) => new Uint8Array(bytes) });
  const limits = { maxUnreadBytes: 1 << 20 };
  using server = await serve(storeHandler(await cluster.leader(), { authorize: () => "write", limits }));
  await using store = await connect<number, number, Uint8Array>(server.url, { state: false });
  const results = await Promise.all(Array.from({ length: 40 }, () => store.dispatch(500_000)));
  expect(results.map(({ value }) => value.length)).toEqual(results.map(() => 500_000));
});
