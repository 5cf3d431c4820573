import type { OutgoingHttpHeaders, ServerResponse } from "node:http";
import express, { type RequestHandler } from "express";
import { lastValueFrom } from "rxjs";
import { opsHandler, storeHandler } from "../../../../lib/ops/http/index.js";
import { begin } from "../../../support/http-request.js";
import { authorize, ServedList, TOKENS } from "../../../support/served-store.js";

let served: ServedList;
beforeEach(async () => (served = await ServedList.open()));
afterEach(() => served[Symbol.asyncDispose]());

describe("behind a middleware that takes a list of headers for a list of pairs, as on-headers 1.0 does", () => {
  const readingPairs: RequestHandler = (_request, response: ServerResponse, next) => {
    const writeHead = response.writeHead.bind(response);
    response.writeHead = ((status: number, headers: OutgoingHttpHeaders = {}) => {
      const pairs = (Array.isArray(headers) ? headers : Object.entries(headers)) as [string, string][];
      for (const pair of pairs) response.setHeader(pair[0], pair[1]);
      return writeHead(status);
    }) as never;
    next();
  };

  it("a store has its state, actions and locks", async () => {
    const { url } = await served.listen(express().use(readingPairs, storeHandler(served.member, { authorize })));
    const store = await served.connect(url);
    await store.dispatch("x", { lock: await store.lock("job") });
    expect(store.state.value).toEqual(["x"]);
  });

  it("opsHandler keeps its headers", async () => {
    const { url } = await served.listen(express().use(readingPairs, opsHandler(served.member, { authorize })));
    const { headers } = (await begin(`${url}/discovery.json`, { token: TOKENS.read })).resume();
    expect(headers).toMatchObject({ "content-type": "application/json", "cache-control": "no-store" });
  });
});

it("the reason why a stream ends arrives, although a session middleware delays the end of the response", async () => {
  const delayingEnd: RequestHandler = (_request, response: ServerResponse, next) => {
    const end = response.end.bind(response);
    response.end = ((body: string) => (setImmediate(() => end(body)), response)) as never;
    next();
  };
  const handler = storeHandler(served.member, { authorize, limits: { maxViewBytes: 1_000 }, onError: () => undefined });
  const store = await served.connect((await served.listen(express().use(delayingEnd, handler))).url);
  await served.member.dispatch("x".repeat(1_000));
  await expect(lastValueFrom(store.state)).rejects.toThrow("the view has more than 1000 bytes");
});
