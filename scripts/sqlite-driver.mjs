import { spawnSync } from "node:child_process";
import { existsSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import chosen from "./better-sqlite3/chosen.cjs";

/** The version of better-sqlite3 that the running Node.js gets. */
const PACKAGE = resolve(import.meta.dirname, "../node_modules", chosen);

/** Version 13 ships optimized builds for the usual systems. */
export const COMES_COMPILED = existsSync(join(PACKAGE, "prebuilds"));

/**
 * Tries better-sqlite3 in another process, because a build for another Node.js can crash the process that loads it.
 * @returns {boolean}
 */
export function driverLoads() {
  return spawnSync(process.execPath, ["--eval", 'new (require(process.argv[1]))(":memory:")', PACKAGE]).status === 0;
}

/**
 * Compiles better-sqlite3 against the headers of the running Node.js. Without optimization, this takes a third of the time.
 * @param {{ isOptimized: boolean, directory?: string }} options `directory` has another version of the package.
 * @returns {string | null} why it has failed, with the compiler's output; null if it has worked.
 */
export function compileDriver({ isOptimized, directory = PACKAGE }) {
  const prefix = resolve(process.execPath, "../..");
  if (!existsSync(join(prefix, "include/node/node.h")))
    return `${prefix} has no include/node/node.h; install the headers of Node.js (on Debian: libnode-dev)`;

  const { status, stdout, stderr, error } = spawnSync("npm", ["run", "build-release"], {
    cwd: directory,
    // node-gyp would prefer a `nodedir` of the user's .npmrc to its own flag, but this variable overrides the file.
    env: {
      JOBS: "max",
      ...process.env,
      npm_config_nodedir: prefix,
      ...(isOptimized ? {} : { CFLAGS: "-O0", CXXFLAGS: "-O0" }),
    },
    encoding: "utf8",
  });
  if (status !== 0)
    return `${error?.message ?? stdout + stderr}\nbetter-sqlite3 did not compile; it needs Python, make and a C++ compiler`;

  // The benchmarks ask for this file. Each compilation begins by removing its folder.
  if (isOptimized) writeFileSync(join(directory, "build/optimized"), "");
  return null;
}
