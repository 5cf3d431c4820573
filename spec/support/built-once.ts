/** Builds that many test files need. The first file of a run makes each. */
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { cpSync, existsSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { defined } from "./defined.js";

const ROOT = resolve(__dirname, "../..");

/** Returns the folder `dist` of the built package. No test may change it. */
export function sharedBuild(): string {
  const project = builtOnce("package", (path) => {
    runNode(["scripts/build.mjs", join(path, "dist")]);
    cpSync(join(ROOT, "package.json"), join(path, "package.json"));
  });
  return join(project, "dist");
}

/** Puts the built package into `directory`. */
export function copyBuildTo(directory: string): void {
  cpSync(sharedBuild(), directory, { recursive: true });
}

/** Returns what Node.js prints with these arguments, in the root of the repository. */
export function outputOfBundler(...args: string[]): string {
  const name = createHash("sha256").update(JSON.stringify(args)).digest("hex");
  const file = builtOnce(name, (path) => writeFileSync(path, runNode(args)));
  return readFileSync(file, "utf8");
}

/** Returns the path of a file or folder that `build` has made for this run. */
export function builtOnce(name: string, build: (path: string) => unknown): string {
  const path = join(defined(process.env["RXRAFT_BUILDS_OF_RUN"]), name);
  if (existsSync(path)) return path;

  const unfinished = `${path}.${process.pid}`;
  build(unfinished);
  try {
    renameSync(unfinished, path);
  } catch (error) {
    if (!existsSync(path)) throw error; // otherwise, another worker has finished the same build first
  }
  return path;
}

function runNode(args: readonly string[]): string {
  return execFileSync(process.execPath, args, { cwd: ROOT, encoding: "utf8", maxBuffer: Infinity });
}
