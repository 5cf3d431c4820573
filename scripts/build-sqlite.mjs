/**
 * Compiles better-sqlite3 for the benchmarks and the example of rxraft/sqlite. It downloads nothing, and needs Python,
 * make and a C++ compiler. With `--for-tests`, it keeps a build that loads, and otherwise makes an unoptimized one.
 * Node.js 22 and later get a version that comes compiled, so there is nothing to do on the usual systems.
 *
 * No installation runs the package's own script, which would download or compile it for everybody who clones rxraft or
 * installs it from Git. npm 11 follows `allowScripts` in package.json. npm 10 knows only the lock file, so the
 * entries of both versions there have `"gypfile": false` in place of `"hasInstallScript": true`.
 */
import { parseArgs } from "node:util";
import { COMES_COMPILED, compileDriver, driverLoads } from "./sqlite-driver.mjs";

const isForTests = parseArgs({ options: { "for-tests": { type: "boolean" } } }).values["for-tests"];
if ((isForTests || COMES_COMPILED) && driverLoads()) process.exit(0);

console.log("Compiling better-sqlite3, which can take a few minutes.");
const failure = compileDriver({ isOptimized: !isForTests });
if (failure !== null) {
  console.error(failure);
  process.exitCode = 1;
}
