import { execFileSync } from "node:child_process";
import { resolve } from "node:path";

const PRINT_BUNDLE =
  'import("./scripts/embedded-modules.mjs").then(({ bundleWorker }) => bundleWorker()).then(console.log)';

/** Replaces `lib/node/isolate/worker-code.ts` in tests. The node's thread runs the same bundle as in the package. */
export const workerCode = execFileSync(process.execPath, ["--eval", PRINT_BUNDLE], {
  cwd: resolve(__dirname, "../.."),
  encoding: "utf8",
  maxBuffer: Infinity,
});
