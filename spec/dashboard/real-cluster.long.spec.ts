import { execFile } from "node:child_process";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { promisify } from "node:util";
import express from "express";
import type { Locator, Page } from "playwright-core";
import { dashboardHtml } from "../../lib/dashboard/html.js";
import { MemoryNetwork, MemoryStorage, openReplicated } from "../../lib/index.js";
import { bearerTokens, opsHandler } from "../../lib/ops/index.js";
import { bundlePage, describeInBrowser } from "../support/browser.js";
import { defined } from "../support/defined.js";
import { transpile, type Transpiled } from "../support/transpile.js";
import { card, shownLeader, withCluster } from "./real-cluster.js";

jest.mock("../../lib/dashboard/html.js", () => {
  let html: string | undefined;
  return {
    get dashboardHtml() {
      return (html ??= bundlePage("rxraft", ["lib/dashboard/main.ts"]));
    },
  };
});

const COMMAND = "lib/cli/main.ts";

describeInBrowser("the dashboard of real nodes", (openTab) => {
  let scripts: Transpiled;
  beforeAll(() => {
    const module = `export const dashboardHtml = ${JSON.stringify(dashboardHtml)};`;
    scripts = transpile([COMMAND]).variant("lib/dashboard/html.ts", module);
  });
  afterAll(() => scripts.dispose());

  it("shows the election after its own node is killed, and the old leader in the past and in a recording", () =>
    withCluster(scripts.file(COMMAND), async (cluster) => {
      const page = await openTab();
      const ports = new Set<number>();
      page.on("request", (request) => ports.add(Number(new URL(request.url()).port)));
      await page.goto(defined(cluster.members[0]).url);
      await untilFollowed(page, ["a", "b", "c"]);
      const old = await shownLeader(page);
      const home = defined(cluster.members.find(({ id }) => id === old));
      await page.goto(home.url.replace("127.0.0.1", "localhost"));
      await untilFollowed(page, ["a", "b", "c"]);

      cluster.processOf(old).kill();
      const next = await shownLeader(page, old);
      await card(page, old, "down").waitFor();
      await page
        .locator(".incident", { hasText: new RegExp(`\\b${next} .*(elect|won|lead)`) })
        .first()
        .waitFor();
      const slider = page.getByRole("slider", { name: "Time" });
      await slider.press("Home");
      while ((await card(page, old, "leader").count()) === 0) await button(page, "Next event").click();
      const [download] = await Promise.all([page.waitForEvent("download"), button(page, "Save recording").click()]);

      await button(page, "Live").click();
      await cluster.startMember(home);
      await untilFollowed(page, [old]);
      expect(await page.locator(".problem").allInnerTexts()).toEqual([]);
      expect(ports).toEqual(new Set(cluster.members.map(({ httpPort }) => httpPort)));

      await cluster.kill();
      await page.locator("input[type=file]").setInputFiles(await download.path());
      await button(page, "Close recording").waitFor();
      expect(await shownLeader(page)).toBe(old);
    }));

  it("opens the output of `rxraft events`", () =>
    withCluster(scripts.file(COMMAND), async (cluster) => {
      const { url, httpPort } = defined(cluster.members[0]);
      const command = `events --json --all --since start --count 300 --endpoint 127.0.0.1:${httpPort}`;
      const page = await openTab();
      await page.goto(url);
      await shownLeader(page);
      const { stdout } = await promisify(execFile)(process.execPath, [scripts.file(COMMAND), ...command.split(" ")]);
      await page.setInputFiles("input[type=file]", {
        name: "events",
        mimeType: "text/plain",
        buffer: Buffer.from(stdout),
      });
      await button(page, "Close recording").waitFor();
      expect(await page.locator(".incident").last().innerText()).toContain("won the election");
      expect(await page.locator(".problem").allInnerTexts()).toEqual([]);
    }));

  it("explains a refusal, adds a member, and follows the member", () =>
    withCluster(scripts.file(COMMAND), async (cluster, joiner) => {
      await cluster.startMember(joiner);
      const page = await openTab();
      await page.goto(defined(cluster.members[0]).url);
      await untilFollowed(page, ["a", "b", "c"]);
      await shownLeader(page);
      await button(page, "Add member").click();
      await page.getByLabel("Name").fill("d");
      await page.getByLabel("HTTP address").fill(joiner.url);
      await page.getByLabel("Raft address").fill("nowhere");
      await button(page, "Add").click();
      expect(await page.locator(".refusal").innerText()).toContain('"nowhere"; allowed: host:port');

      await page.getByLabel("Raft address").fill(`127.0.0.1:${joiner.raftPort}`);
      await button(page, "Add").click();
      await untilFollowed(page, ["d"]);
      expect(await page.locator(".problem").allInnerTexts()).toEqual([]);
    }));

  it("asks for a token under a path of Express, and lets only an admin act", async () => {
    const tokens = { read: "read-0123456789abcdef", admin: "admin-0123456789abcdef" };
    const services = await Promise.all(
      ["a", "b"].map(async (id) => {
        const app = express().use(express.json());
        const server = app.listen(0, "127.0.0.1");
        await once(server, "listening");
        return { id, app, server, http: `http://127.0.0.1:${(server.address() as AddressInfo).port}/ops/raft` };
      }),
    );
    const peers = Object.fromEntries(services.map(({ id, http }) => [id, { address: "", metadata: { http } }]));
    const network = new MemoryNetwork();
    const stores = await Promise.all(
      services.map(async ({ id, app }) => {
        const node = { id, peers, storage: new MemoryStorage(), transport: network.transport() };
        const store = await openReplicated({ node, reducer: (sum: number, add: number) => sum + add, initial: 0 });
        app.use("/ops/raft", opsHandler(store.node, { authorize: bearerTokens(tokens) }));
        await store.dispatch(1);
        return store;
      }),
    );
    try {
      const page = await openTab();
      const signIn = async (token: string): Promise<void> => {
        await page.getByLabel("Token").fill(token);
        await page.getByLabel("Token").press("Enter");
      };
      await page.goto(defined(services[0]).http);
      await signIn("wrong");
      expect(await page.locator(".refusal").innerText()).toContain("check the token");
      await signIn(tokens.read);
      await untilFollowed(page, ["a", "b"]);
      await page.goto(`${page.url()}/`);
      await untilFollowed(page, ["a", "b"]);
      expect(await button(page, "Add member").count()).toBe(0);

      await button(page, "Sign in").click();
      await signIn(tokens.admin);
      await card(page, "b").getByRole("button").click();
      await button(page, "Pause elections").click();
      await card(page, "b").getByText("Its elections are paused").waitFor();
      expect(stores.map(({ node }) => node.metrics.value.electionsPaused)).toEqual([false, true]);
    } finally {
      for (const { server } of services) server.close().closeAllConnections();
      await Promise.all(stores.map((store) => store.stop()));
    }
  });
});

function button(page: Page, name: string): Locator {
  return page.getByRole("button", { name, exact: true });
}

/** Waits until the page shows the current numbers of these nodes, which only their own events can give. */
async function untilFollowed(page: Page, ids: readonly string[]): Promise<void> {
  for (const id of ids) await card(page, id).locator(".numbers:not(.stale)").waitFor();
}
