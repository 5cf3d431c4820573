import { spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";

interface Recipe {
  /** Folders of spec/bench. A change in them causes a new build. */
  readonly sources: readonly string[];
  /** Runs in an empty folder, and leaves `program` there. */
  readonly script: string;
}

const go = (module: string, path: string): Recipe => ({
  sources: ["peers/load", `peers/${module}`],
  script: `go build -C "$BENCH/peers/${module}" -mod=readonly -trimpath -o "$PWD/program" ${path}`,
});

/** Without a better-sqlite3 of its own, a release finds the one of this repository. */
const releaseAt = (commit: string): Recipe => ({
  sources: [],
  script: `git -C "$BENCH/../.." archive --output "$PWD/release.tar" ${commit}; tar -xf release.tar
    npm ci --loglevel=error --no-audit --no-fund --prefer-offline --ignore-scripts; npm run --silent build; ln -s dist program
    rm -rf node_modules/better-sqlite3`,
});

/** How to build each peer from its locked packages, and the two programs that slow down disks and links. */
const RECIPES = {
  "hashicorp/raft": go("hashicorp", "."),
  "etcd/raft": go("etcd", "./raft"),
  "etcd's client": go("etcd", "./client"),
  "etcd's locks and watches": go("etcd", "./store"),
  etcd3: {
    sources: ["peers/etcd3"],
    script: `cp "$BENCH"/peers/etcd3/package*.json .; npm ci --loglevel=error --no-audit --no-fund --ignore-scripts
      ln -s node_modules/etcd3 program`,
  },
  // Like PostgreSQL and Redis, the server has the version that the distribution ships. The report names it.
  etcd: {
    sources: [],
    script: "apt-get download etcd-server; dpkg -x etcd-server_*.deb deb; mv deb/usr/bin/etcd program; rm -r *deb",
  },
  openraft: {
    sources: ["peers/openraft"],
    script: `cp -R "$BENCH/peers/openraft/." .; cargo build --locked --release --target-dir ../target
      cp ../target/release/bench-openraft program`,
  },
  "rxraft 0.3.0": releaseAt("63e16fed"),
  "rxraft 0.5.0": releaseAt("f1d8fada"),
  "rxraft 0.9.0": releaseAt("df0416e3"),
  "slow disk": { sources: ["delays"], script: 'cc -O2 -shared -fPIC -o program "$BENCH/delays/slow-disk.c" -ldl' },
  "slow link": { sources: ["delays"], script: 'cc -O2 -pthread -o program "$BENCH/delays/slow-link.c"' },
} satisfies Record<string, Recipe>;

export type Tool = keyof typeof RECIPES;

/**
 * Returns the path of a tool, which it builds in `.build/peers` unless it is there already.
 * @throws {Error} with the end of the build's output.
 */
export function buildTool(tool: Tool, onBuild: () => void): string {
  const recipe: Recipe = RECIPES[tool];
  const bench = resolve("spec/bench");
  const folder = resolve(".build/peers", tool.replaceAll(/\W+/g, "-"));
  const [program, stamp] = [join(folder, "program"), join(folder, "built-from")];
  const digest = digestOf(recipe, bench);
  if (existsSync(stamp) && readFileSync(stamp, "utf8") === digest) return program;

  onBuild();
  rmSync(folder, { recursive: true, force: true });
  mkdirSync(folder, { recursive: true });
  const env = { ...process.env, BENCH: bench };
  const { status, stderr, error } = spawnSync("sh", ["-ec", recipe.script], { cwd: folder, env, encoding: "utf8" });
  if (status !== 0) throw new Error(`can't build ${tool}: ${error?.message ?? stderr.trim().slice(-1000)}`);
  writeFileSync(stamp, digest);
  return program;
}

function digestOf({ sources, script }: Recipe, bench: string): string {
  const hash = createHash("sha256").update(script);
  for (const source of sources) {
    const names = readdirSync(join(bench, source), { recursive: true, encoding: "utf8" }).sort();
    for (const path of names.map((name) => join(bench, source, name)))
      if (statSync(path).isFile()) hash.update(readFileSync(path));
  }
  return hash.digest("hex");
}
