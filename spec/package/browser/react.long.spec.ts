import { once } from "node:events";
import type { Page } from "playwright-core";
import { describeInBrowser } from "../../support/browser.js";
import { defined } from "../../support/defined.js";
import { describeWith } from "../../support/programs.js";
import { startProxy } from "../../support/proxies.js";
import { listen } from "../../support/served-store.js";
import { openSearchCluster, searchService } from "./search-service.js";

describeInBrowser("a search field with useLive, in StrictMode", (openTab) => {
  const cleanUps: (() => unknown)[] = [];
  const atEnd = (cleanUp: () => unknown): void => void cleanUps.unshift(cleanUp);
  afterEach(async () => {
    for (const cleanUp of cleanUps.splice(0)) await cleanUp();
  });

  /** `rendered` has each text that differs from that of the render before. */
  async function openPage() {
    const cluster = await openSearchCluster(["a"]);
    atEnd(() => cluster.close());
    const member = cluster.member("a");
    await Promise.all([member.dispatch("apple"), member.dispatch("pear")]);
    const tab = await openTab();
    const rendered: string[] = [];
    tab.on("console", (line) => {
      if (line.type() === "debug" && line.text() !== rendered.at(-1)) rendered.push(line.text());
    });
    await tab.goto(`${(await listen(searchService(member), atEnd)).url}/store/page`);
    await shown(tab, "ada finds [apple,pear]");
    return { member, tab, rendered };
  }

  it("follows its argument and the state without useMemo, and keeps its answer when it is mounted anew", async () => {
    const { member, tab, rendered } = await openPage();
    await tab.getByLabel("Search").fill("p");
    await shown(tab, "ada finds [pear]");
    await tab.getByRole("button").click();
    await member.dispatch("plum");
    await shown(tab, "ada finds [pear,plum]");
    expect(rendered).toEqual([
      "loading",
      "ada finds [apple,pear]",
      "loading",
      "ada finds [pear]",
      "ada finds [pear,plum]",
    ]);
  });

  it.each([
    ["AccessError", "secret"],
    ["EncodingError", "x".repeat(20_000)],
  ])("passes an %s to the error boundary, and works again after its reset", async (name, text) => {
    const { tab } = await openPage();
    await tab.getByLabel("Search").fill(text);
    expect(await tab.getByRole("alert").textContent()).toBe(name);
    await tab.getByLabel("Search").fill("a");
    await tab.getByRole("button").click();
    await shown(tab, "ada finds [apple]");
  });

  describeWith("HAProxy", "behind HAProxy", () => {
    it("follows 50 queries through a rolling restart and a change of login", async () => {
      const ids = ["a", "b", "c"];
      const cluster = await openSearchCluster(ids);
      atEnd(() => cluster.close());
      const words = Array.from({ length: 50 }, (_, i) => `word ${i}.`);
      await Promise.all(words.map((word) => cluster.member("a").dispatch(word)));
      const servers = await Promise.all(ids.map((id) => listen(searchService(cluster.member(id)), atEnd)));
      const urls = servers.map(({ url }) => url);
      const tab = await openTab();
      await tab.goto(`${await startProxy("HAProxy", urls, atEnd)}/page`);
      const searchAs = async (user: string, count: number): Promise<void> => {
        await tab.getByLabel("User").fill(user);
        for (const word of words.splice(0, count)) {
          await tab.getByLabel("Search").fill(word);
          await shown(tab, `${user} finds [${word}]`);
        }
      };

      await searchAs("ada", 5);
      for (const [i, id] of ids.entries()) {
        const { server, url } = defined(servers[i]);
        server.close().closeAllConnections();
        await cluster.stop(id);
        await searchAs(id === "c" ? "bob" : "ada", 5);
        await cluster.restart(id);
        server.removeAllListeners("request").on("request", searchService(cluster.member(id)));
        await once(server.listen(Number(new URL(url).port), "127.0.0.1"), "listening");
        await searchAs(id === "a" ? "ada" : "bob", 10);
      }
      await cluster.member("a").dispatch("word 49. again");
      await shown(tab, "bob finds [word 49.,word 49. again]");
      await tab.getByText("live").waitFor();
    });
  });
});

/** Two components follow the same query. */
function shown(tab: Page, text: string): Promise<void> {
  return tab.getByText(text).nth(1).waitFor();
}
