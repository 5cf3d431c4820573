import { pathToFileURL } from "node:url";
import { transpile } from "./transpile.js";

/**
 * Replaces `lib/isolate/worker-code.ts` in tests, because a worker thread can run only JavaScript.
 */
const scripts = transpile(["lib/isolate/worker.ts"]);

export const workerCode = `import(${JSON.stringify(pathToFileURL(scripts.file("lib/isolate/worker.ts")))})`;
