// Puts the whole code of the node's thread into `isolate/worker-code.js` of an unbundled build, as one string.
// Usage: node .ci/embed-worker.mjs <directory of the build>
import { writeFileSync } from "node:fs";
import { workerModule } from "./worker-module.mjs";

writeFileSync(`${process.argv[2]}/isolate/worker-code.js`, workerModule());
