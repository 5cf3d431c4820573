import { text } from "node:stream/consumers";
import fastify from "fastify";
import { storeHandler } from "../../../../lib/ops/http/index.js";
import { ask, begin } from "../../../support/http-request.js";
import { authorize, ServedList, TOKENS } from "../../../support/served-store.js";

let served: ServedList;
beforeEach(async () => (served = await ServedList.open()));
afterEach(() => served[Symbol.asyncDispose]());

describe("connect", () => {
  it.each([true, false])("with state: %s, names the URL that refuses the token, but not the token", async (state) => {
    const { url } = await served.serve();
    const error: unknown = await served.connect(url, { state, token: "wrong-0123456789" }).catch((e: unknown) => e);
    expect(error).toMatchObject({ name: "AccessError", reason: "unauthorized" });
    expect(String(error)).toContain(`${url}: this node does not accept the Authorization header`);
    expect(String(error)).not.toContain("wrong-");
  });

  it.each([
    ["a page", 200, { "Content-Type": "text/html" }, /it sends something else/],
    ["a login", 302, { Location: "/login" }, /it redirects/],
    ["nothing", 404, {}, /status 404/],
  ])("says that a URL serves %s instead of a store", async (_, status, headers, reason) => {
    const { url } = await served.listen((_request, response) => response.writeHead(status, headers).end("<html>"));
    await expect(served.connect(url)).rejects.toMatchObject({
      name: "ConfigError",
      message: expect.stringMatching(new RegExp(`does not serve a store \\(${reason.source}\\); give the URL`)),
    });
  });

  it("says that the handler lacks its basePath", async () => {
    const { url } = await served.serve();
    await expect(served.connect(`${url}/store`)).rejects.toThrow("mounted at /store, give this path to storeHandler");
  });

  it("refuses what is no URL of a store, and shows a right one", async () => {
    const { url } = await served.serve();
    const { host, port } = new URL(url);
    for (const wrong of [host, `localhost:${port}`, "/store", `${url}?token=x`, `${url}/store,${url}/store`, ""])
      await expect(served.connect(wrong)).rejects.toThrow("a URL such as http://host:8101/store");
  });

  it("passes over URLs at which nobody listens, or no store is served", async () => {
    const [closed, wrong, right] = [await served.serve(), await served.serve({ basePath: "/x" }), await served.serve()];
    closed.server.close();
    const store = await served.connect([closed.url, `${wrong.url}/y`, `${right.url}/`]);
    expect(await store.dispatch("x")).toMatchObject({ value: 1 });
  });
});

describe("a function as the token", () => {
  it("is asked for each request, so a token can be replaced", async () => {
    let current = "first";
    const { url } = await served.serve({
      authorize: ({ headers }) => headers.authorization === `Bearer ${current}` && "write",
    });
    const store = await served.connect(url, { token: async () => current });
    await store.dispatch("x");
    current = "second";
    expect(await store.dispatch("y")).toMatchObject({ value: 2 });
  });

  it("is asked again if it fails, and the action happens once", async () => {
    const token = jest.fn(async () => TOKENS.write);
    const store = await served.connect((await served.serve()).url, { token });
    token.mockRejectedValueOnce(new Error("the login server is down"));
    await store.dispatch("x");
    expect(await store.read()).toEqual(["x"]);
  });

  it("must return the token alone", async () => {
    const connecting = served.connect((await served.serve()).url, { token: () => `Bearer ${TOKENS.write}` });
    await expect(connecting).rejects.toThrow("return its text, without `Bearer`");
  });
});

describe("authorize", () => {
  it("refuses the calls of a revoked client at once", async () => {
    let isWelcome = true;
    const store = await served.connect((await served.serve({ authorize: () => isWelcome && "write" })).url);
    await store.dispatch("before");
    isWelcome = false;
    for (const call of [store.dispatch("after"), store.read(), store.lock("job")].map((p) =>
      p.catch((e: unknown) => e),
    ))
      expect(await call).toMatchObject({ name: "AccessError" });
  });

  it.each([
    ["throws", () => Promise.reject(new Error("the password of the database")), "the password of the database"],
    ["returns true", () => true as never, "a grant such as { user, view, allow }"],
  ])("lets nobody in if it %s, and tells only onError why", async (_, failing, reason) => {
    const errors: unknown[] = [];
    const { url } = await served.serve({ authorize: failing, onError: (error) => errors.push(error) });
    expect(await ask(`${url}/locks`)).toMatch(/^500 .*its log has the reason"/);
    expect(String(errors)).toContain(reason);
  });

  it("is required", () => {
    expect(() => storeHandler(served.member, {} as never)).toThrow(/authorize.*bearerTokens/s);
  });
});

describe("allowedOrigins", () => {
  const APP = "https://app.example.com";
  const token = TOKENS.write;

  it("lets the listed pages read every answer, also a refusal", async () => {
    const { url } = await served.serve({ allowedOrigins: [APP] });
    const headers = { Origin: APP, "Sec-Fetch-Site": "cross-site" };
    for (const [call, status] of [
      [{ method: "OPTIONS" }, 204],
      [{ token }, 200],
      [{}, 401],
    ] as const) {
      const response = (await begin(`${url}/locks`, { ...call, headers })).resume();
      expect(response).toMatchObject({
        statusCode: status,
        headers: { "access-control-allow-origin": APP, vary: "Origin" },
      });
    }
  });

  it.each(["https://example.com", `${APP}:8443`, "null"])(
    "keeps a page of %s out, even with credentials",
    async (Origin) => {
      const { url } = await served.serve({ allowedOrigins: [APP] });
      const refusal = /^403 .*add its origin to allowedOrigins/;
      expect(await ask(`${url}/calls`, { method: "OPTIONS", headers: { Origin } })).toMatch(refusal);
      expect(await ask(`${url}/locks`, { token, headers: { Origin, "Sec-Fetch-Site": "same-site" } })).toMatch(refusal);
      // A form needs no preflight, and over plain HTTP a browser does not say where it comes from.
      expect(await ask(`${url}/calls`, { method: "POST", token, headers: { Origin } })).toMatch(/^400 .*bad_protocol/);
    },
  );

  describe("over plain HTTP, behind a middleware that lets an origin in,", () => {
    const PAGE = "http://todo.example";
    const put = (url: string, headers: Record<string, string>) =>
      begin(`${url}/locks/job?claim=0123456789abcdef`, { method: "PUT", token, headers: { Origin: PAGE, ...headers } });
    async function behind(shared: string | null, allowedOrigins: string[] = []): Promise<string> {
      const handler = storeHandler(served.member, { authorize, allowedOrigins });
      const { url } = await served.listen((request, response) =>
        handler(request, shared === null ? response : response.setHeader("Access-Control-Allow-Origin", shared)),
      );
      return url;
    }

    it.each([
      ["keeps a foreign page out", PAGE, {}, 403],
      ["keeps it out if all origins are let in", "*", {}, 403],
      ["lets the page of the host in", PAGE, { Host: "todo.example" }, 200],
      ["keeps it out although it names itself in X-Forwarded-Host", PAGE, { "X-Forwarded-Host": "todo.example" }, 403],
      ["lets the page in that the browser calls its own", PAGE, { "Sec-Fetch-Site": "same-origin" }, 200],
      ["leaves other origins to the preflight", "http://other.example", {}, 200],
      ["leaves all to the preflight without the middleware", null, {}, 200],
    ])("%s", async (_, shared, headers, status) => {
      expect((await put(await behind(shared), headers)).resume().statusCode).toBe(status);
    });

    it("lets no page read across origins unless it is listed", async () => {
      const admitted = (await put(await behind(PAGE), { Host: "todo.example" })).resume();
      expect([admitted.statusCode, admitted.headers["access-control-allow-origin"]]).toEqual([200, undefined]);
    });

    it("names the origin that a page behind a proxy needs, and lets it in once that is listed", async () => {
      const headers = { "X-Forwarded-Host": "todo.example", Via: "1.1 proxy" };
      const refused = await put(await behind(PAGE), headers);
      expect(await text(refused)).toMatch(/todo\.example .*add its origin to allowedOrigins/);
      const listed = (await put(await behind(PAGE, [PAGE]), headers)).resume();
      expect([listed.statusCode, listed.headers["access-control-allow-origin"]]).toEqual([200, PAGE]);
    });

    it("keeps a foreign page out of Fastify too", async () => {
      const app = fastify().all("/*", storeHandler(served.member, { authorize }));
      app.addHook("onRequest", async (_request, reply) => void reply.header("Access-Control-Allow-Origin", PAGE));
      served.atEnd(() => app.close());
      expect((await put(await app.listen({ host: "127.0.0.1", port: 0 }), {})).resume().statusCode).toBe(403);
    });
  });

  it.each(["*", `${APP}/`, "app.example.com"])("refuses the entry %j", (origin) => {
    expect(() => storeHandler(served.member, { authorize, allowedOrigins: [origin] })).toThrow("without a path");
  });
});
