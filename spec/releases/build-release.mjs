// Builds an earlier release from the history of the repository.
import { exec, execFileSync, spawnSync } from "node:child_process";
import { readFileSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { ROOT, scratch } from "./common.mjs";

/** Returns the root of the built release, or null if this copy of the repository lacks the commit. */
export async function buildRelease(commit) {
  if (spawnSync("git", ["cat-file", "-e", `${commit}^{commit}`], { cwd: ROOT }).status !== 0) return null;
  const [root, archive] = [scratch(), join(scratch(), "release.tar")];
  execFileSync("git", ["archive", "--output", archive, commit], { cwd: ROOT });
  execFileSync("tar", ["-xf", archive, "-C", root]);
  const run = (command) => promisify(exec)(command, { cwd: root });
  if (hasPackagesOf(root)) symlinkSync(join(ROOT, "node_modules"), join(root, "node_modules"));
  else await run("npm ci --silent --no-audit --no-fund --prefer-offline");
  await run("npm run --silent build");
  return root;
}

/** True if this checkout has every package of the release, in the same version. */
function hasPackagesOf(root) {
  const [ours, theirs] = [ROOT, root].map((each) => JSON.parse(readFileSync(join(each, "package-lock.json"))).packages);
  return Object.entries(theirs).every(([path, { version }]) => path === "" || ours[path]?.version === version);
}
