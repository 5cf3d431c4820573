import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { build } from "esbuild";
import type { Page } from "playwright-core";
import { Addresses } from "../docs/addresses.js";
import { shellCommandsOf } from "../docs/commands.js";
import { programsOf, readDocuments, ROOT } from "../docs/markdown.js";
import { emptyProject, EXAMPLE_TOKEN, installBundledRxjs } from "../docs/user-project.js";
import { lineOf } from "../examples/copy.js";
import { describeInBrowser } from "../../support/browser.js";
import { Child } from "../../support/child.js";
import { defined } from "../../support/defined.js";

const manual = defined(readDocuments().find(({ path }) => path === "docs/getting-started.md"));
/** Some guides continue the service of Getting started. */
const blocks = readDocuments().flatMap((document) => document.blocks);
const step = (name: string): string => defined(blocks.find(({ note }) => note === `step: ${name}`)).code;
const commands = shellCommandsOf(manual).map(({ line }) => line);

const FILES = {
  "service.ts": defined(programsOf(manual).find(({ source }) => source.includes("NODE_ID"))).source + step("alert"),
  "client.ts": `${step("client")}\n${step("alert")}`,
  // The night has come, and the report fails.
  "failing.ts": `${step("client")}\n${step("alert")}`
    .replace("0 3 * * *", "* * * * * *")
    .replace(/console\.log\(`the report.*?`\)/, "Promise.reject(new Error('no paper'))")
    .replace("name: 'report'", "name: 'nightly'"),
  "page.ts": step("page"),
  "react.tsx": step("React"),
  "angular.ts": `import '@angular/compiler';\n${step("Angular")}`, // Angular's own build compiles templates beforehand
};
const compilerOptions = { strict: true, target: "ES2022", jsx: "react-jsx", experimentalDecorators: true } as const;

describeInBrowser("Getting started, from the clients on", (openTab) => {
  const addresses = new Addresses();
  const children: Child[] = [];
  let project: string;
  let compiler: Awaited<Child["ended"]>;
  let members: Child[];

  async function start(line: string): Promise<Child> {
    const command = (await addresses.translate(line))
      .replace(/npx tsx (\w+)\.ts(.*) &$/, `exec "${process.execPath}" out/$1.js$2`)
      .replace("npx esbuild", `exec "${ROOT}/node_modules/.bin/esbuild"`);
    const child = new Child("sh", ["-c", command], {
      cwd: project,
      env: { ...process.env, RXRAFT_TOKEN: EXAMPLE_TOKEN },
    });
    children.push(child);
    return child;
  }
  const startAll = async (pattern: RegExp): Promise<Child[]> => {
    const started = [];
    for (const line of commands) if (pattern.test(line)) started.push(await start(line));
    return started;
  };

  beforeAll(async () => {
    project = await emptyProject();
    for (const [name, text] of Object.entries(FILES))
      writeFileSync(join(project, name), await addresses.translate(text));
    const options = { ...compilerOptions, module: "NodeNext", types: ["node"], skipLibCheck: true, outDir: "out" };
    writeFileSync(
      join(project, "tsconfig.json"),
      JSON.stringify({ compilerOptions: options, files: Object.keys(FILES) }),
    );
    compiler = await Child.node(`${ROOT}/node_modules/typescript-7/bin/tsc`, "-p", project).ended;
    await installBundledRxjs(project);
    members = await startAll(/^NODE_ID=/);
    await Promise.any(members.map((member) => lineOf(member, /runs round/)));
  });
  afterAll(async () => {
    await Promise.all(children.map((child) => child.kill()));
    rmSync(project, { recursive: true, force: true });
  });

  it("type-checks", () => expect(compiler).toMatchObject({ code: 0, lines: [] }));

  it("passes the job to the other client, and alerts when a holder dies or a job fails", async () => {
    const workers = await startAll(/^npx tsx client/);
    await Promise.all(workers.map((worker) => lineOf(worker, /sees \d+ rounds/)));
    const holder = await Promise.any(workers.map((worker) => lineOf(worker, /outbox/).then(() => worker)));
    await holder.kill();

    const failing = await start("npx tsx failing.ts r3 &");
    expect(await lineOf(failing, /ALERT/)).toMatch(/^ALERT: the job "nightly" .* has failed on r3 .*: no paper$/);
    failing.process.kill("SIGTERM");
    expect(await failing.ended).toMatchObject({ code: 0 });

    const alert = step("alert's output").replace("r1", `r${workers.indexOf(holder) + 1}`);
    for (const member of members) expect(await lineOf(member, /ALERT.*outbox/)).toBe(alert);
    await lineOf(defined(workers.find((each) => each !== holder)), /empties the outbox/);
  });

  it("counts a click in the plain page, in React and in Angular, and disables them without a majority", async () => {
    await (
      await start(defined(commands.find((line) => line.startsWith("mkdir www"))))
    ).ended;
    const server = await start(defined(commands.find((line) => line.startsWith("npx esbuild"))));
    const isServing = new Promise((resolve) => server.process.stderr.on("data", resolve));
    const url = await addresses.translate("http://127.0.0.1:8000/");
    for (const file of ["react.tsx", "angular.ts"]) {
      const folder = join(project, "www", file);
      mkdirSync(folder);
      writeFileSync(join(folder, "index.html"), '<!doctype html><main></main><script src="page.js"></script>');
      const [entryPoints, outfile] = [[join(project, file)], join(folder, "page.js")];
      await build({ entryPoints, outfile, bundle: true, tsconfigRaw: { compilerOptions } });
    }
    await isServing;

    const tabs: Page[] = [];
    const dialogs: string[] = [];
    for (const path of ["", "react.tsx/", "angular.ts/"]) {
      const tab = await openTab();
      tab.on("dialog", (dialog) => dialogs.push(dialog.message()));
      await tab.goto(url + path);
      tabs.push(tab);
    }
    const roundsIn = async (tab: Page) => parseInt(await tab.getByRole("button").innerText());
    for (const tab of tabs) {
      if (tab === tabs[1]) await members[0]?.kill();
      const before = await roundsIn(tab);
      await tab.getByRole("button").click();
      // The leader's job adds rounds too.
      for (const each of tabs) await each.waitForFunction((n) => parseInt(document.body.innerText) > n, before);
    }
    await members[1]?.kill();
    await members[2]?.kill();
    for (const tab of tabs) await tab.getByRole("button", { disabled: true }).waitFor();
    expect(dialogs).toEqual([]);
  });
});
