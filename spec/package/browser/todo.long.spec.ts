import type { Page } from "playwright-core";
import { connect } from "../../../lib/remote/client/index.js";
import { WILL_MS } from "../../../lib/store/coordination/coordinator.js";
import { lineOf, useCopyOf } from "../examples/copy.js";
import { describeInBrowser } from "../../support/browser.js";
import type { Child } from "../../support/child.js";
import { defined } from "../../support/defined.js";

describeInBrowser("the example of a shared to-do page", (openTab) => {
  const copy = useCopyOf("todo");
  /** By their origins. */
  const members = new Map<string, Child>();

  async function start(id: string): Promise<void> {
    const member = copy.start("server.ts", { NODE_ID: id });
    members.set(new URL(defined(/http\S+/.exec(await lineOf(member, /the page is at/)))[0]).origin, member);
  }

  beforeAll(() => Promise.all(["a", "b", "c"].map(start)));

  it("lets a user neither take another offline, nor send what is no action", async () => {
    await using store = await connect(`${[...members.keys()][0]}/todos`, { token: "constructor", state: false });
    expect(await store.query("mine")).toEqual([]);
    for (const action of [{ type: "gone", client: 5 }, { type: "add", text: {} }, null])
      await expect(store.dispatch(action)).rejects.toMatchObject({ name: "AccessError", reason: "forbidden" });
  });

  it("shows who is online, and drops a closed tab long before its silence would", async () => {
    const [ada, bob] = [await openTab(), await openTab()];
    const [origin] = members.keys();
    await Promise.all([ada.goto(`${origin}/`), bob.goto(`${origin}/?user=bob`)]);
    await ada.getByRole("listitem").getByText("bob").waitFor();
    const closedAt = performance.now();
    await bob.close({ runBeforeUnload: true });
    await ada.getByRole("listitem").getByText("bob").waitFor({ state: "detached" });
    expect(performance.now() - closedAt).toBeLessThan(WILL_MS.silence - WILL_MS.renewal);
    expect(await ada.getByRole("listitem").allTextContents()).toEqual(["ada"]);
  });

  it("connects again after a login, and shows each user only their own list", async () => {
    const tab = await openTab();
    await tab.goto(`${[...members.keys()][0]}/?user=cy`);
    await add(tab, "Cy's secret");
    for (const [name, own] of [
      ["di", "Di's secret"],
      ["cy", "Cy's next"],
    ] as const) {
      await tab.getByRole("button", { name: "Log out" }).click();
      expect(await tab.locator("main").textContent()).toBe("Log in");
      await tab.getByLabel("Name").fill(name);
      await tab.getByRole("button", { name: "Log in" }).click();
      await add(tab, own);
      await tab
        .getByRole("listitem")
        .getByText(name === "cy" ? "di" : "cy")
        .waitFor({ state: "detached" });
      expect(await tab.locator("label").allTextContents()).toEqual(name === "cy" ? ["Cy's secret", own] : [own]);
    }
    await tab.getByRole("button", { name: "Log out" }).click();
  });

  it("keeps two tabs of a user in step while their member is killed, and adds a draft once", async () => {
    const left = await openTab({ viewport: { width: 640, height: 420 } });
    // As on plain HTTP, from which browsers exempt 127.0.0.1.
    await left.context().addInitScript(() => Reflect.deleteProperty(Crypto.prototype, "randomUUID"));
    const [right, bob] = [await left.context().newPage(), await left.context().newPage()];
    let streamsFrom = "";
    left.on("response", (response) => {
      if (response.url().includes("/stream?")) streamsFrom = new URL(response.url()).origin;
    });
    const [origin] = members.keys();
    await Promise.all([left.goto(`${origin}/`), right.goto(`${origin}/`), bob.goto(`${origin}/?user=bob`)]);

    await add(left, "Buy milk");
    await add(bob, "Bob's secret");
    await right.getByLabel("Buy milk").click();
    await left.getByRole("checkbox", { checked: true }).waitFor();

    const statuses = await left.getByRole("status").evaluateHandle((status) => {
      const texts: unknown[] = [];
      const everything = { subtree: true, childList: true, characterData: true };
      new MutationObserver(() => texts.push(status.textContent)).observe(status, everything);
      return texts;
    });
    await defined(members.get(streamsFrom)).kill();
    await left.getByLabel("New to-do").fill("Call <b>Grace</b>");
    await left.locator("form").evaluate((form: HTMLFormElement) => [form.requestSubmit(), form.requestSubmit()]);
    await right.getByLabel("Call <b>Grace</b>").waitFor();
    await add(right, "Water the plants");
    await left.getByLabel("Water the plants").waitFor();
    await left.getByText("Live").waitFor();

    for (const tab of [left, right])
      expect(await tab.locator("label").allTextContents()).toEqual([
        "Buy milk",
        "Call <b>Grace</b>",
        "Water the plants",
      ]);
    expect(await bob.locator("label").allTextContents()).toEqual(["Bob's secret"]);
    expect((await statuses.jsonValue()).slice(0, 2)).toEqual(["Reconnecting…", "Live"]);
    expect(await bob.getByRole("listitem").allTextContents()).toEqual(["ada", "bob"]);
    expect(await left.getByRole("alert").count()).toBe(0);
  });
});

async function add(tab: Page, text: string): Promise<void> {
  await tab.getByLabel("New to-do").fill(text);
  await tab.getByRole("button", { name: "Add" }).click();
  await tab.getByLabel(text).waitFor();
}
