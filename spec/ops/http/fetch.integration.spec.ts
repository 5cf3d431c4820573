import type { IncomingMessage } from "node:http";
import { expectTypeOf } from "expect-type";
import { ConfigError } from "../../../lib/index.js";
import { type OpsHandler, opsHandler, type StoreHandler, storeHandler } from "../../../lib/ops/http/index.js";
import { defined } from "../../support/defined.js";
import { authorize, ServedList, TOKENS, when } from "../../support/served-store.js";

let served: ServedList;
beforeEach(async () => (served = await ServedList.open()));
afterEach(() => served[Symbol.asyncDispose]());

const admin = { authorize: () => "admin" as const };
const STREAM = `/stream?id=${"0".repeat(32)}&owner=test`;

function request(path: string, init: RequestInit = {}): Request {
  return new Request(new URL(path, "http://127.0.0.1:8101"), { duplex: "half", ...init });
}

/** The code of the error, or else the status. */
async function outcomeOf(answer: Promise<Response>): Promise<string | number> {
  const response = await answer;
  return response.ok ? response.status : ((await response.json()) as { error: { code: string } }).error.code;
}

describe.each([
  ["opsHandler", (options: object) => opsHandler(served.member, { ...admin, ...options }), "/elections"],
  ["storeHandler", (options: object) => storeHandler(served.member, { ...admin, ...options }), "/calls"],
])("fetch of %s", (_, create, path) => {
  const post = (body: NonNullable<RequestInit["body"]>, headers = {}): Request =>
    request(path, { method: "POST", body, headers: { "Rxraft-Protocol": "1", ...headers } });

  it("gives authorize the shape of Node's request, and the original", async () => {
    const spy = jest.fn(authorize);
    const { fetch } = create({ authorize: spy, basePath: "/base" });
    const fetchRequest = request("/base/?a", { headers: { Authorization: `Bearer ${TOKENS.read}` } });
    expect(await outcomeOf(fetch(fetchRequest))).toBe(200);
    expect({ ...spy.mock.calls[0]?.[0] }).toMatchObject({ method: "GET", url: "/base/?a", fetchRequest });
    expect(await outcomeOf(fetch(request("/base/")))).toBe("unauthorized");
  });

  it("refuses a request whose authorize needs the socket, and says why", async () => {
    const onError = jest.fn();
    const isLocal = ({ socket }: IncomingMessage) => socket.remoteAddress === socket.localAddress && "admin";
    expect(await outcomeOf(create({ authorize: isLocal, onError }).fetch(request("/")))).toBe("internal");
    expect(String(onError.mock.calls)).toContain("has no socket");
  });

  it("refuses foreign hosts and pages", async () => {
    const { fetch } = create({ allowedHosts: [] });
    expect(await outcomeOf(fetch(request("http://foreign.test/")))).toBe("host_not_allowed");
    const forged = { Origin: "http://foreign.test", "X-Forwarded-Host": "foreign.test" };
    expect(await outcomeOf(fetch(post("", forged)))).toBe("cross_origin");
    expect(await outcomeOf(fetch(post("", { Origin: "http://127.0.0.1:8101" })))).toBe("bad_request");
  });

  it("stops reading an endless body at the limit", async () => {
    const endless = new ReadableStream({ pull: (body) => body.enqueue(new Uint8Array(10_000)) });
    expect(await outcomeOf(create({}).fetch(post(endless)))).toBe("too_large");
  });

  it("answers a body that breaks off, and a client that has left", async () => {
    const { fetch } = create({});
    expect(await outcomeOf(fetch(post(new ReadableStream({ pull: (body) => body.error(new Error()) }))))).toBe(
      "aborted",
    );
    expect(await fetch(request("/", { signal: AbortSignal.abort() }))).toMatchObject({ status: 499 });
  });

  it("reports a body that a middleware has read", async () => {
    const [onError, used] = [jest.fn(), post("{}")];
    await used.text();
    expect(await outcomeOf(create({ onError }).fetch(used))).toBe("internal");
    expect(String(onError.mock.calls)).toContain("read a clone");
  });

  it("names the right call for a request of the other kind", async () => {
    const handler = create({});
    expect(() => handler(request("/") as never, {} as never)).toThrow(ConfigError);
    expect(() => handler(request("/") as never, undefined as never)).toThrow("handler.fetch(request)");
    await expect(handler.fetch({ headers: {} } as never)).rejects.toThrow(ConfigError);
  });
});

test("a double of a handler needs no fetch", () => {
  expectTypeOf(Object.assign(() => undefined, { close() {} })).toExtend<OpsHandler & StoreHandler>();
});

test("HEAD and a preflight have no body", async () => {
  const head = await opsHandler(served.member).fetch(request("/healthz", { method: "HEAD" }));
  const { fetch } = storeHandler(served.member, { ...admin, allowedOrigins: ["https://app.test"] });
  const preflight = await fetch(request("/calls", { method: "OPTIONS", headers: { Origin: "https://app.test" } }));
  expect([head.status, head.body, preflight.status, preflight.body]).toEqual([200, null, 204, null]);
  expect(preflight.headers.get("access-control-allow-origin")).toBe("https://app.test");
});

test("a member's page on localhost is foreign, because only the socket could show a tunnel", async () => {
  const at = (http: string) => ({ address: http, metadata: { http }, autoPromote: false });
  await served.member.node.changeMembership({
    add: { b: at("127.0.0.1:8101"), c: at("127.0.0.1:8102"), d: at("d.test:80") },
  });
  const { fetch } = opsHandler(served.member, admin);
  const from = (Origin: string) => outcomeOf(fetch(request("/snapshot", { method: "POST", headers: { Origin } })));
  expect([await from("http://127.0.0.1:8102"), await from("http://d.test")]).toEqual(["cross_origin", 200]);
});

test.each(["cancels the body", "aborts the request"])("a stream ends when the server %s", async (how) => {
  const abort = new AbortController();
  const response = await storeHandler(served.member, admin).fetch(request(STREAM, { signal: abort.signal }));
  expect(response.status).toBe(200);
  await when(served.member.metrics, ({ application }) => application?.streams === 1);
  if (how === "cancels the body") await response.body?.cancel();
  else abort.abort();
  await when(served.member.metrics, ({ application }) => application?.streams === 0);
});

test("an event stream has the last events of its node, and then ends", async () => {
  const text = (await opsHandler(served.member, admin).fetch(request("/events"))).text();
  await served.member.stop();
  expect(await text).toContain("event: NodeStopped");
});

test("a large backup arrives whole", async () => {
  const text = Array.from({ length: 10_000 }, (_, i) => i).join();
  await served.member.dispatch(text);
  const response = await opsHandler(served.member, admin).fetch(request("/backup", { method: "POST" }));
  expect((await response.text()).includes(text)).toBe(true);
});

test("a download that stalls is cut off, and frees its place", async () => {
  await served.member.dispatch("x".repeat(500_000));
  const { fetch } = opsHandler(served.member, { ...admin, limits: { streamStallMs: 1 } });
  for (let i = 0; i < 3; i += 1) {
    const { body, status } = await fetch(request("/backup", { method: "POST" }));
    expect(status).toBe(200);
    await expect(defined(body).getReader().closed).rejects.toThrow("exceeds a limit");
  }
});

test("beyond maxUnreadBytes, the oldest unread response is cut off", async () => {
  const registry = { contentType: "text/plain", metrics: () => "x".repeat(100_000) };
  const { fetch } = opsHandler(served.member, { registry, limits: { maxUnreadBytes: 150_000 } });
  const [first, second] = [await fetch(request("/metrics")), await fetch(request("/metrics"))];
  await expect(defined(first.body).getReader().closed).rejects.toThrow("exceeds a limit");
  expect(await second.text()).toHaveLength(100_000);
});
