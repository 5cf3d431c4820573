import { once } from "node:events";
import { request as httpRequest, type IncomingMessage, type ServerResponse } from "node:http";
import { lastValueFrom } from "rxjs";
import { msgpackCodec } from "../../../../lib/index.js";
import { storeHandler } from "../../../../lib/ops/http/index.js";
import { ask, begin } from "../../../support/http-request.js";
import { long } from "../../../support/long.js";
import { authorize, type List, ServedList, TOKENS, when } from "../../../support/served-store.js";

const post = { method: "POST", token: TOKENS.write, headers: { "Rxraft-Protocol": "1" } };
const streamOf = (url: string, id: number): string => `${url}/stream?id=client-0123456789-${id}&owner=test`;

let served: ServedList;
beforeEach(async () => (served = await ServedList.open()));
afterEach(() => served[Symbol.asyncDispose]());

describe("the limits of bodies", () => {
  it("refuse a body by its declared length, before it is sent", async () => {
    const headers = { ...post.headers, "Content-Length": String(2 ** 30) };
    expect(await ask(`${(await served.serve()).url}/calls`, { ...post, headers })).toMatch(/^413 .*limit of \d+ bytes/);
  });

  it("refuse a body without a length once it is too long", async () => {
    const headers = { ...post.headers, Authorization: `Bearer ${TOKENS.write}` };
    const request = httpRequest(`${(await served.serve()).url}/calls`, { method: "POST", headers });
    request.write(Buffer.alloc((1 << 20) + 1, "A"));
    const [response] = (await once(request, "response")) as [IncomingMessage];
    request.on("error", () => undefined).destroy(); // the rest of the body is not sent
    expect(response.statusCode).toBe(413);
  });

  it("refuse an action above maxBodyBytes, and the store goes on", async () => {
    const store = await served.connect((await served.serve()).url);
    await expect(store.dispatch("x".repeat(1 << 20))).rejects.toMatchObject({ name: "CommandTooLargeError" });
    expect(await store.dispatch("small")).toMatchObject({ value: 1 });
  });

  long(it)(
    "take a large action of small objects beside another request of its user, and refuse one of only empty ones",
    async () => {
      const { url } = await served.serve({ authorize: () => ({ user: "ada", allow: true, locks: true }) });
      const store = await served.connect(url, { state: false });
      const rows = Array.from({ length: 150_000 }, () => ({ a: 1 }));
      await Promise.all([store.dispatch(rows as never), store.lock("job")]);
      await expect(store.dispatch(new Array(700_000).fill({}) as never)).rejects.toMatchObject({
        name: "CommandTooLargeError",
        message: expect.stringContaining("decoded, it would need more than 32 times maxBodyBytes"),
      });
      expect(served.member.state.value).toHaveLength(1);
    },
  );

  it("take a wait with the longest names", async () => {
    const [name, id] = ["€".repeat(256), "i".repeat(64)];
    const calls = [{ type: "wait", name, id, index: 2 ** 50, waitMs: 1, timeoutMs: 1_000 }];
    const body = Buffer.from(msgpackCodec().encode({ caller: { id, owner: name }, calls })).toString("base64");
    const { server, url } = await served.serve();
    const answer = ask(`${url}/calls`, { ...post, body });
    await once(server, "request");
    server.close(); // ends the wait
    expect(await answer).toMatch(/^200 /);
  });

  it("refuse what is no batch of calls", async () => {
    const { url } = await served.serve();
    for (const body of ["", "{}", "wA==", "kZGR", "\u0000"])
      expect(await ask(`${url}/calls`, { ...post, body })).toMatch(/^400 .*not a batch of calls/);
  });
});

describe("the limits of streams", () => {
  it("refuse a user's stream beyond maxStreamsPerUser, until one ends, and leave other users alone", async () => {
    const { server, url } = await served.serve({
      authorize: ({ headers }) => ({ user: String(headers.authorization), view: (list) => list }),
      limits: { maxStreamsPerUser: 1 },
    });
    const arrived = once(server, "request");
    const first = await begin(streamOf(url, 1), { token: "ada" });
    expect(await ask(streamOf(url, 2), { token: "ada" })).toMatch(/^503 .*maxStreamsPerUser/);
    await served.connect(url, { token: "bob" });

    const [, response] = (await arrived) as [IncomingMessage, ServerResponse];
    first.destroy();
    await once(response, "close");
    expect((await served.connect(url, { token: "ada" })).connection.value).toBe("live");
  });

  it("send a client to the next member when maxStreams is reached", async () => {
    const members = [
      await served.serve({ limits: { maxStreams: 1 } }),
      await served.serve({ limits: { maxStreams: 1 } }),
    ];
    const urls = members.map(({ url }) => url);
    await Promise.all([served.connect(urls), served.connect(urls)]);
    for (const url of urls) expect(await ask(streamOf(url, 3), { token: TOKENS.read })).toMatch(/^503 .*maxStreams/);
  });

  it("end the state with advice when the view outgrows maxViewBytes", async () => {
    const errors: unknown[] = [];
    const { url } = await served.serve({ limits: { maxViewBytes: 1_000 }, onError: (error) => errors.push(error) });
    const store = await served.connect(url);
    await served.member.dispatch("x".repeat(1_000));
    await expect(lastValueFrom(store.state)).rejects.toThrow("more than 1000 bytes; give the user a smaller `view`");
    expect(String(errors[0])).toContain("maxViewBytes");
  });

  long(it)(
    "12. over real sockets, clients that stop reading hold one frame each, delay nobody, and resume with the right state",
    async () => {
      const view = (list: List): List => list.slice(-1);
      const handler = storeHandler(served.member, { authorize: () => ({ user: "ada", view, allow: true }) });
      const responses: ServerResponse[] = [];
      const watched = await served.listen(
        (request, response) => (responses.push(response), handler(request, response)),
      );
      // The real client always reads. So it gets a relay, which stops reading for it.
      const upstreams: [IncomingMessage, ServerResponse][] = [];
      const relay = await served.listen((request, response) => {
        void begin(watched.url + String(request.url)).then((upstream) => {
          upstream.pipe(response.writeHead(200, { "Content-Type": "text/event-stream" }));
          upstreams.push([upstream, response]);
        });
      });
      const slow = await Promise.all([served.connect(relay.url), served.connect(relay.url)]);
      const stalled = responses.splice(0);
      const quick = await served.connect(watched.url);
      for (const [upstream] of upstreams) upstream.unpipe().pause();

      const BYTES = 512 << 10;
      let last = "";
      // The kernel takes some megabytes for each socket before the member notices.
      for (let i = 0, blockedWrites = 0; blockedWrites < 5; i += 1) {
        await quick.dispatch((last = String(i).padEnd(BYTES)));
        expect(quick.state.value).toEqual([last]);
        if (stalled.every(({ writableLength }) => writableLength > 0)) blockedWrites += 1;
        for (const { writableLength } of stalled) expect(writableLength).toBeLessThan(1.5 * BYTES);
      }

      for (const [upstream, response] of upstreams) upstream.pipe(response);
      for (const store of slow) await when(store.state, ([text]) => text === last);
    },
  );
});

it("maxActionsPerMinute counts the actions of a batch, and must be a whole number", async () => {
  const options = { authorize: () => ({ user: "ada", allow: true }), limits: { maxActionsPerMinute: 3 } };
  const store = await served.connect((await served.serve(options)).url, { state: false });
  const outcomes = await Promise.allSettled(["1", "2", "3", "4"].map((text) => store.dispatch(text)));
  expect(outcomes[3]).toMatchObject({ reason: { name: "OverloadedError", retryAfterMs: expect.any(Number) } });
  expect(served.member.state.value).toEqual(["1", "2", "3"]);
  expect(() => storeHandler(served.member, { authorize, limits: { maxActionsPerMinute: 0.5 } })).toThrow("from 1 to");
});

it("refuses an unknown limit", () => {
  expect(() => storeHandler(served.member, { authorize, limits: { maxStream: 1 } as never })).toThrow("maxStreams");
});
