/** Writes data.tar.gz with the example and the build of a release. Usage: node record.mjs <built checkout> */
import { execFileSync } from "node:child_process";
import { cpSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { basename, join, resolve } from "node:path";
import { buildSync } from "esbuild";

const release = resolve(process.argv[2]);
const [ofRelease, own] = [createRequire(`${release}/`), createRequire(import.meta.url)];
const { openSqlite } = load(join(release, "examples/sqlite/database.ts"));
const { PROGRAM, notes } = load(join(import.meta.dirname, "program.ts"));
const directory = mkdtempSync(join(tmpdir(), "rxraft-record-"));
const dataDir = join(directory, "stopped");
const db = await openSqlite({ ...PROGRAM, node: { id: "a", peers: { a: "127.0.0.1:20899" }, dataDir } });
const expected = {};

await write("one");
await keep("only-log", /^(lock-|state$)/);
db.node.compactLog((await db.node.takeSnapshot()).last.index);
await write("two");
await keep("crashed", /^lock-/);
await ofRelease("rxraft/recovery").saveBackup(db, join(directory, "backup"));
await db.stop();
expected.stopped = expected.backup = expected.crashed;

writeFileSync(join(directory, "expected.json"), JSON.stringify(expected));
const archive = join(import.meta.dirname, "data.tar.gz");
const flags = ["--owner=0", "--group=0", "--numeric-owner"];
writeFileSync(archive, execFileSync("tar", ["-czf", "-", ...flags, "."], { cwd: directory, maxBuffer: Infinity }));
rmSync(directory, { recursive: true });

async function write(word) {
  const calls = [["add", word], ["add", word], ["starNew", `${word} starred`], ["stamp"], ["insist", `${word} again`]];
  for (const call of calls) await db.run(...call).catch((error) => console.log(`${call[0]}: ${error.message}`));
}

/** The files of a running node are what a kill would leave. */
async function keep(name, omitted) {
  expected[name] = await db.read(notes);
  cpSync(dataDir, join(directory, name), { recursive: true, filter: (path) => !omitted.test(basename(path)) });
}

function load(file) {
  const options = { bundle: true, packages: "external", platform: "node", format: "cjs", tsconfigRaw: {} };
  const [{ text }] = buildSync({ ...options, entryPoints: [file], write: false }).outputFiles;
  const module = { exports: {} };
  new Function("module", "require", text)(module, (name) => (name === "better-sqlite3" ? own : ofRelease)(name));
  return module.exports;
}
