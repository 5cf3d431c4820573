import { execFileSync } from "node:child_process";
import { copyFileSync, mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import Database from "better-sqlite3";
import { installBundledRxjs } from "../../support/transpile.js";

const ROOT = resolve(__dirname, "../../..");

/**
 * Like `describe`, for tests that need the native part of better-sqlite3. Skips the tests if it doesn't load, unless
 * the environment variable `RXRAFT_SQLITE` is `required`, as in `.ci/run`.
 */
export function describeWithSqlite(name: string, defineTests: () => void): void {
  const isSkipped = skipsSqlite();
  if (isSkipped)
    process.stderr.write(`skipped "${name}": better-sqlite3 is not built for this Node.js; run npm run build:sqlite\n`);
  (isSkipped ? describe.skip : describe)(name, defineTests);
}

/** True if the tests that need better-sqlite3 are skipped. */
export function skipsSqlite(): boolean {
  return process.env["RXRAFT_SQLITE"] !== "required" && !isBuilt();
}

function isBuilt(): boolean {
  try {
    new Database(":memory:").close();
    return true;
  } catch {
    return false;
  }
}

/** Returns a function that makes empty directories. They are deleted after the last test. */
export function scratchDirectories(): () => string {
  let root: string;
  beforeAll(() => (root = mkdtempSync(join(tmpdir(), "rxraft-sqlite-"))));
  afterAll(() => rmSync(root, { recursive: true, force: true }));
  return () => mkdtempSync(`${root}/`);
}

/**
 * Builds the package before the first test, and returns a function that gives the build's directory. It is inside
 * node_modules, so that programs in it find their dependencies.
 */
export function builtPackage(): () => string {
  let project: string;
  beforeAll(() => {
    mkdirSync(join(ROOT, "node_modules/.cache"), { recursive: true });
    project = mkdtempSync(join(ROOT, "node_modules/.cache/sqlite-"));
    copyFileSync(join(ROOT, "package.json"), join(project, "package.json"));
    installBundledRxjs(project);
    execFileSync(process.execPath, ["scripts/build.mjs", join(project, "dist")], { cwd: ROOT });
  });
  afterAll(() => rmSync(project, { recursive: true, force: true }));
  return () => join(project, "dist");
}
