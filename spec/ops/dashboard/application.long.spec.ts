import { onSchedule } from "../../../lib/remote/client/index.js";
import { bundlePage, describeInBrowser } from "../../support/browser.js";
import { KvCluster } from "../../support/kv-cluster.js";

jest.mock("../../../lib/ops/dashboard/html.js", () => ({
  get dashboardHtml() {
    return bundlePage("rxraft", ["lib/ops/dashboard/main.ts"]);
  },
}));

describeInBrowser("the application on the dashboard", (openTab) => {
  it("shows locks, queues, schedules and the clients of all members, and keeps their names text", async () => {
    const cluster = await KvCluster.open("abc");
    try {
      const page = await openTab({ viewport: { width: 390, height: 800 } });
      await page.goto(cluster.url());
      const section = page.locator(".application");
      await section.getByText("No locks, schedules or clients.").waitFor();

      const name = `<img src=x>\u202e${"W".repeat(200)}`;
      const [ann, bob] = [await cluster.connect({ name: "ann" }, "b"), await cluster.connect({ name }, "c")];
      await ann.lock("job");
      const waiting = bob.lock("job").catch((error: unknown) => error);
      onSchedule(ann, "0 3 * * *", () => undefined, { name: "report", anywhere: true });
      await section.locator("[data-claim=waits]").waitFor();
      await section.getByLabel("Schedules", { exact: true }).getByText("03:00:00").waitFor();
      const shown = name.replace("\u202e", "\\u202e");
      expect(await section.locator("li").first().locator(".name, .claim").allTextContents()).toEqual([
        "job",
        "ann",
        shown,
      ]);
      expect(await section.getByLabel("Clients", { exact: true }).locator(".name, .aside").allTextContents()).toEqual([
        shown,
        "waits for 1 lock",
        "ann",
        "holds 2 locks",
      ]);
      expect(await page.evaluate("document.documentElement.scrollWidth")).toBe(390);

      await section.getByRole("searchbox").fill("REPORT");
      await section.getByText("Nothing matches.").waitFor();
      expect(await section.locator(".name").allTextContents()).toEqual(["schedule/report", "report"]);
      await bob.stop();
      await waiting;
    } finally {
      await cluster.close();
    }
  });
});
