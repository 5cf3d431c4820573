/**
 * Installs the package as users do, from Git and from a tarball, and runs it. Everything starts from a copy of the
 * working tree that has no build, so the package must build itself.
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { cpSync, existsSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { freePorts, manifestOf, ROOT, scratch, serve } from "../spec/releases/common.mjs";

/** Ends a command that does not end by itself. */
const HANG_MS = 300_000;

const { version } = manifestOf(ROOT);
const directory = scratch();
// In a Git hook, variables such as GIT_DIR would point the commands below at this repository.
const env = Object.fromEntries(
  Object.entries(process.env).filter(([name]) => !/^GIT_(DIR|INDEX_FILE|WORK_TREE)$/.test(name)),
);
Object.assign(env, { npm_config_audit: "false", npm_config_fund: "false", npm_config_prefer_offline: "true" });
const repository = commitWorkingTree();

test("a project installs the package from Git, and again from its lock file", async () => {
  const project = newProject("from-git");
  run(project, "npm", "install", `git+${pathToFileURL(repository)}`);
  await assertWorks(project);

  run(project, "npm", "ci");
  await assertWorks(project);
});

test("in a clone, npm ci and npx don't build, and npm pack makes a fresh tarball that works", async () => {
  const clone = join(directory, "clone");
  run(directory, "git", "clone", repository, clone);
  run(clone, "npm", "ci");
  assert.ok(!existsSync(join(clone, "dist")), "npm ci has built the package");

  mkdirSync(join(clone, "dist/cli"), { recursive: true });
  writeFileSync(join(clone, "dist/cli/main.js"), '#!/usr/bin/env node\nconsole.log("stale");\n', { mode: 0o755 });
  assert.equal(run(clone, "npx", "--offline", "rxraft", "--version"), "stale");

  const [{ filename }] = JSON.parse(run(clone, "npm", "pack", "--json"));
  const project = newProject("from-tarball");
  run(project, "npm", "install", join(clone, filename));
  await assertWorks(project);
});

/** Makes a repository of the files that `git add --all` would commit here. */
function commitWorkingTree() {
  const copy = join(directory, "repository");
  const files = run(ROOT, "git", "ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0");
  for (const file of files) if (file !== "" && existsSync(join(ROOT, file))) cpSync(join(ROOT, file), join(copy, file));
  run(copy, "git", "init");
  run(copy, "git", "add", "--all");
  const author = ["-c", "user.name=test", "-c", "user.email=test@example.com"];
  run(copy, "git", ...author, "commit", "--no-gpg-sign", "--message", "The working tree");
  return copy;
}

function newProject(name) {
  const project = join(directory, name);
  cpSync(join(ROOT, ".ci/user-project/store.mjs"), join(project, "store.mjs"));
  writeFileSync(join(project, "package.json"), '{ "private": true }');
  return project;
}

/** Runs a store, and then the command as a node and as its client. */
async function assertWorks(project) {
  const ports = await freePorts(2);
  assert.equal(run(project, process.execPath, "store.mjs", `127.0.0.1:${ports[0]}`, scratch()), "passed");

  const rxraft = (...args) => run(project, "npx", "--no-install", "rxraft", ...args);
  assert.equal(rxraft("--version"), version);
  const node = serve(join(project, "node_modules/rxraft"), "a", { a: ports }, scratch());
  try {
    await node.ready();
    const endpoint = `--endpoint=127.0.0.1:${node.port}`;
    rxraft("put", "door", "open", endpoint);
    assert.equal(rxraft("get", "door", endpoint), "open");
  } finally {
    await node.stop();
  }
}

/** Runs a command in the folder `cwd`, and returns its output. */
function run(cwd, command, ...args) {
  const { status, stdout, stderr, error } = spawnSync(command, args, { cwd, env, encoding: "utf8", timeout: HANG_MS });
  if (status !== 0) throw new Error(`${command} ${args.join(" ")} failed:\n${stdout}\n${stderr}`, { cause: error });
  return stdout.trim();
}
