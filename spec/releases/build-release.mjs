// Builds an earlier release from the history of the repository.
import { execFileSync, execSync, spawnSync } from "node:child_process";
import { join } from "node:path";
import { ROOT, scratch } from "./common.mjs";

/** Returns the root of the built release, or null if this copy of the repository lacks the commit. */
export function buildRelease(commit) {
  if (spawnSync("git", ["cat-file", "-e", `${commit}^{commit}`], { cwd: ROOT }).status !== 0) return null;
  const [root, archive] = [scratch(), join(scratch(), "release.tar")];
  execFileSync("git", ["archive", "--output", archive, commit], { cwd: ROOT });
  execFileSync("tar", ["-xf", archive, "-C", root]);
  execSync("npm ci --silent --no-audit --no-fund --prefer-offline", { cwd: root, stdio: "inherit" });
  execSync("npm run --silent build", { cwd: root, stdio: "inherit" });
  return root;
}
