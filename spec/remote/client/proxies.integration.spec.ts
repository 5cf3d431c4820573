/** What balancers, proxies and middleware do to a client. */
import { once } from "node:events";
import type { RequestListener } from "node:http";
import type { Socket } from "node:net";
import { Interruption } from "../../../lib/base/call.js";
import { HttpLink } from "../../../lib/remote/client/http-link.js";
import { clientClock } from "../../../lib/remote/client/page.js";
import { storeHandler } from "../../../lib/ops/http/index.js";
import { authorize, ServedList, TOKENS, when } from "../../support/served-store.js";

let served: ServedList;
beforeEach(async () => (served = await ServedList.open()));
afterEach(() => jest.restoreAllMocks());
afterEach(() => served[Symbol.asyncDispose]());

/** A client behind a proxy. While `front.answer` is set, it answers in the place of the member. */
async function behindProxy(state = false) {
  const handler = storeHandler(served.member, { authorize });
  const front = { answer: null as RequestListener | null, refused: 0 };
  const { server, url } = await served.listen((request, response) => {
    if (front.answer === null) return handler(request, response);
    front.refused += 1;
    front.answer(request, response);
  });
  const store = await served.connect(url, { state });
  await store.dispatch("first");
  return { front, server, store };
}

const answering =
  (status: number, headers = {}, body = "<html>"): RequestListener =>
  (_request, response) =>
    response.writeHead(status, headers).end(body);

test.each([
  ["a 404", answering(404)],
  ["a redirect", answering(302, { Location: "/later" })],
  ["a maintenance page", answering(200, { "Content-Type": "text/html" })],
])("once a URL has worked, %s ends no action, no wait for a lock and no state", async (_, answer) => {
  const { front, server, store } = await behindProxy(true);
  const held = await served.member.lock("job");
  front.answer = answer;
  server.closeAllConnections();
  const [dispatched, waiting] = [store.dispatch("second"), store.lock("job")];
  while (front.refused < 10) await Promise.race([once(server, "request"), dispatched, waiting]);
  front.answer = null;
  await held.release();
  expect([(await dispatched).value, (await waiting).held]).toEqual([2, true]);
  await when(store.connection, (connection) => connection === "live");
});

test("a page in the place of a member's answer leaves doubt, because a proxy shows it for a failed member too", async () => {
  const { front, store } = await behindProxy();
  front.answer = answering(404);
  await expect(store.dispatch("x", { timeoutMs: 300 })).rejects.toMatchObject({ name: "ProposalIndeterminateError" });
});

describe("Retry-After", () => {
  const date = "Wed, 01 Jan 2020 00:00:00 GMT";
  test.each([
    [429, { "Retry-After": "60" }, 60_000],
    [429, { "Retry-After": date.replace("00:00:00", "00:02:00"), Date: date }, 120_000],
    [429, { "Retry-After": "999999999" }, 3_600_000],
    [429, { "Retry-After": "soon" }, 1_000],
    [429, {}, 1_000],
    [503, { "Retry-After": "3" }, 3_000],
    [503, { "Retry-After": "3600" }, 5_000],
  ])("with status %d and %j, the next request follows after %d ms", async (status, headers, restMs) => {
    const now = jest.spyOn(clientClock, "now").mockReturnValue(0);
    const listener = jest.fn(answering(status, headers));
    const link = new HttpLink((await served.listen(listener)).url, { id: "id", owner: "owner" });
    const requests = [];
    for (const time of [0, restMs - 1, restMs]) {
      now.mockReturnValue(time);
      await expect(link.call({ type: "hello", timeoutMs: 1 }, new Interruption())).rejects.toThrow(`status ${status}`);
      requests.push(listener.mock.calls.length);
    }
    expect(requests).toEqual([1, 1, 2]);
  });

  test.each([
    ["obeyed if a gateway's JSON has a number as its code", 503, 1],
    ["obeyed if that code is a word", "SERVICE_UNAVAILABLE", 1],
    ["not obeyed if it comes from one member behind a balancer", "overloaded", 2],
  ])("is %s", async (_, code, requests) => {
    jest.spyOn(clientClock, "now").mockReturnValue(0);
    const headers = { "Retry-After": "3", "Content-Type": "application/json" };
    const listener = jest.fn(answering(503, headers, JSON.stringify({ error: { code, message: "busy" } })));
    const link = new HttpLink((await served.listen(listener)).url, { id: "id", owner: "owner" });
    for (let calls = 0; calls < 2; calls += 1)
      await expect(link.call({ type: "hello", timeoutMs: 1 }, new Interruption())).rejects.toThrow("busy");
    expect(listener).toHaveBeenCalledTimes(requests);
  });

  test("of a 429 that outlasts a dispatch leaves no doubt, and the error says why", async () => {
    const { front, store } = await behindProxy();
    front.answer = answering(429, { "Retry-After": "60" });
    await expect(store.dispatch("x", { timeoutMs: 500 })).rejects.toMatchObject({
      name: "TimeoutError",
      message: expect.stringContaining("too many requests, so the next one waits for 60 s"),
    });
    expect(front.refused).toBe(1);
  });
});

test("behind one address, the attempt after a member's failure uses a new connection", async () => {
  const [failing, well] = [storeHandler(served.member, { authorize }), storeHandler(served.member, { authorize })];
  const early = new Set<Socket>();
  const { server, url } = await served.listen((request, response) =>
    (early.has(request.socket) ? failing : well)(request, response),
  );
  const note = (socket: Socket): unknown => early.add(socket);
  server.on("connection", note);
  const store = await served.connect(url, { state: false });
  await Promise.all([store.read(), ...Object.values(TOKENS).map((token) => store.read({ token } as never))]); // leaves several idle connections
  server.off("connection", note);
  failing.close();

  const isEarly: boolean[] = [];
  server.on("request", ({ socket }) => isEarly.push(early.has(socket)));
  await store.read();
  expect([early.size, isEarly]).toEqual([3, [true, false]]);
});

describe("the option headers", () => {
  test("is sent with every request, and a function is asked each time", async () => {
    const seen = new Set<string>();
    const { server, url } = await served.serve();
    server.on("request", ({ method, headers }) => seen.add(`${method} ${String(headers["x-csrf-token"])}`));
    let current: string | undefined = "first";
    const store = await served.connect(url, { headers: async () => ({ "X-CSRF-Token": current }) });
    for (current of ["second", undefined]) await store.read();
    expect([...seen]).toEqual(["GET first", "POST second", "POST undefined"]);
  });

  test("may have another kind of Authorization", async () => {
    const headers = { Authorization: `Bearer ${TOKENS.read}` };
    const store = await served.connect((await served.serve()).url, { token: undefined, headers });
    expect(await store.read()).toEqual([]);
  });

  test.each([
    { "X-Token": "secret\r\nX-Other: 1" },
    { "X Token": "secret" },
    { "X-Token": 7 },
    { "content-type": "secret" },
    { authorization: "secret" },
    new Headers({ "X-Token": "secret" }),
    "X-Token: secret",
  ])("refuses %j, also from a function, without repeating it", async (wrong) => {
    const { url } = await served.serve();
    for (const headers of [wrong, () => wrong]) {
      const error = String(await served.connect(url, { headers: headers as never }).catch((thrown: unknown) => thrown));
      expect(error).toMatch(/^ConfigError.*headers.*a plain object with a line/s);
      expect(error).not.toContain("secret");
    }
  });
});
