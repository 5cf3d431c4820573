import { rmSync } from "node:fs";
import { describeInBrowser } from "../../support/browser.js";
import { TutorialReader } from "../docs/tutorial-reader.js";
import { emptyProject } from "../docs/user-project.js";
import { lineOf } from "../examples/copy.js";

describe("Getting started", () => {
  describeInBrowser("step by step", (openTab) => {
    let project: string;
    let reader: TutorialReader;
    beforeAll(async () => {
      project = await emptyProject();
      reader = new TutorialReader(project);
    });
    afterAll(async () => {
      await reader.close();
      rmSync(project, { recursive: true, force: true });
    });

    const run = (line: string) => reader.run({ line, output: null });
    const lineOfSurvivor = (pattern: RegExp) => Promise.any(["b", "c"].map((id) => lineOf(reader.member(id), pattern)));
    async function openPage(url: string) {
      const tab = await openTab();
      await tab.goto(await reader.translate(url));
      await tab.getByText("tea").waitFor();
      return tab;
    }

    it("starts one member", async () => {
      expect(await reader.follow("Start one member")).toContain("hello");
    });

    it("shows its events, metrics and problems", async () => {
      await reader.follow("Watch it");
      expect(reader.member("a").stderr).toBe("");
    });

    it("writes through a route, which answers a refusal with its status", async () => {
      await reader.follow("Add a table and a route");
      const answer = await run("curl http://127.0.0.1:8101/todos --json '{}' -w ' %{http_code}'");
      expect(answer).toMatch(/a to-do needs a text"} 409/);
    });

    it("shows the rows in a page", async () => {
      await reader.follow("Add a live page");
      const tab = await openPage("http://127.0.0.1:8101/");
      expect(await tab.getByRole("listitem").allInnerTexts()).toEqual(["milk", "tea"]);
    });

    it("sends mail, while the open page stays live across the restart", async () => {
      const tab = await openPage("http://127.0.0.1:8101/");
      await reader.follow("Send mail through a pipe");
      expect(await lineOf(reader.member("a"), /^mail/)).toMatch(/^mail: New to-do: bread \(\w+-[\d-]+\)$/);
      await tab.getByText("bread").waitFor();
    });

    it("grows to three members with the data kept", async () => {
      await reader.follow("Grow to three members");
      expect(await run("npx rxraft status")).toMatch(/^a +leader .* yes\nb +follower .* yes\nc +follower .* yes$/m);
    });

    it("goes on with writes, the page and the mail after the leader is killed", async () => {
      const tab = await openPage("http://127.0.0.1:8102/");
      const printed = await reader.follow("Kill the leader");
      expect(printed).toContain('{"id":4,"text":"jam"}');
      expect(printed).toMatch(/^a .* no: ECONNREFUSED/m);
      expect(printed).not.toMatch(/upgrade/i);
      await tab.getByText("jam").waitFor();
      await lineOfSurvivor(/^event: [bc] leads/);
      expect(await lineOfSurvivor(/^mail/)).toContain("jam");
    });

    it("deploys a migration member by member", async () => {
      const earlier = ["a", "b", "c"].map((id) => reader.member(id));
      await reader.follow("Deploy a change");
      for (const [id, port] of Object.entries({ b: 8102, c: 8103 })) {
        await run(`NODE_ID=${id} PORT=${port} node --env-file=.env server.ts`);
        expect(await run(`curl http://127.0.0.1:${port}/todos`)).toContain('"text":"jam","done":0');
      }
      for (const member of earlier) expect(await member.ended).toMatchObject({ code: 0 });
      expect(reader.unread).toEqual([]);
    });
  });
});
