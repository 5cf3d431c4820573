import type { Page } from "playwright-core";
import { problemOf } from "../../../lib/events/problems/rules.js";
import { bundlePage, describeInBrowser } from "../../support/browser.js";
import { pipeStatus, waitingPipe } from "../../support/pipe-status.js";
import { FAILOVER, ScriptedCluster } from "./scripted-cluster.js";

describeInBrowser("the page", (openTab) => {
  let html: string;
  beforeAll(() => {
    html = bundlePage("test", ["spec/ops/dashboard/scripted-page.ts"]);
  });

  async function visit(script = ""): Promise<Page> {
    const page = await openTab();
    await page.route("http://localhost/", (route) => route.fulfill({ contentType: "text/html", body: html }));
    await page.goto(`http://localhost/#${script}`);
    await (script === "locked" ? page.getByLabel("Token").waitFor() : sees(page, ".headline", "b leads"));
    return page;
  }
  const sees = (page: Page, selector: string, hasText: string): Promise<void> =>
    page.locator(selector, { hasText }).waitFor();
  const press = (page: Page, name: string): Promise<void> =>
    page.getByRole("button", { name, exact: true }).press("Enter");
  const open = (page: Page, text: string): Promise<void> =>
    page.setInputFiles("input[type=file]", { name: "sent.jsonl", mimeType: "text/plain", buffer: Buffer.from(text) });

  it("lists the pipes that need an operator first, and keeps their names text", async () => {
    const [page, cluster] = [await visit(), new ScriptedCluster()];
    const pipes = [
      pipeStatus("<img src=x>\u202e"),
      pipeStatus("full", { backlog: 9, backlogBytes: 4096, ageMs: 9000, missed: 3 }),
      pipeStatus("half", { backlog: 5, backlogBytes: 2048, ageMs: 5000, nextId: "7:1", error: "<b>550" }),
      waitingPipe("new"),
    ];
    cluster.emit("a", "PipesMeasured", { pipes });
    const problems = [problemOf("pipeOverflow", "a", { pipe: "full" }, 1)];
    cluster.emit("a", "ProblemsReported", { code: "pipeOverflow", problems });
    await open(page, cluster.lines);
    await sees(page, "[data-severity=critical]", "9 transitions behind · oldest 9 s · 3 lost");
    await sees(page, "[data-severity=warning]", "50 % of 4.0 KiB");
    await sees(page, "[data-severity=warning]", "Failed at 7:1: <b>550");
    await sees(page, "[data-severity=warning]", "Not started: c is too old");
    expect(await page.locator(".pipes .name").allTextContents()).toEqual(["full", "half", "new", "<img src=x>\\u202e"]);
  });

  it("travels through time by keyboard", async () => {
    const page = await visit();
    await page.getByRole("slider").press("Home");
    await sees(page, ".headline", "No leader");
    for (let i = 0; i < 10; i++) await page.keyboard.press("ArrowRight");
    await sees(page, ".headline", "Healthy: node a leads");
    expect(await page.getByRole("button", { name: "Add member" }).isDisabled()).toBe(true);
    await page.keyboard.press("End");
    await press(page, "Last election");
    await sees(page, ".event-detail", "b leads");
    await press(page, "Previous event");
    await sees(page, ".event-detail", "b is now the leader");
    await page.getByRole("listbox").press("ArrowDown");
    await sees(page, ".event-detail", "c can't reach a");
    await press(page, "Next event");
    await sees(page, ".event-detail", "b is now the leader");
  });

  it("filters the timeline, and draws only the visible rows", async () => {
    const page = await visit();
    await page.getByLabel("Severity").selectOption("Everything");
    await page.getByRole("listbox").press("End");
    await sees(page, ".event", "a started");
    expect(await page.locator(".event").count()).toBeLessThanOrEqual(30);
    await page.getByLabel("Kind").selectOption("PeerUnreachable");
    await page.getByLabel("Node", { exact: true }).selectOption("c");
    expect(await page.locator(".event .sentence").allTextContents()).toEqual(["c can't reach a: connect ECONNREFUSED"]);
  });

  it("saves a recording, which opens at the sender's moment without access to a cluster", async () => {
    const sender = await visit();
    await sender.getByText(FAILOVER).click();
    const [download] = await Promise.all([sender.waitForEvent("download"), press(sender, "Save recording")]);
    const page = await visit("locked");
    await page.setInputFiles("input[type=file]", await download.path());
    await sees(page, ".incident[aria-current=true]", FAILOVER);
    expect(await page.textContent(".headline")).toBe("No leader: writes must wait");
  });

  it("saves the whole history, also if the lanes show only a part of it", async () => {
    const page = await visit();
    const incidents = await page.locator(".incident .sentence").allTextContents();
    expect(incidents).toEqual([FAILOVER, "a won the election for term 1."]);
    await page.getByLabel("Span").selectOption("2 seconds");
    const save = async (): Promise<string> =>
      (await Promise.all([page.waitForEvent("download"), press(page, "Save recording")]))[0].path();
    const afterBoth = await save();
    await page.getByText("a won the election").click();
    for (const file of [afterBoth, await save()]) {
      const reader = await visit("locked");
      await reader.setInputFiles("input[type=file]", file);
      await reader.getByRole("button", { name: "Close recording" }).waitFor();
      expect(await reader.locator(".incident .sentence").allTextContents()).toEqual(incidents);
    }
  });

  it("opens a dropped file of events, and returns to the cluster", async () => {
    const page = await visit();
    await page.evaluate((text) => {
      const dataTransfer = new DataTransfer();
      dataTransfer.items.add(new File([text], "events.jsonl"));
      dispatchEvent(new DragEvent("drop", { dataTransfer }));
    }, new ScriptedCluster().lines);
    await sees(page, ".headline", "Healthy: node a leads");
    expect(await page.getByText("Manage").count()).toBe(0);
    await press(page, "Close recording");
    await sees(page, ".headline", "b leads");
  });

  it("does not blame the network for a leader that has fallen silent", async () => {
    const page = await visit();
    const cluster = new ScriptedCluster();
    cluster.timeMs += 5000;
    cluster.elect("b", "c");
    await open(page, cluster.lines);
    await sees(page, "h1", "sent.jsonl");
    expect(await page.textContent("[data-node=a] .badge")).toBe("⊘ Out of touch");
    expect(await page.textContent("[data-node=a]")).toContain("May be paused, overloaded or cut off.");
  });

  it("names the nodes whose Raft port is open", async () => {
    const page = await visit();
    expect(await page.getByText("The Raft port is open").count()).toBe(0);
    const cluster = new ScriptedCluster();
    for (const id of ["a", "b", "c"]) cluster.emit(id, "ExposureChanged", { exposedAddress: "0.0.0.0:7101" });
    cluster.emit("b", "ExposureChanged", { exposedAddress: null });
    await open(page, cluster.lines);
    await sees(page, ".headline", "A Raft port is open");
    expect((await page.innerText(".problem-list")).match(/(?<=The Raft port is open on )\w/g)).toEqual(["a", "c"]);
  });

  it("names broken input, and shows hostile text as text", async () => {
    const page = await visit();
    await open(page, "<html>");
    await sees(page, ".notice", "Can't open sent.jsonl: it has no events");
    const cluster = new ScriptedCluster();
    cluster.emit("__proto__", "SnapshotFailed", { error: "<img src=x>" });
    Object.assign(cluster.emit("a", "StorageFreed"), { type: "FromTheFuture" });
    Object.assign(cluster.emit("b", "CommitAdvanced"), { to: null });
    Object.assign(cluster.emit("c", "StorageFreed"), { wallTime: 9e13, at: 9e13 - 17e11 });
    await open(page, `${cluster.lines}{"type":`);
    await sees(page, ".problem", "Skipped 2 broken items");
    await sees(page, ".problem", "unknown kind, such as FromTheFuture");
    await sees(page, ".incident", "<img src=x>");
    expect(await page.locator("img").count()).toBe(0);
  });

  it("signs in, asks before a removal, explains the refusal and gives the focus back", async () => {
    const page = await visit("locked");
    await page.getByLabel("Token").fill("guess");
    await page.keyboard.press("Enter");
    await sees(page, ".refusal", "wrong token");
    await page.getByLabel("Token").fill("secret");
    await page.keyboard.press("Enter");
    await press(page, "Manage c");
    await press(page, "Remove");
    await sees(page, ".question", "Writes then need 2 of 2 voters, and 1 is up.");
    await press(page, "Yes, remove");
    await sees(page, ".refusal", "refused to remove c");
    await page.keyboard.press("Escape");
    expect(await page.getAttribute(":focus", "aria-label")).toBe("Manage c");
  });

  it.each([
    [9, false],
    [20, true],
  ])("shows %i incidents in whole rows, and says whether the list scrolls", async (count, scrolls) => {
    const page = await visit();
    const cluster = new ScriptedCluster();
    for (let i = 1; i < count; i++) cluster.emit("a", "ElectionsPaused");
    await open(page, cluster.lines);
    await sees(page, ".digest h2", `${count} incidents`);
    const rows = await page
      .locator(".digest ol")
      .evaluate((list) => (list.children.length * list.clientHeight) / list.scrollHeight);
    expect(Math.abs(rows - Math.min(count, 12))).toBeLessThan(0.1);
    expect(await page.getByText("Scroll for more").isVisible()).toBe(scrolls);
  });

  it("fits a screen of 360 px", async () => {
    const page = await visit();
    await page.setViewportSize({ width: 360, height: 740 });
    expect(await page.evaluate(() => document.documentElement.scrollWidth)).toBe(360);
  });
});
