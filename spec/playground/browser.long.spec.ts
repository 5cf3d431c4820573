import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { pathToFileURL } from "node:url";
import type { Page } from "playwright-core";
import { STORIES } from "../../playground/stories.js";
import { describeInBrowser } from "../support/browser.js";

describeInBrowser("the playground, opened from a file", (openTab) => {
  let folder: string;
  let url: string;
  beforeAll(() => {
    folder = mkdtempSync(join(tmpdir(), "rxraft-playground-"));
    execFileSync(process.execPath, ["scripts/playground.mjs", "--out", folder], {
      cwd: resolve(__dirname, "../.."),
    });
    url = pathToFileURL(join(folder, "index.html")).href;
  });
  afterAll(() => rmSync(folder, { recursive: true }));

  it("runs every story to its end, without a request", async () => {
    const page = await openTab();
    await page.goto(url);
    const requests: string[] = [];
    page.on("request", (request) => requests.push(request.url()));
    await page.getByLabel("Speed").selectOption("real time");
    for (const { id, title, steps } of STORIES) {
      await page.getByRole("button", { name: title, exact: true }).press("Enter");
      for (const [place, { text }] of steps.entries()) {
        if (place > 0) await page.getByRole("button", { name: "Next step" }).press("Enter");
        await page.locator(`.stage[data-place="${id}/${place + 1}"][data-waiting=true]`).waitFor();
        expect(await page.locator(".stage-narration").textContent()).toContain(text);
      }
      expect(await page.evaluate(() => location.hash)).toBe(`#${id}/${steps.length}`);
    }
    expect(requests).toEqual([]);
  });

  it.each([360, 1440])("cuts no label and repeats no time at %i px", async (width) => {
    const page = await openTab({ viewport: { width, height: 900 }, reducedMotion: "reduce" });
    await page.goto(`${url}#figure-8/2`);
    const label = page.locator(".logs-entry b", { hasText: "empty" }).first();
    expect(await label.evaluate((element) => element.scrollWidth - element.clientWidth)).toBe(0);
    const heading = page.getByRole("heading", { name: "Logs" });
    expect(await heading.evaluate((element) => element.clientHeight)).toBeLessThan(30);
    await page.getByLabel("Span").selectOption("2 seconds");
    expect(new Set(await page.locator(".ticks span").allTextContents()).size).toBe(5);
  });

  it.each([360, 1440])("shows the pipe for the kinds that are chosen by keyboard, at %i px", async (width) => {
    const page = await openTab({ viewport: { width, height: 900 }, reducedMotion: "reduce" });
    await page.goto(`${url}#nodes/3`);
    const code = page.getByRole("group", { name: "Code of the pipe" });
    const lines = page.getByRole("group", { name: "Output of the pipe" }).getByRole("listitem");
    const toggle = (name: string): Promise<void> => page.getByRole("checkbox", { name, exact: true }).press("Space");
    await lines.filter({ hasText: "ProposalsCommitted" }).first().waitFor();
    await page.getByText(/^\d+ more kinds$/).press("Enter");
    for (const kind of ["ElectionStarted", "ProposalsCommitted", "NodeStarted"]) await toggle(kind);
    await code.getByText('ofType("NewLeader", "NodeStarted")').waitFor();
    expect(await lines.locator(".pipe-kind").allTextContents()).toEqual(
      ["NewLeader", "NodeStarted"].flatMap((kind) => [kind, kind, kind]),
    );
    const startsOfB = lines.filter({ hasText: "B #1 NodeStarted" });

    await page.getByRole("button", { name: "Kill B" }).press("Enter");
    await page.getByRole("button", { name: "Restart B" }).press("Enter");
    await page.getByRole("button", { name: "Stop clock" }).press("Enter");
    await startsOfB.nth(1).waitFor();
    expect(await page.evaluate(() => document.documentElement.scrollWidth)).toBe(width);

    await page.getByRole("slider", { name: "Time" }).press("Home");
    await startsOfB.nth(1).waitFor({ state: "detached" });

    await page.getByRole("button", { name: "Election", exact: true }).press("Enter");
    await lines.filter({ hasText: "E #1 NodeStarted" }).waitFor();
    expect(await code.textContent()).toContain('ofType("NewLeader", "NodeStarted")');
  });

  it("shows the votes that were given before their kind was chosen", async () => {
    const page = await openTab();
    await page.goto(`${url}#election/5`);
    await page.getByLabel("Speed").selectOption("real time");
    await page.locator(".stage[data-waiting=true]").waitFor();
    for (const name of ["VoteGranted", "NewLeader", "ElectionStarted", "ProposalsCommitted"])
      await page.getByRole("checkbox", { name, exact: true }).press("Space");
    await page.getByText('ofType("VoteGranted")').waitFor();
    const lines = await page.locator(".pipe-output li").allInnerTexts();
    expect(lines.slice(0, 3).sort()).toEqual(
      ["C", "D", "E"].map((id): unknown => expect.stringMatching(`^${id} #\\d+ VoteGranted ${id} voted for B$`)),
    );
  });

  it("says that writes go on while they commit, and advises on each cut link", async () => {
    const page = await openTab();
    await page.goto(`${url}#nodes/5`);
    await page.getByLabel("Speed").selectOption("real time");
    await page.getByLabel("Link", { exact: true }).selectOption("B–D");
    for (const name of ["Kill E", "Cut off C", "Cut", "Write"]) await press(page, name);
    await page.getByText("x=1 is committed").waitFor();
    const problem = page.locator(".problem-list li", { hasText: "B can't reach D" });
    expect(await problem.locator("p").last().innerText()).toBe(
      "D runs, but can't reach B: link cut. Check the network between B and D, and the Raft address of D.",
    );
    expect(await page.locator(".headline").innerText()).toMatch(/: node A leads$/);
    expect(await page.locator(".node[data-status=follower]").count()).toBe(2);
  });

  it("names the leader that the story has cut off", async () => {
    const page = await openTab();
    await page.goto(`${url}#cut-off`);
    await page.locator(".stage[data-waiting=true]").waitFor();
    await page.locator(".problem-list").waitFor();
    expect(await page.locator(".headline").innerText()).toBe("Node A leads without a majority: writes must wait");
  });

  describe("after an action", () => {
    /** Only the test moves the clock, so no notice ends because the test is slow. */
    async function afterActionOnB(label: string): Promise<{ page: Page; runUntil: (text: string) => Promise<void> }> {
      const page = await openTab();
      await page.clock.install({ time: 0 });
      await page.clock.pauseAt(1_700_000_000_000);
      const runUntil = async (text: string): Promise<void> => {
        do await page.clock.runFor(200);
        while ((await page.getByText(text).count()) === 0);
      };
      await page.goto(`${url}#nodes/3`);
      await runUntil("Healthy");
      await page.getByLabel("Speed").selectOption("real time");
      await press(page, "Manage B");
      await press(page, label);
      await runUntil("Dismiss");
      return { page, runUntil };
    }

    it("takes back that a member leads once it is down, and offers only to remove it", async () => {
      const { page, runUntil } = await afterActionOnB("Make leader");
      await runUntil("Healthy: node B leads");
      expect(await page.locator(".notice p").allInnerTexts()).toEqual(["B leads now."]);
      await press(page, "Kill B");
      await runUntil("B, the leader, became unreachable");
      expect(await page.locator(".notice").count()).toBe(0);
      await press(page, "Manage B");
      expect(await page.locator(".offers button:disabled").allInnerTexts()).toEqual([
        "Make leader",
        "Pause elections",
        "Take snapshot",
      ]);
      expect(await page.locator(".offers button:enabled").allInnerTexts()).toEqual(["Remove"]);
    });

    it("shows its notice for eight seconds", async () => {
      const { page } = await afterActionOnB("Pause elections");
      await page.clock.fastForward(7000);
      expect(await page.locator(".notice").count()).toBe(1);
      await page.clock.fastForward(1000);
      expect(await page.locator(".notice").count()).toBe(0);
    });
  });

  it("replaces a killed leader and shows it again in the past, by keyboard at 360 px", async () => {
    const page = await openTab({ viewport: { width: 360, height: 740 } });
    // Only the test moves the clock. Otherwise a slow test could let A's leadership drop out of the history.
    await page.clock.install({ time: 0 });
    await page.clock.pauseAt(1_700_000_000_000);
    const runUntil = async (selector: string): Promise<void> => {
      do await page.clock.runFor(200);
      while ((await page.locator(selector).count()) === 0);
    };
    await page.goto(`${url}#nodes/7`);
    await runUntil(".ring-node[data-role=leader][data-id=A]");
    await page.getByLabel("Speed").selectOption("real time");
    await page.getByRole("button", { name: "Kill A" }).press("Enter");
    await runUntil(".ring-node[data-role=leader]:not([data-id=A])");
    expect(await page.evaluate(() => document.documentElement.scrollWidth)).toBe(360);

    const slider = page.getByRole("slider", { name: "Time" });
    await slider.press("Home");
    await page.getByText("This is the past").waitFor();
    while (!(await page.locator(".ring-node[data-role=leader][data-id=A]").isVisible()))
      await slider.press("ArrowRight");
    expect(await page.getByRole("button", { name: "Kill A" }).isDisabled()).toBe(true);
  });
});

function press(page: Page, name: string): Promise<void> {
  return page.getByRole("button", { name, exact: true }).press("Enter");
}
