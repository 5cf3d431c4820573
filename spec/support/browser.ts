import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import { resolve } from "node:path";
import { type Browser, type BrowserContextOptions, chromium, type Page } from "playwright-core";

const executablePath = process.env["CHROMIUM"] ?? "/usr/bin/chromium";

/** Opens an empty tab, which closes after the test. An uncaught error or a CSP violation in the tab fails the test. */
export type OpenTab = (options?: BrowserContextOptions) => Promise<Page>;

/**
 * Like `describe`, for tests that share one Chromium. Skips the tests if Chromium is absent, unless the environment
 * variable `CHROMIUM` names its path, as in `.ci/run`.
 */
export function describeInBrowser(name: string, defineTests: (openTab: OpenTab) => void): void {
  const isAbsent = process.env["CHROMIUM"] === undefined && !existsSync(executablePath);
  if (isAbsent) process.stderr.write(`skipped "${name}": ${executablePath} is absent; install it, or set CHROMIUM\n`);

  (isAbsent ? describe.skip : describe)(name, () => {
    let browser: Browser;
    const errors: string[] = [];
    beforeAll(async () => {
      browser = await chromium.launch({ executablePath, timeout: 0 });
    });
    afterEach(async () => {
      for (const context of browser.contexts()) await context.close();
      expect(errors.splice(0)).toEqual([]);
    });
    afterAll(() => browser.close());

    defineTests(async (options) => {
      const context = await browser.newContext(options);
      context.setDefaultTimeout(0); // Jest ends a test that hangs
      context.on("weberror", (error) => errors.push(String(error.error().stack)));
      context.on("console", (message) => {
        if (message.text().includes("Content Security Policy")) errors.push(message.text());
      });
      return await context.newPage();
    });
  });
}

/** Returns the HTML of a page. `files` are its script and its style sheets, as paths from the root of the project. */
export function bundlePage(title: string, files: readonly string[]): string {
  const options = { cwd: resolve(__dirname, "../.."), encoding: "utf8", maxBuffer: Infinity } as const;
  return execFileSync(process.execPath, ["scripts/page.mjs", title, ...files], options);
}
