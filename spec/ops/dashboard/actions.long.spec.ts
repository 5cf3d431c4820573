import { readFileSync } from "node:fs";
import type { Page } from "playwright-core";
import { lineOf, useCopyOf } from "../../package/examples/copy.js";
import { NOTES, ServedCluster } from "../http/served-cluster.js";
import { IDS, PEERS, post, shutDown, URLS, whenReady } from "../../sqlite/orders.js";
import { bundlePage, describeInBrowser } from "../../support/browser.js";

jest.mock("../../../lib/ops/dashboard/html.js", () => {
  let html: string | undefined;
  return {
    get dashboardHtml() {
      return (html ??= bundlePage("rxraft", ["lib/ops/dashboard/main.ts"]));
    },
  };
});

const TOKEN = "token-of-an-operator";
const MARKUP = '<img src="x" onerror="throw 1">\u202e';

const actionsOf = (tab: Page) => tab.getByRole("region", { name: "Actions" });

/** Resolves with the cells of each row that the filter leaves, without time and entry. */
async function filterBy(tab: Page, words: string): Promise<string[][]> {
  await tab.getByLabel("Filter the actions").fill(words);
  await actionsOf(tab).and(tab.locator("[aria-busy=false]")).waitFor();
  return actionsOf(tab)
    .locator("summary")
    .evaluateAll((rows) => rows.map(({ children }) => Array.from(children, (cell) => cell.textContent).slice(2, 5)));
}

describeInBrowser("the dashboard's list of actions", (openTab) => {
  describe("in the orders service", () => {
    const copy = useCopyOf("orders");

    it("says who has cancelled order 7, also after the member that served the page has gone", async () => {
      const env = { PEERS: await copy.translate(PEERS), RXRAFT_TOKEN: TOKEN };
      const members = IDS.map((id) => copy.start("server.ts", { ...env, NODE_ID: id }));
      await Promise.all(members.map((member) => lineOf(member, /the page is at/)));
      const [a, b] = [await copy.translate(URLS.a), await copy.translate(URLS.b)];
      await Promise.all([whenReady(a), whenReady(b)]);
      const items = ["Teapot", "Kettle", "Cups", "Saucers", "Spoons", "Tray", "Samovar", MARKUP];
      const ids: string[] = [];
      for (const item of items)
        ids.push((await post(`${a}/orders`, { item }, undefined, item === "Samovar" ? "bob" : "ada")).order.id);
      const shop = await openTab();
      for (const [user, number, button] of [
        ["bob", 7, "Cancel"],
        ["ada", 6, "Cancel"],
        ["ada", 5, "Pay"],
      ] as const) {
        if (!shop.url().endsWith(user)) await shop.goto(`${b}/?user=${user}`);
        const row = shop.getByRole("row", { name: `No. ${number}` });
        await row.getByRole("button", { name: button }).click();
        await row
          .getByText(/paid$|cancelled/)
          .filter({ hasNotText: "unpaid" })
          .waitFor();
      }
      expect(await post(`${a}/orders/${ids[6]}/pay`, {}, undefined, "bob")).toMatchObject({ status: 409 });
      expect(await post(`${a}/orders/${ids[6]}/pay`, {}, "a key of the member")).toMatchObject({ status: 409 });

      const tab = await openTab({ viewport: { width: 1400, height: 1000 } });
      await tab.goto(`${a}/raft/`);
      await tab.getByLabel("Token").fill(TOKEN);
      await tab.getByRole("button", { name: "Sign in" }).click();
      await tab.getByRole("heading", { name: "Signed in with the role admin" }).waitFor();
      expect(await tab.locator(".notice").count()).toBe(0);
      await actionsOf(tab).getByText("Refused:").nth(1).waitFor();
      const answer = [["bob", `cancel("${ids[6]}")`, "update orders"]];
      expect(await filterBy(tab, "cancelled 7")).toEqual(answer);
      await actionsOf(tab).locator("summary").click();
      expect(await actionsOf(tab).locator(".lines").innerText()).toMatch(/update "orders" set "status" = 'cancelled'/);
      expect(await actionsOf(tab).innerText()).toMatch(/Result: .*"number":7/);

      expect(await filterBy(tab, "refused")).toEqual([
        ["no user", `pay("${ids[6]}")`, `Refused: order ${ids[6]} belongs to another user`],
        ["bob", `pay("${ids[6]}")`, `Refused: there is no unpaid order ${ids[6]}`],
      ]);
      const [marked] = await filterBy(tab, "onerror");
      expect(marked?.[1]).toBe(`place('${MARKUP}')`.replace("\u202e", "\\u202e"));
      expect(await tab.locator("img").count()).toBe(0);

      await tab.getByRole("slider").press("Home");
      await actionsOf(tab).getByText("Nothing matches.").waitFor(); // nobody had ordered yet
      await tab.getByRole("slider").press("End");
      await actionsOf(tab).locator("summary").waitFor();

      const download = tab.waitForEvent("download");
      await tab.getByRole("button", { name: "Save recording" }).click();
      const file = await (await download).path();
      const recording = readFileSync(file, "utf8");
      expect(recording).toContain("EntriesApplied");
      expect(recording).not.toMatch(new RegExp(["Samovar", "onerror", ...ids].join("|")));

      for (const member of members.slice(0, 1)) await shutDown(member);
      expect(await filterBy(tab, "7 cancelled")).toEqual(answer);

      await tab.locator("input[type=file]").setInputFiles(file);
      await tab.getByRole("button", { name: "Close recording" }).waitFor();
      expect(await actionsOf(tab).count()).toBe(0);
    });
  });

  describe("of a reducer", () => {
    let served: ServedCluster;
    afterEach(() => served.close());

    it("follows new actions with their changed paths, stands still while one is open, and marks matches", async () => {
      served = await ServedCluster.open(NOTES, {}, { inspect: true });
      const tab = await openTab();
      await tab.goto(served.url("a"));
      await actionsOf(tab).getByText("No actions.").waitFor();
      await served.stores.dispatch(["ann", "hi"]);
      await actionsOf(tab).getByText("state.ann", { exact: true }).click();
      await actionsOf(tab).getByText('state.ann: added "hi"').waitFor();

      await served.stores.settle(200);
      await served.stores.dispatch(["ann", "bye"]);
      for (let i = 0; i < 2; i += 1) await tab.waitForResponse(/discovery\.json/);
      expect(await actionsOf(tab).locator("summary").count()).toBe(1);
      await actionsOf(tab).getByRole("button", { name: "Resume" }).click();
      expect(await actionsOf(tab).locator("summary", { hasText: "bye" }).innerText()).toMatch(/^\d{4}-\d\d-\d\d \d\d:/);

      await filterBy(tab, "BYE(hi)");
      expect(await actionsOf(tab).locator(".hit").innerText()).toBe('state.ann: "hi" → "bye"');
      expect(await actionsOf(tab).locator("mark").allInnerTexts()).toEqual(["bye", "hi", "bye"]);
    });

    it.each([
      { inspect: false, role: "admin" },
      { inspect: true, role: "write" },
    ] as const)("is absent, and costs no request, with %j", async ({ inspect, role }) => {
      served = await ServedCluster.open(NOTES, {}, { inspect, authorize: () => role });
      const tab = await openTab();
      const unexpected: string[] = [];
      tab.on("response", (response) => {
        if (!response.ok() || response.url().includes("transitions")) unexpected.push(response.url());
      });
      await tab.goto(served.url("a"));
      await tab.getByRole("region", { name: "Application" }).waitFor();
      for (let i = 0; i < 2; i += 1) await tab.waitForResponse(/discovery\.json/);
      expect([unexpected, await actionsOf(tab).count()]).toEqual([[], 0]);
    });
  });
});
