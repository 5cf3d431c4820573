import { gzipSync } from "node:zlib";
import { bundlePage } from "../../support/browser.js";

test("the dashboard is under 150 kB compressed, with the licences of its libraries", () => {
  const html = bundlePage("rxraft", ["lib/ops/dashboard/main.ts"]);
  expect(gzipSync(html).length).toBeLessThan(150_000);
  expect(html).toMatch(/^preact\n\nThe MIT License.*^rxjs\n\nApache License/ms);
});
