import { outputOfBundler } from "../support/built-once.js";

const PRINT_BUNDLE =
  'import("./scripts/embedded-modules.mjs").then(({ bundleWorker }) => bundleWorker()).then(console.log)';

/** Replaces `lib/node/isolate/worker-code.ts` in tests. The node's thread runs the same bundle as in the package. */
export const workerCode = outputOfBundler("--eval", PRINT_BUNDLE);
