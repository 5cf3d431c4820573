/**
 * Compiles better-sqlite3 for the tests and the example of rxraft/sqlite, against the headers of the installed Node.js. It downloads nothing,
 * and needs Python, make and a C++ compiler.
 *
 * No installation runs the package's own script, which would download or compile it for everybody who clones rxraft or
 * installs it from Git. npm 11 follows `allowScripts` in package.json. npm 10 knows only the lock file, so the
 * package's entry there has `"gypfile": false` in place of `"hasInstallScript": true`.
 */
import { spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { join, resolve } from "node:path";

const prefix = resolve(process.execPath, "../..");
if (!existsSync(join(prefix, "include/node/node.h"))) {
  console.error(`${prefix} has no include/node/node.h; install the headers of Node.js (on Debian: libnode-dev)`);
  process.exit(1);
}
const { status, error } = spawnSync("npm", ["run", "build-release", "--", `--nodedir=${prefix}`], {
  cwd: "node_modules/better-sqlite3",
  stdio: "inherit",
});
if (error) throw error;
process.exitCode = status ?? 1;
