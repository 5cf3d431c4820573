import type { Page } from "playwright-core";
import { bundlePage, describeInBrowser } from "../../support/browser.js";
import { Child } from "../../support/child.js";
import { KvCluster } from "../../support/kv-cluster.js";
import { transpile } from "../../support/transpile.js";
import { readFromArchive } from "../../support/tar.js";
import { shownLeader } from "./real-cluster.js";

jest.mock("../../../lib/ops/dashboard/html.js", () => ({
  dashboardHtml: bundlePage("rxraft", ["lib/ops/dashboard/main.ts"]),
}));

const HOLDER = "spec/ops/dashboard/holder.ts";
const INCIDENT = /r3 stopped renewing outbox; r1 has held it since \d\d:\d\d:\d\d\./;

describeInBrowser("recordings on the dashboard", (openTab) => {
  it("replay the hand-over of a lock, forwards and backwards, without the cluster", async () => {
    const holder = transpile([HOLDER]).file(HOLDER);
    const cluster = await KvCluster.open("abc");
    const page = await openTab();
    let r3: Child | undefined;
    let file: string;
    try {
      await page.goto(cluster.url());
      await page.getByText("No locks, schedules or clients.").waitFor();
      r3 = Child.node(holder, `${cluster.url("c")}/store`);
      await page.locator("[data-claim=holds]", { hasText: "r3" }).waitFor();
      const inherited = (await cluster.connect({ name: "r1" }, "b")).lock("outbox");
      await page.locator("[data-claim=waits]", { hasText: "r1" }).waitFor();
      await r3.kill();
      await inherited;
      await page.locator(".incident", { hasText: INCIDENT }).waitFor();
      await page.locator("[data-claim=holds]", { hasText: "r1" }).waitFor();
      const [download] = await Promise.all([page.waitForEvent("download"), press(page, "Save recording")]);
      file = await download.path();
    } finally {
      await r3?.kill();
      await cluster.close();
    }

    await page.setInputFiles("input[type=file]", file);
    await page.getByRole("button", { name: "Close recording" }).waitFor();
    expect(await page.locator(".incident", { hasText: INCIDENT }).count()).toBe(1);
    expect(await claimsOn(page)).toEqual(["r1"]);

    await page.getByLabel("Kind").selectOption("LocksChanged");
    await page.getByRole("slider", { name: "Time" }).press("Home");
    const story = [[], ["r3"], ["r3", "r1"], ["r1"]];
    // Each of the three members reports each of the three changes.
    expect(await replay(page, "Next event", 9)).toEqual(story);
    expect(await replay(page, "Previous event", 8)).toEqual(story.slice(1).reverse());
    await page.getByRole("slider", { name: "Time" }).press("Home");
    expect(await claimsOn(page)).toEqual([]);
  });

  it.each(["14a46ae", "9f8f2c74"])("of the release %s open, and show no application", async (release) => {
    const archive = `spec/releases/${release}/fixtures/dashboard-recording.tar.gz`;
    const read = (name: string): Buffer => readFromArchive(archive, name);
    const page = await openTab();
    const cluster = await KvCluster.open("a");
    await page.goto(cluster.url()).finally(() => cluster.close());
    await page.setInputFiles("input[type=file]", { name: "old", mimeType: "text/plain", buffer: read("./file.jsonl") });
    await page.getByRole("button", { name: "Close recording" }).waitFor();
    expect(JSON.parse(String(read("./expected.json")))).toMatchObject({ leader: await shownLeader(page) });
    expect(await page.locator(".problem, .application").allInnerTexts()).toEqual([]);
  });
});

function press(page: Page, name: string): Promise<void> {
  return page.getByRole("button", { name, exact: true }).click();
}

/** The holder, and then the queue. */
function claimsOn(page: Page): Promise<string[]> {
  return page.getByLabel("Locks", { exact: true }).locator(".claim").allTextContents();
}

/** Presses a button, and returns what the page shows before and after each press, without repetitions. */
async function replay(page: Page, button: string, presses: number): Promise<string[][]> {
  const seen = [await claimsOn(page)];
  for (let i = 0; i < presses; i += 1) {
    await press(page, button);
    const claims = await claimsOn(page);
    if (String(claims) !== String(seen.at(-1))) seen.push(claims);
  }
  return seen;
}
