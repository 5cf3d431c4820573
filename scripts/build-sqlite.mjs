/**
 * Compiles better-sqlite3 for the benchmarks and the example of rxraft/sqlite. It downloads nothing, and needs Python,
 * make and a C++ compiler. With `--for-tests`, it keeps a build that loads, and otherwise makes an unoptimized one.
 *
 * No installation runs the package's own script, which would download or compile it for everybody who clones rxraft or
 * installs it from Git. npm 11 follows `allowScripts` in package.json. npm 10 knows only the lock file, so the
 * package's entry there has `"gypfile": false` in place of `"hasInstallScript": true`.
 */
import { parseArgs } from "node:util";
import { compileDriver, driverLoads } from "./sqlite-driver.mjs";

const isForTests = parseArgs({ options: { "for-tests": { type: "boolean" } } }).values["for-tests"];
if (isForTests && driverLoads()) process.exit(0);

console.log("Compiling better-sqlite3, which can take a few minutes.");
const failure = compileDriver({ isOptimized: !isForTests });
if (failure !== null) {
  console.error(failure);
  process.exitCode = 1;
}
