import { cpSync } from "node:fs";
import { join } from "node:path";
import type { Page } from "playwright-core";
import { AccessError, connect } from "../../../lib/remote/client/index.js";
import { describeInBrowser, type OpenTab } from "../../support/browser.js";
import { defined } from "../../support/defined.js";
import { needing } from "../../support/skipping.js";
import { commandsOf } from "../docs/markdown.js";
import { lineOf } from "../examples/copy.js";
import { GuideProject, stepOf } from "./guide.js";

/** better-auth is installed apart, because its optional peer dependencies conflict with those of Jest. */
const BETTER_AUTH = process.env["BETTER_AUTH"];
const describeWithBetterAuth = needing("better-auth (set BETTER_AUTH)", BETTER_AUTH !== undefined, describe);

describeWithBetterAuth("the guide to a login", () => {
  describe("with SQLite", () => describeInBrowser("and React", defineTests));
});

function defineTests(openTab: OpenTab): void {
  let project: GuideProject;
  let url: string;
  beforeAll(async () => {
    project = await GuideProject.open();
    cpSync(join(defined(BETTER_AUTH), "node_modules"), join(project.directory, "node_modules"), { recursive: true });
    const names = ["tables.ts", "server.ts", "page.tsx"];
    await project.save(Object.fromEntries(names.map((name) => [name, stepOf("recipes/login", name).code])));
    const server = project.start(commandsOf(stepOf("recipes/login", "run")));
    url = (await lineOf(server, /^open /)).slice("open ".length);
  });
  afterAll(() => project.close());

  async function openPage(): Promise<Page> {
    const tab = await openTab();
    await tab.goto(url);
    return tab;
  }

  it("connects after each login, and shows users only their own notes, live", async () => {
    const [first, second] = [await openPage(), await openPage()];
    const dialogs: string[] = [];
    for (const tab of [first, second]) tab.on("dialog", (dialog) => dialogs.push(dialog.message()));
    await enter(first, "Sign up", "ann");
    await add(first, "milk");
    await enter(second, "Log in", "ann");
    await add(second, "tea");
    expect(await notesWith(first, "tea")).toEqual(["tea", "milk"]);

    await first.getByText("Log out").click();
    await enter(first, "Sign up", "bob");
    expect(await add(first, "cake")).toEqual(["cake"]);
    await second.reload();
    expect(await notesWith(second, "tea")).toEqual(["tea", "milk"]);
    expect(dialogs).toEqual([]);
  });

  it("says that a login has failed", async () => {
    const tab = await openPage();
    const message = tab.waitForEvent("dialog").then((dialog) => dialog.dismiss().then(() => dialog.message()));
    await enter(tab, "Log in", "nobody");
    expect(await message).toBe("Invalid email or password");
  });

  it("refuses a client without a session, a malformed action, and a session that has ended", async () => {
    await expect(connect(`${url}store`, { state: false })).rejects.toThrow(AccessError);

    const tab = await openPage();
    await enter(tab, "Sign up", "eve");
    await add(tab, "jam");
    const cookie = (await tab.context().cookies()).map(({ name, value }) => `${name}=${value}`).join("; ");
    await using store = await connect(`${url}store`, { state: false, headers: { cookie } });
    await store.dispatch(["add", "bread"]);
    for (const action of [null, ["add", 1]]) await expect(store.dispatch(action)).rejects.toThrow(AccessError);

    await tab.getByText("Log out").click();
    await tab.getByText("Log in").waitFor();
    await expect(store.dispatch(["add", "butter"])).rejects.toThrow(AccessError);
  });
}

async function enter(tab: Page, button: string, user: string): Promise<void> {
  await tab.getByPlaceholder("Email").fill(`${user}@example.com`);
  await tab.getByPlaceholder("Password").fill(`password of ${user}`);
  await tab.getByText(button).click();
}

async function add(tab: Page, note: string): Promise<string[]> {
  await tab.getByPlaceholder("Note").fill(note);
  await tab.getByPlaceholder("Note").press("Enter");
  return await notesWith(tab, note);
}

async function notesWith(tab: Page, note: string): Promise<string[]> {
  await tab.getByText(note).waitFor();
  return await tab.getByRole("listitem").allTextContents();
}
