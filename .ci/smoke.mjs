/**
 * Packs the package, installs it into a new project with `npm install`, and loads every entry point as a user would:
 * with `import` and with `require()`. Runs the command by its name.
 */
import { buildSync } from "esbuild";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";

const root = resolve(dirname(fileURLToPath(import.meta.url)), "..");
const manifest = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
const project = mkdtempSync(join(tmpdir(), "rxraft-smoke-"));
/** What the tarball may have at most. */
const MAX_FILES = 299;
const MAX_KB = 600;

try {
  install();
  const entryPoints = Object.keys(manifest.exports)
    .filter((key) => !key.endsWith(".json"))
    .map((key) => join(manifest.name, key));
  for (const entryPoint of entryPoints) load(entryPoint);
  const version = run("npx", "--no-install", "rxraft", "--version").trim();
  if (version !== manifest.version)
    throw new Error(`rxraft --version says ${version}; package.json says ${manifest.version}`);
  console.log(`rxraft --version: ${version}`);
  for (const type of ["module", "commonjs"]) for (const isBundled of [false, true]) isolate(type, isBundled);
} finally {
  rmSync(project, { recursive: true, force: true });
}

/** Installs the tarball that npm would publish. npm adds the dependencies and peers that the manifest declares, and no others. */
function install() {
  const [{ filename, files, size }] = JSON.parse(
    execFileSync("npm", ["pack", "--json", "--ignore-scripts", "--loglevel=error", "--pack-destination", project], {
      cwd: root,
      encoding: "utf8",
    }),
  );
  const kB = Math.ceil(size / 1000);
  console.log(`packed ${files.length} files, ${kB} kB`);
  if (files.length > MAX_FILES || kB > MAX_KB)
    throw new Error(
      `the tarball has ${files.length} files and ${kB} kB; at most ${MAX_FILES} files and ${MAX_KB} kB are allowed`,
    );
  const strays = files
    .map(({ path }) => path)
    .filter((path) => !/^(dist\/.+\.(js|d\.ts)|package\.json|README\.md|CHANGELOG\.md|LICENSE)$/.test(path));
  if (strays.length > 0) throw new Error(`the tarball has files that users don't need: ${strays.join(", ")}`);
  writeFileSync(join(project, "package.json"), '{"name":"smoke","private":true}');
  run("npm", "install", "--no-audit", "--no-fund", "--loglevel=error", `./${filename}`);
}

/** Both ways must give the same names, and in one process the same objects. */
function load(entryPoint) {
  const name = JSON.stringify(entryPoint);
  const imported = node("module", `import * as all from ${name}; console.log(Object.keys(all).sort().join());`);
  const required = node(
    "commonjs",
    `console.log(Object.keys(require(${name})).filter((key) => key !== '__esModule').sort().join());`,
  );
  if (imported === "") throw new Error(`${entryPoint} exports nothing`);
  if (imported !== required) throw new Error(`${entryPoint}: import gives ${imported}; require gives ${required}`);
  node(
    "commonjs",
    `const required = require(${name}); import(${name}).then((imported) => { for (const key of Object.keys(imported)) if (imported[key] !== required[key]) throw new Error('two copies of ' + key); });`,
  );
  console.log(`${entryPoint}: ${imported.split(",").length} exports`);
}

/** A node in a thread of its own finds the thread's code, and the process ends by itself. */
function isolate(type, isBundled) {
  const name = `${type}${isBundled ? "-bundled" : ""}`;
  const code = `
    const live = async ({ openReplicated }) => {
      const node = { id: 'a', peers: { a: '127.0.0.1:1' }, listen: '127.0.0.1:0', dataDir: ${JSON.stringify(join(project, name))} };
      const store = await openReplicated({ node, reducer: (sum, by) => sum + by, initial: 0 });
      await store.dispatch(7);
      console.log(store.state.value);
      await store.stop();
    };
    ${type === "module" ? `import * as all from 'rxraft'; await live(all);` : `live(require('rxraft'));`}`;
  const printed = isBundled ? runBundled(type, code) : node(type, code);
  if (printed !== "7") throw new Error(`an isolated node, ${name}: ${printed}`);
  console.log(`isolated, ${name}: it runs`);
}

function runBundled(type, contents) {
  const [format, outfile] = type === "module" ? ["esm", "bundle.mjs"] : ["cjs", "bundle.cjs"];
  buildSync({
    stdin: { contents, resolveDir: project },
    absWorkingDir: project,
    bundle: true,
    minify: true,
    platform: "node",
    format,
    outfile,
  });
  return run(process.execPath, outfile).trim();
}

function node(type, code) {
  return run(process.execPath, "--disable-warning=ExperimentalWarning", `--input-type=${type}`, "--eval", code).trim();
}

function run(command, ...args) {
  return execFileSync(command, args, { cwd: project, encoding: "utf8", stdio: ["ignore", "pipe", "inherit"] });
}
