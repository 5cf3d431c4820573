import { chromium } from "playwright-core";
import { PATIENCE_MS } from "./common.mjs";

/** Opens the dashboard that a node serves, and passes the page to `use`. */
export async function withDashboard(port, use) {
  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium" });
  try {
    const page = await browser.newPage();
    page.setDefaultTimeout(PATIENCE_MS);
    await page.goto(`http://127.0.0.1:${port}/`);
    await use(page);
  } finally {
    await browser.close();
  }
}
