import { buildSync } from "esbuild";
import type { Page } from "playwright-core";
import type * as Client from "../../../lib/remote/client/index.js";
import { storeHandler } from "../../../lib/ops/http/index.js";
import { ROOT } from "../docs/markdown.js";
import { describeInBrowser } from "../../support/browser.js";
import { type List, type ListHandlerOptions, type ListStore, ServedList } from "../../support/served-store.js";

/** The globals of the page. */
declare const rxraft: typeof Client;
declare const store: ListStore;
declare const stores: ListStore[];
declare const Zone: { readonly current: PageZone };

/** The types of zone.js would be global in the whole project. */
interface PageZone {
  readonly name: string;
  fork(spec: {
    name: string;
    onHasTask(...args: [unknown, unknown, unknown, { macroTask: boolean }]): unknown;
  }): PageZone;
  run<T>(work: () => T): T;
}

describeInBrowser("a remote store in a page", (openTab) => {
  let html: string;
  let served: ServedList;
  beforeAll(() => {
    html = `<!doctype html><link rel="icon" href="data:,"><script>${bundle()}</script>`;
  });
  beforeEach(async () => (served = await ServedList.open()));
  afterEach(() => served[Symbol.asyncDispose]());

  /** Serves the page, which sets a cookie, and the store below /store, which requires that cookie. */
  async function serveSite(options: ListHandlerOptions = {}): Promise<string> {
    const handler = storeHandler(served.member, {
      basePath: "/store",
      authorize: ({ headers }) => headers.cookie === "user=ada" && "write",
      ...options,
    });
    const { url } = await served.listen((request, response) => {
      if (request.url === "/")
        response.writeHead(200, { "Content-Type": "text/html", "Set-Cookie": "user=ada" }).end(html);
      else handler(request, response);
    });
    return url;
  }

  test("13. each of ten tabs over HTTP/1.1 loads, and can dispatch when it is shown", async () => {
    const url = await serveSite();
    const context = (await openTab()).context(); // its tabs share six connections
    await context.addInitScript(() =>
      Object.defineProperty(document, "visibilityState", { value: "hidden", writable: true }),
    );
    const tabs: Page[] = [];
    for (let i = 0; i < 10; i += 1) {
      const tab = await context.newPage();
      await tab.goto(url);
      await connectIn(tab, "/store");
      tabs.push(tab);
    }
    const lock = await served.member.lock("editor");
    for (const tab of tabs) await tab.evaluate(() => void store.lock("editor").then((own) => own.release()));

    const texts: string[] = [];
    for (const [i, tab] of tabs.entries()) {
      await setVisibility(tab, "visible");
      await tab.waitForFunction(() => store.connection.value === "live");
      expect(await tab.evaluate(() => store.state.value)).toEqual(texts);
      texts.push(`tab ${i}`);
      expect(await tab.evaluate((text) => store.dispatch(text).then(() => store.state.value), `tab ${i}`)).toEqual(
        texts,
      );
      await setVisibility(tab, "hidden");
    }
    await lock.release();
    await served.member.lock("editor"); // after every tab has had its turn
  });

  it("leaves the page its connections, however many stores it has, and gives a free stream to one that polls", async () => {
    const tab = await openTab();
    const streams = streamsOf(tab);
    await tab.goto(await serveSite());
    await connectMany(tab, 10);
    const lock = await served.member.lock("editor");
    await tab.evaluate(() => stores.forEach((each) => void each.lock("editor").then((own) => own.release())));

    expect(await tab.evaluate(() => fetch("/").then(({ status }) => status))).toBe(200);
    await tab.evaluate(() => Promise.all(stores.map((each, i) => each.dispatch(String(i)))));
    await tab.waitForFunction(() => stores.every(({ state }) => state.value.length === 10));
    expect(await tab.evaluate(() => stores.map(({ connection }) => connection.value))).toEqual(Array(10).fill("live"));
    expect(streams.size).toBe(3);
    await lock.release();
    await served.member.lock("editor"); // after every store has had its turn

    await Promise.all([tab.waitForRequest(/stream\?/), tab.evaluate(() => stores[0]?.stop())]);
  });

  it("gives every store a stream if the browser reports HTTP/2", async () => {
    const tab = await openTab();
    const streams = streamsOf(tab);
    await tab.goto(await serveSite());
    await tab.evaluate(() =>
      Object.defineProperty(PerformanceResourceTiming.prototype, "nextHopProtocol", { value: "h2" }),
    );
    await connectMany(tab, 5);
    expect(streams.size).toBe(5);
  });

  it("gives up its stream if that was the last connection of seven visible windows", async () => {
    const url = await serveSite();
    const context = (await openTab()).context();
    const tabs: Page[] = [];
    for (let i = 0; i < 7; i += 1) {
      const tab = await context.newPage();
      await tab.goto(url);
      await connectIn(tab, "/store");
      tabs.push(tab);
    }
    for (const tab of tabs) await tab.evaluate(() => store.dispatch("x"));
    for (const tab of tabs)
      await tab.waitForFunction(() => store.state.value.length === 7 && store.connection.value === "live");
  });

  it("is stale while the page's own requests keep all connections", async () => {
    const tab = await openTab();
    await tab.goto(await serveSite());
    await connectIn(tab, "/store");
    await tab.evaluate(async () => {
      const sources = Array.from(
        { length: 6 },
        (_, i) => new EventSource(`/store/stream?id=page-0123456789-${i}&owner=page`),
      );
      let open = 0;
      await new Promise((resolve) =>
        sources.forEach((source) => {
          source.onopen = () => ++open === 5 && resolve(null);
          source.onmessage = () => undefined; // or it would be collected
        }),
      );
      store.read().catch(() => undefined);
    });
    await tab.waitForFunction(() => store.connection.value === "stale");
  });

  it("uses a new connection after a member has failed, which a TCP balancer may lead to another", async () => {
    const failing = storeHandler(served.member, { authorize: () => "write" });
    const well = storeHandler(served.member, { authorize: () => "write" });
    const early = new Set<unknown>();
    let isEarly = true;
    const { server, url } = await served.listen((request, response) => {
      if (request.url === "/") response.writeHead(200, { "Content-Type": "text/html" }).end(html);
      else (early.has(request.socket) ? failing : well)(request, response);
    });
    server.on("connection", (socket) => isEarly && early.add(socket));
    const tab = await openTab();
    await tab.goto(url);
    await connectIn(tab, url, { state: false });
    isEarly = false;
    failing.close();
    expect(await tab.evaluate(() => store.dispatch("x"))).toMatchObject({ value: 1 });
  });

  it("leaves no task pending in a zone of zone.js, as Angular needs to be stable, and still emits in that zone", async () => {
    const tab = await openTab();
    await tab.goto(await serveSite());
    for (const file of ["zone", "zone-patch-fetch"])
      await tab.addScriptTag({ path: `${ROOT}/node_modules/zone.js/bundles/${file}.umd.js` });
    // Like Angular's compiler, this turns `await` into promises, which zone.js can follow.
    await tab.addScriptTag({ content: bundle({ "async-await": false }) });
    await served.member.lock("taken");
    const seen = await tab.evaluateHandle(() => {
      const seen = { isBusy: false, zones: [] as string[] };
      const zone = Zone.current.fork({
        name: "app",
        onHasTask: (_d, _c, _t, { macroTask }) => (seen.isBusy = macroTask),
      });
      const use = (own: ListStore): Promise<unknown> => {
        own.state.subscribe(() => seen.zones.push(Zone.current.name));
        rxraft.onSchedule(own, "0 3 * * *", () => undefined, { name: "report", anywhere: true });
        void own.lock("taken");
        return own.lock("free").then(() => own.dispatch("own"));
      };
      return zone.run(() => rxraft.connect<List, string, number>("/store").then(use)).then(() => seen);
    });
    await served.member.dispatch("foreign");
    await tab.waitForFunction(({ zones }) => zones.length === 3, seen);
    expect(await seen.jsonValue()).toEqual({ isBusy: false, zones: ["app", "app", "app"] });
  });

  it("works from an allowed origin with the user's cookie and own headers, and tells any other origin what to do", async () => {
    const [allowed, foreign] = [await serveSite(), await serveSite()];
    const url = `${await serveSite({ allowedOrigins: [allowed] })}/store`;
    const tab = await openTab();

    await tab.goto(allowed);
    await connectIn(tab, url, { headers: { "X-CSRF-Token": "unguessable" } });
    expect(await tab.evaluate(() => store.dispatch("x").then(() => store.state.value))).toEqual(["x"]);

    await tab.goto(foreign);
    const claim = `${url}/locks/job?claim=0123456789abcdef`;
    const put = tab.evaluate((claim) => fetch(claim, { method: "PUT", credentials: "include" }), claim);
    await expect(put).rejects.toThrow("Failed to fetch");
    expect(await served.member.tryLock("job")).not.toBeNull();
    await expect(connectIn(tab, url, { timeoutMs: 2_000 })).rejects.toThrow(`add ${foreign} to its allowedOrigins`);
  });
});

function bundle(supported: Record<string, boolean> = {}): string {
  const entryPoints = [`${ROOT}/lib/remote/client/index.ts`];
  return (
    buildSync({ entryPoints, bundle: true, globalName: "rxraft", supported, write: false }).outputFiles[0]?.text ?? ""
  );
}

/** The requests for streams that a tab makes from now on. */
function streamsOf(tab: Page): Set<unknown> {
  const streams = new Set<unknown>();
  tab.on("request", (request) => request.url().includes("/stream?") && streams.add(request));
  return streams;
}

function connectMany(tab: Page, length: number): Promise<void> {
  return tab.evaluate(async (length) => {
    Object.assign(window, { stores: await Promise.all(Array.from({ length }, () => rxraft.connect("/store"))) });
  }, length);
}

function connectIn(
  tab: Page,
  url: string,
  options: { timeoutMs?: number; state?: boolean; headers?: Record<string, string> } = {},
): Promise<void> {
  return tab.evaluate(
    async ({ url, options }) => void Object.assign(window, { store: await rxraft.connect<List>(url, options) }),
    { url, options },
  );
}

/** Under Playwright every tab counts as shown, so this tells the page what a browser with a window would. */
function setVisibility(tab: Page, visibilityState: DocumentVisibilityState): Promise<unknown> {
  return tab.evaluate(
    (visibilityState) => Object.assign(document, { visibilityState }).dispatchEvent(new Event("visibilitychange")),
    visibilityState,
  );
}
