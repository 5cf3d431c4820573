import { once } from "node:events";
import { createServer } from "node:http";
import { join } from "node:path";
import type { Page } from "playwright-core";
import { describeInBrowser } from "../../support/browser.js";
import { lineOf } from "../examples/copy.js";
import { GuideProject, stepOf } from "./guide.js";

describeInBrowser("the pages of the guide to clients", (openTab) => {
  const site = createServer((_, response) => response.end("<!doctype html><main></main>"));
  let project: GuideProject;
  beforeAll(async () => {
    project = await GuideProject.open();
    await project.save({
      "counter.ts": stepOf("recipes/react-and-angular", "counter").code,
      "react.tsx": stepOf("recipes/react-and-angular", "React").code,
      // Angular's own build compiles templates beforehand.
      "angular.ts": `import '@angular/compiler';\n${stepOf("recipes/react-and-angular", "Angular").code}`,
    });
    await project.run("npx esbuild out/react.js out/angular.js --bundle --outdir=www");
  });
  afterAll(async () => {
    site.close().closeAllConnections();
    await project.close();
  });

  it("count a click in React and in Angular from another origin, and are disabled without their member", async () => {
    const member = project.start(["node counter.ts"]);
    await lineOf(member, /listening/);
    const url = new URL(await project.addresses.translate("http://127.0.0.1:8000/"));
    await once(site.listen(Number(url.port), url.hostname), "listening");

    const tabs: Page[] = [];
    const dialogs: string[] = [];
    for (const script of ["react.js", "angular.js"]) {
      const tab = await openTab();
      tab.on("dialog", (dialog) => dialogs.push(dialog.message()));
      await tab.goto(url.href);
      await tab.addScriptTag({ path: join(project.directory, "www", script) });
      tabs.push(tab);
    }
    for (const [i, tab] of tabs.entries()) {
      await tab.getByRole("button").click();
      for (const each of tabs) await each.getByText(`${i + 1} rounds`).waitFor();
    }
    await member.kill();
    for (const tab of tabs) await tab.getByRole("button", { disabled: true }).waitFor();
    expect(dialogs).toEqual([]);
  });
});
