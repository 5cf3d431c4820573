import { spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { needing } from "../../support/skipping.js";

const promtool = process.env["PROMTOOL"] ?? "/usr/bin/promtool";
const isPresent = process.env["PROMTOOL"] !== undefined || existsSync(promtool);
const itWithPromtool = needing("promtool (install it, or set PROMTOOL)", isPresent, it);

itWithPromtool("the alerts fire when their cases say so, and not before", () => {
  const { status, stdout, stderr } = spawnSync(promtool, ["test", "rules", "examples/monitoring/alerts.test.yml"]);
  expect([status, `${String(stdout)}${String(stderr)}`]).toEqual([0, expect.stringContaining("SUCCESS")]);
});
