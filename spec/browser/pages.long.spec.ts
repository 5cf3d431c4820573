import { buildSync } from "esbuild";
import type { Page } from "playwright-core";
import type * as Client from "../../lib/client/index.js";
import { storeHandler } from "../../lib/ops/index.js";
import { ROOT } from "../docs/markdown.js";
import { describeInBrowser } from "../support/browser.js";
import { type List, type ListHandlerOptions, type ListStore, ServedList } from "../support/served-store.js";

/** The globals of the page. */
declare const rxraft: typeof Client;
declare const store: ListStore;

describeInBrowser("a remote store in a page", (openTab) => {
  let html: string;
  let served: ServedList;
  beforeAll(() => {
    const entryPoints = [`${ROOT}/lib/client/index.ts`];
    const [script] = buildSync({ entryPoints, bundle: true, globalName: "rxraft", write: false }).outputFiles;
    html = `<!doctype html><link rel="icon" href="data:,"><script>${script?.text}</script>`;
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

  it("works from an allowed origin with the user's cookie, and tells any other origin what to do", async () => {
    const [allowed, foreign] = [await serveSite(), await serveSite()];
    const url = `${await serveSite({ allowedOrigins: [allowed] })}/store`;
    const tab = await openTab();

    await tab.goto(allowed);
    await connectIn(tab, url);
    expect(await tab.evaluate(() => store.dispatch("x").then(() => store.state.value))).toEqual(["x"]);

    await tab.goto(foreign);
    const claim = `${url}/locks/job?claim=0123456789abcdef`;
    const put = tab.evaluate((claim) => fetch(claim, { method: "PUT", credentials: "include" }), claim);
    await expect(put).rejects.toThrow("Failed to fetch");
    expect(await served.member.tryLock("job")).not.toBeNull();
    await expect(connectIn(tab, url, { timeoutMs: 2_000 })).rejects.toThrow(`add ${foreign} to its allowedOrigins`);
  });
});

function connectIn(tab: Page, url: string, options: { readonly timeoutMs?: number } = {}): Promise<void> {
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
