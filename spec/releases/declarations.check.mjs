// A project with `declaration: true` must name the types that it infers. So a type without an export breaks it.
import assert from "node:assert/strict";
import { cpSync, symlinkSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import ts from "typescript";
import { manifestOf, ROOT, scratch } from "./common.mjs";
import { compile } from "./compiler.mjs";
import { compileExports } from "./exports.mjs";
import { unnamedTypes } from "./unnamed-types.mjs";

const require = createRequire(import.meta.url);

const QUERIES = "{ all: () => number }";
const STORES = {
  rxraft: `ReplicatedStore<number, number, never, ${QUERIES}>`,
  "rxraft/client": `RemoteStore<number, number, never, ${QUERIES}>`,
  "rxraft/sqlite": `DatabaseStore<{}, ${QUERIES}>`,
  "rxraft/testing": `TestStores<number, number, never, ${QUERIES}>["members"][0]`,
};

// Through a link, the compiler could name any file of the package by its path.
const project = scratch();
for (const name of ["package.json", "dist/cjs"])
  cpSync(join(ROOT, name), join(project, "node_modules/rxraft", name), { recursive: true });
symlinkSync(join(ROOT, "node_modules/rxjs"), join(project, "node_modules/rxjs"), "junction");

test("every type that a public signature names can be imported", () => assert.deepEqual(unnamedTypes(), []));

test("no entry point exports a value that its declarations lack", async () => {
  const declared = new Set(compileExports().exported.map(({ entryPoint, name }) => `${name} of ${entryPoint}`));
  const values = [];
  for (const [key, { module, default: commonJs }] of Object.entries(manifestOf(ROOT).exports)) {
    if (key.endsWith(".json")) continue;
    const loaded = { ...(await import(pathToFileURL(join(ROOT, module)))), ...require(join(ROOT, commonJs)) };
    values.push(...Object.keys(loaded).map((name) => `${name} of rxraft${key.slice(1)}`));
  }
  assert.deepEqual(
    values.filter((value) => !declared.has(value)),
    [],
  );
});

for (const [entryPoint, type] of Object.entries(STORES))
  test(`a service that imports only ${entryPoint} can expose the parts of its store`, () => {
    const file = join(project, `${entryPoint.replace("/", "-")}.mts`);
    writeFileSync(
      file,
      `import type * as library from "${entryPoint}";
      import "rxjs";
      export class Service {
        constructor(private readonly store: library.${type}) {}
        get metrics() { return this.store.metrics; }
        get figures() { return { ...this.store.metrics.value }; }
        get all() { return this.store.follow("all"); }
        get calls() { return [this.store.dispatch, this.store.query, this.store.read] as const; }
        lock() { return this.store.lock("name"); }
      }`,
    );
    const errors = ts.getPreEmitDiagnostics(compile([file], { declaration: true }));
    assert.deepEqual(
      errors.map(({ messageText }) => ts.flattenDiagnosticMessageText(messageText, "\n")),
      [],
    );
  });
