import { execFile } from "node:child_process";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { promisify } from "node:util";
import express from "express";
import type { Locator, Page } from "playwright-core";
import { type LocalCluster, poll } from "../../../lib/cli/cluster.js";
import { EXIT } from "../../../lib/cli/terminal.js";
import { dashboardHtml } from "../../../lib/ops/dashboard/html.js";
import { SILENCE_MS } from "../../../lib/remote/watch/node-client.js";
import { MemoryNetwork, MemoryStorage, openReplicated } from "../../../lib/index.js";
import { bearerTokens, opsHandler } from "../../../lib/ops/http/index.js";
import { balancedCluster } from "../../support/balanced-cluster.js";
import { bundlePage, describeInBrowser } from "../../support/browser.js";
import { defined } from "../../support/defined.js";
import { transpile, type Transpiled } from "../../support/transpile.js";
import { card, shownLeader, withCluster, withProxiedCluster } from "./real-cluster.js";

jest.mock("../../../lib/ops/dashboard/html.js", () => {
  let html: string | undefined;
  return {
    get dashboardHtml() {
      return (html ??= bundlePage("rxraft", ["lib/ops/dashboard/main.ts"]));
    },
  };
});

const COMMAND = "lib/cli/main.ts";
/** Longer than Jest lets a test run. */
const NEVER_MS = 3_600_000;

describeInBrowser("the dashboard of real nodes", (openTab) => {
  let scripts: Transpiled;
  beforeAll(() => {
    const module = `export const dashboardHtml = ${JSON.stringify(dashboardHtml)};`;
    scripts = transpile([COMMAND]).variant("lib/ops/dashboard/html.ts", module);
  });
  afterAll(() => scripts.dispose());

  /** Opens a tab whose requests never time out. live-source.spec.ts tests the timeouts on a fake clock. */
  async function openPatientTab(): Promise<Page> {
    const page = await openTab();
    await page.addInitScript((limitMs) => {
      const schedule = window.setInterval.bind(window); // RxJS uses it for all timers
      Object.assign(window, {
        setInterval: (run: () => void, ms: number) => schedule(ms < limitMs ? run : () => {}, ms),
      });
    }, SILENCE_MS);
    return page;
  }

  it("shows the election after its own node is killed, and the old leader in the past and in a recording", () =>
    withCluster(scripts.file(COMMAND), async (cluster) => {
      const page = await openPatientTab();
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
      await page.getByLabel("Span").selectOption("All history");
      const slider = page.getByRole("slider", { name: "Time" });
      await slider.press("Home");
      while ((await card(page, old, "leader").count()) === 0) await button(page, "Next event").click();
      const [download] = await Promise.all([page.waitForEvent("download"), button(page, "Save recording").click()]);

      await button(page, "Live").click();
      await cluster.startMember(home);
      await untilFollowed(page, [old]);
      expect(await problemsOn(page)).toEqual([]);
      expect(ports).toEqual(new Set(cluster.members.map(({ httpPort }) => httpPort)));

      await cluster.kill();
      await page.locator("input[type=file]").setInputFiles(await download.path());
      await button(page, "Close recording").waitFor();
      expect(await shownLeader(page)).toBe(old);
    }));

  it.each([
    ["two", ["a", "b"]],
    ["all", ["a", "b", "c"]],
  ])("tells of each restart after %s members were killed and started together", (_, ids) =>
    withCluster(scripts.file(COMMAND), async (cluster) => {
      const page = await openPatientTab();
      await page.goto(defined(cluster.members[2]).url);
      await untilFollowed(page, ["a", "b", "c"]);
      await page.locator(".headline", { hasText: "Healthy" }).waitFor();
      for (const id of ids) {
        cluster.processOf(id).kill();
        await (id === "c" ? page.getByText("No node answers") : card(page, id, "down")).waitFor();
        await currentNumbers(page, id).waitFor({ state: "detached" });
      }
      await Promise.all(cluster.members.filter(({ id }) => ids.includes(id)).map((each) => cluster.startMember(each)));
      await untilFollowed(page, ids);
      await page.locator(".headline", { hasText: "Healthy" }).waitFor();
      const account = (await page.locator(".incident").allInnerTexts()).join("\n");
      const idsIn = (pattern: RegExp): string[] => [...(account.match(pattern) ?? [])].sort();
      expect(idsIn(/\w(?= restarted)/g)).toEqual(ids);
      expect(idsIn(/(?<=is connected to )\w/g)).toEqual(idsIn(/(?<=has no connection to )\w/g));
    }),
  );

  it("advises on a single cut link, and says that writes go on until the last link of the majority is cut", () =>
    withProxiedCluster(scripts.file(COMMAND), async (cluster, network) => {
      const page = await openPatientTab();
      await page.goto(defined(cluster.members[0]).url);
      await untilFollowed(page, ["a", "b", "c"]);
      await page.locator(".headline", { hasText: "Healthy" }).waitFor();
      const leader = await shownLeader(page);
      const [near = "", far = ""] = ["a", "b", "c"].filter((id) => id !== leader);
      const stepOf = (text: string): Locator => page.locator(".problem-list li", { hasText: text }).locator("p").last();
      const { url } = defined(cluster.members.find(({ id }) => id === leader));
      const write = async (): Promise<boolean> => (await fetch(`${url}/kv/x`, { method: "PUT", body: "1" })).ok;

      network.between([near], [far], { type: "cut" });
      const step = stepOf(`${near} can't reach ${far}`).filter({ hasText: `${far} runs, but can't reach ${near}` });
      expect(await step.innerText()).toMatch(
        new RegExp(`\\. Check the network between ${near} and ${far}, and the Raft address of ${far}\\.$`),
      );
      expect(await write()).toBe(true);
      expect(await page.locator(".headline").innerText()).toBe(`Working, but weakened: node ${leader} leads`);

      network.between([leader], [far], { type: "cut" });
      await card(page, far, "outOfTouch")
        .getByText(new RegExp(`Can't reach .*${leader}`))
        .waitFor();
      expect(await write()).toBe(true);
      expect(await page.locator(".headline").innerText()).toMatch(new RegExp(`: node ${leader} leads$`));

      network.between([leader], [near], { type: "cut" });
      await page.getByText("No majority: writes have stopped").waitFor();
      await page.getByText("The cluster needs 1 more voter").waitFor();
    }));

  it("follows all members through a load balancer, and acts on the chosen one", async () => {
    await using served = await balancedCluster();
    const page = await openPatientTab();
    await page.goto(served.url);
    await untilFollowed(page, ["a", "b", "c"]);
    expect(await problemsOn(page)).toEqual([]);
    await card(page, "b").getByRole("button").click();
    await button(page, "Pause elections").click();
    await card(page, "b").getByText("Its elections are paused").waitFor();
    expect(await served.paused()).toEqual(["b"]);
  });

  it("opens the output of `rxraft events`", () =>
    withCluster(scripts.file(COMMAND), async (cluster) => {
      const { url, httpPort } = defined(cluster.members[0]);
      const command = `events --json --all --since start --count 300 --endpoint 127.0.0.1:${httpPort}`;
      const page = await openPatientTab();
      await page.goto(url);
      await shownLeader(page);
      const stdout = await outputOf([scripts.file(COMMAND), ...command.split(" ")]);
      await page.setInputFiles("input[type=file]", {
        name: "events",
        mimeType: "text/plain",
        buffer: Buffer.from(stdout),
      });
      await button(page, "Close recording").waitFor();
      expect(await page.locator(".digest").innerText()).toContain("won the election");
      expect(await problemsOn(page)).toEqual([]);
    }));

  it("explains a refusal, adds a member, and follows the member", () =>
    withCluster(scripts.file(COMMAND), async (cluster, joiner) => {
      await cluster.startMember(joiner);
      const page = await openPatientTab();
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
      await submitNewMember(page, "d");
      await untilFollowed(page, ["d"]);
      expect(await problemsOn(page)).toEqual([]);
    }));

  it.each(["follower", "leader"])("points to another member after its own node, a %s, is removed", (role) =>
    withCluster(scripts.file(COMMAND), async (cluster) => {
      const page = await openPatientTab();
      await page.goto(defined(cluster.members[0]).url);
      // A page that was served before the bootstrap reloads itself once, which would cancel the next navigation.
      await untilFollowed(page, ["a", "b", "c"]);
      const leader = await shownLeader(page);
      const home = defined(cluster.members.find(({ id }) => (id === leader) === (role === "leader")));
      await page.goto(home.url);
      await untilFollowed(page, ["a", "b", "c"]);
      await remove(cluster, home.id);
      const others = cluster.members.filter((member) => member !== home).map(({ url }) => url);
      const advice = page.locator(".problem", { hasText: new RegExp(`removed.* open (${others.join("|")})/`) });
      await advice.waitFor();
      await page.reload();
      await advice.waitFor();
      await page.getByText("Only removed nodes answer").waitFor();
    }),
  );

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
        await store.dispatch(1, { timeoutMs: NEVER_MS });
        return store;
      }),
    );
    try {
      const page = await openPatientTab();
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
  for (const id of ids) await currentNumbers(page, id).waitFor();
}

function currentNumbers(page: Page, id: string): Locator {
  return card(page, id).locator(".numbers:not(.stale)");
}

/** The page's warnings, except those about clock jumps, which a stalled machine can cause. */
function problemsOn(page: Page): Promise<string[]> {
  return page.locator(".problem", { hasNotText: /The clock of \w+ jumped/ }).allInnerTexts();
}

/** Submits the form until the member is added. On a stalled machine, an election or a timeout can fail an attempt. */
async function submitNewMember(page: Page, id: string): Promise<void> {
  const refusal = page.locator(".refusal");
  const numbers = currentNumbers(page, id);
  do {
    await button(page, "Add").click();
    await numbers.or(refusal).waitFor();
    if (!(await refusal.isVisible())) return;
  } while (!(await refusal.innerText()).includes("is a member already"));
  // An attempt has taken effect although it reported a failure. In this case the page does not reload itself.
  do {
    await page.reload();
    await numbers.or(page.getByText("reload the page")).waitFor();
  } while (!(await numbers.isVisible()));
}

/** Runs a command of `rxraft`, and repeats it if the nodes did not answer in time. */
async function outputOf(args: readonly string[]): Promise<string> {
  try {
    return (await promisify(execFile)(process.execPath, args)).stdout;
  } catch (error) {
    if ((error as { code?: unknown }).code !== EXIT.unavailable) throw error;
    return outputOf(args);
  }
}

/** Asks every node until the member is removed, because the leader can change at any time. */
async function remove({ members }: LocalCluster, id: string): Promise<void> {
  const call = {
    method: "POST",
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify({ remove: [id] }),
  };
  const attempt = async (): Promise<true | null> => {
    for (const { url } of members) {
      const response = await fetch(`${url}/members`, call);
      if ((await response.text()).includes(`${id} is not a member`) || response.ok) return true;
    }
    return null;
  };
  await poll(attempt, AbortSignal.timeout(NEVER_MS), `the removal of ${id}`);
}
