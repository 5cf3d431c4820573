import { existsSync } from "node:fs";
import { type Browser, type BrowserContextOptions, chromium, type Page } from "playwright-core";
import { needing } from "./skipping.js";
import { outputOfBundler } from "./built-once.js";

const executablePath = process.env["CHROMIUM"] ?? "/usr/bin/chromium";

/** Opens an empty tab, which closes after the test. An uncaught error or a CSP violation in the tab fails the test. */
export type OpenTab = (options?: BrowserContextOptions) => Promise<Page>;

/**
 * Like `describe`, for tests that share one Chromium. Skips the tests if Chromium is absent, unless the environment
 * variable `CHROMIUM` names its path, as in `.ci/run`.
 */
export function describeInBrowser(name: string, defineTests: (openTab: OpenTab) => void): void {
  const isPresent = process.env["CHROMIUM"] !== undefined || existsSync(executablePath);
  const describeWithChromium = needing("Chromium (install it, or set CHROMIUM)", isPresent, describe);

  describeWithChromium(name, () => {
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
  return outputOfBundler("scripts/page.mjs", title, ...files);
}
