import { chromium } from "playwright-core";
import { PATIENCE_MS } from "./common.mjs";

/** All pages share one browser, because its start costs more than a check. */
let launched;

/** Opens the dashboard that a node serves, and passes the page to `use`. Call `closeBrowser` after the last page. */
export async function withDashboard(port, use) {
  launched ??= chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium" });
  const page = await (await launched).newPage();
  try {
    page.setDefaultTimeout(PATIENCE_MS);
    await page.goto(`http://127.0.0.1:${port}/`);
    await use(page);
  } finally {
    await page.close();
  }
}

export async function closeBrowser() {
  await (await launched)?.close();
}
