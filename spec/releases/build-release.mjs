// Builds earlier releases from the history of the repository, each with its own packages.
import { exec, execFileSync, spawnSync } from "node:child_process";
import {
  cpSync,
  existsSync,
  lstatSync,
  mkdirSync,
  readFileSync,
  readlinkSync,
  renameSync,
  rmSync,
  symlinkSync,
} from "node:fs";
import { join, resolve } from "node:path";
import { promisify } from "node:util";
import { manifestOf, ROOT, scratch } from "./common.mjs";
import { releases } from "./releases.mjs";

/** Its nodes speak another protocol, so they can't share a cluster with later ones. */
const FIRST_RELEASE = "84c3197";

/**
 * Builds the releases that the command line names, or all that can share a cluster with this build. The word `newest`
 * names the latest release. The folder in `RXRAFT_BUILDS` keeps the builds for the next call.
 * @returns `{ release, root }` for each, with its abilities.
 */
export async function builtReleases() {
  const all = releases().filter((release) => release !== FIRST_RELEASE);
  const given = process.argv.slice(2).map((name) => (name === "newest" ? all.at(-1) : name));
  if (!given.every((release) => all.includes(release))) {
    console.error(`usage: node ${process.argv[1]} [${all.join(" | ")} | newest]...`);
    process.exit(2);
  }
  const folder = resolve(process.env.RXRAFT_BUILDS ?? scratch());
  const built = [];
  for (const release of given.length > 0 ? given : all) {
    const root = join(folder, release);
    if (hasOutdatedLink(root)) rmSync(root, { recursive: true });
    if (!existsSync(root) && hasCommit(release)) await build(release, root);
    if (existsSync(root)) built.push({ release, root, ...abilitiesOf(root) });
    else console.log(`${release} is skipped, because this copy of the repository lacks that commit.`);
  }
  return built;
}

/**
 * Locks came with the client. Wills, TTLs, watches and comparisons came with queries, as did `rxraft/sqlite`.
 * Commit hints and `rxraft/react` came with `openDatabase`. Plain SQL came with pipes, which have no entry point.
 * A token for each call and `skip-transition` came with problems. The problems of a watch came with load shedding.
 */
export function abilitiesOf(root) {
  const { exports, version } = manifestOf(root);
  const isAtLeast = (first) => version.localeCompare(first, "en", { numeric: true }) >= 0;
  return {
    hasClient: "./client" in exports,
    hasQueries: "./sqlite" in exports,
    hasDatabase: "./react" in exports,
    hasPipes: isAtLeast("0.4.0"),
    hasProblems: isAtLeast("0.5.0"),
    hasLoadShedding: isAtLeast("0.6.0"),
  };
}

/** Returns a copy of a build that can use SQLite. Only this repository has a better-sqlite3 that loads. */
export function withDriver(root) {
  if (root === ROOT) return root;
  const copy = scratch();
  for (const name of ["package.json", "dist"]) cpSync(join(root, name), join(copy, name), { recursive: true });
  symlinkSync(join(ROOT, "node_modules"), join(copy, "node_modules"), "junction");
  return copy;
}

function hasCommit(commit) {
  return spawnSync("git", ["cat-file", "-e", `${commit}^{commit}`], { cwd: ROOT }).status === 0;
}

/** Only a finished build gets the name `root`. */
async function build(commit, root) {
  const cwd = `${root}.${process.pid}`;
  mkdirSync(cwd, { recursive: true });
  const input = execFileSync("git", ["archive", commit], { cwd: ROOT, maxBuffer: Infinity });
  // GNU tar would take the drive letter of a Windows path for a host.
  execFileSync("tar", ["-xf", "-"], { cwd, input });
  if (hasOurPackages(cwd)) symlinkSync(join(ROOT, "node_modules"), join(cwd, "node_modules"), "junction");
  else await promisify(exec)("npm ci --silent --no-audit --no-fund --prefer-offline", { cwd });
  await promisify(exec)("npm run --silent build", { cwd });
  renameSync(cwd, root);
}

/** A kept build may link to the packages of another clone, or to packages that have changed since. */
function hasOutdatedLink(root) {
  const link = join(root, "node_modules");
  if (!lstatSync(link, { throwIfNoEntry: false })?.isSymbolicLink()) return false;
  return resolve(readlinkSync(link)) !== join(ROOT, "node_modules") || !hasOurPackages(root);
}

/** True if this repository locks the same version of each package of a release, apart from the driver that all share. */
function hasOurPackages(root) {
  const [ours, its] = [ROOT, root].map((each) => JSON.parse(readFileSync(join(each, "package-lock.json"))).packages);
  const paths = Object.keys(its).filter((path) => path !== "" && path !== "node_modules/better-sqlite3");
  return paths.every((path) => ours[path]?.version === its[path].version);
}

if (process.argv[1] === import.meta.filename) await builtReleases();
