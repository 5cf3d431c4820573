import { lineOf, useCopyOf } from "../examples/copy.js";
import { shutDown, URLS, whenReady } from "../../sqlite/orders.js";
import { describeInBrowser } from "../../support/browser.js";

describe("the orders service", () => {
  describeInBrowser("has a page that", (openTab) => {
    const copy = useCopyOf("orders");

    it("shows the orders and who is online, and doesn't hold up a shutdown", async () => {
      const member = copy.start("server.ts");
      await lineOf(member, /the page is at/);
      const origin = await copy.translate(URLS.a);
      await whenReady(origin);
      const [ada, bob] = [await openTab(), await openTab()];
      await Promise.all([ada.goto(origin), bob.goto(`${origin}/?user=bob`)]);
      await ada.getByText("Online: ada, bob").waitFor();

      for (const item of ["Teapot", "Two <b>large</b> cups"]) {
        await ada.getByLabel("Item").fill(item);
        await ada.locator("form").evaluate((form: HTMLFormElement) => [form.requestSubmit(), form.requestSubmit()]);
        await bob.getByText(item).waitFor();
      }
      expect(await bob.getByRole("row").getByRole("button").count()).toBe(0);
      await ada.getByRole("row", { name: "Teapot" }).getByRole("button", { name: "Pay" }).click();
      for (const tab of [ada, bob]) await tab.getByText("paid", { exact: true }).waitFor();
      expect(await ada.locator("td:first-child").allTextContents()).toEqual(["Two <b>large</b> cups", "Teapot"]);

      await bob.close({ runBeforeUnload: true });
      await ada.getByText("Online: ada", { exact: true }).waitFor();
      await shutDown(member);
      await ada.getByText("Reconnecting…").waitFor();
    });
  });
});
