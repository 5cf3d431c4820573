/**
 * Installs and compiles an earlier better-sqlite3 in the directory of the variable EARLIER_SQLITE, for the test that
 * upgrades the driver. Its SQLite turns a REAL into a text with 15 digits; later ones use 17.
 */
import { execFileSync } from "node:child_process";
import { resolve } from "node:path";
import { compileDriver } from "./sqlite-driver.mjs";

const prefix = process.env.EARLIER_SQLITE;
if (!prefix) throw new Error("set EARLIER_SQLITE to an empty directory, here and for the tests");

const flags = ["--prefix", prefix, "--no-audit", "--no-fund", "--ignore-scripts"];
execFileSync("npm", ["install", ...flags, "better-sqlite3@12.8.0"], { stdio: "inherit" });
const failure = compileDriver({ isOptimized: false, directory: resolve(prefix, "node_modules/better-sqlite3") });
if (failure !== null) throw new Error(failure);
