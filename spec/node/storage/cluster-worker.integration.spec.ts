import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Child } from "../../support/child.js";
import { transpile } from "../../support/transpile.js";

const SCRIPT = "spec/node/storage/cluster-worker.ts";

it("a worker of node:cluster locks its directory itself, so that pm2 does not take it for a listening service", async () => {
  const path = mkdtempSync(join(tmpdir(), "rxraft-"));
  const end = await Child.node(transpile([SCRIPT]).file(SCRIPT), path).ended;
  rmSync(path, { recursive: true });
  expect(end).toMatchObject({ lines: ["opened"], stderr: "" });
});
