// The programs that were written for a release still run, and its TypeScript still compiles.
import assert from "node:assert/strict";
import { join } from "node:path";
import { describe, test } from "node:test";
import ts from "typescript";
import { finish, ROOT } from "./common.mjs";
import { compile } from "./compiler.mjs";
import { pathIn, releases, rulingsOf } from "./releases.mjs";

const FORMAT = { getCurrentDirectory: () => ROOT, getCanonicalFileName: (name) => name, getNewLine: () => "\n" };

// Load all programs before the first test, because --test-force-exit ends the process once the known tests are done.
const loaded = await Promise.all(releases().map(async (name) => [name, await import(`./${name}/programs.mjs`)]));

for (const [release, { default: programs }] of loaded) {
  const rulings = rulingsOf(release);

  describe(`the programs of ${release}`, () => {
    for (const name of Object.keys(programs))
      test(name, { skip: rulings.programs[name] }, async () => {
        const { code, out, err } = await finish([join(import.meta.dirname, "run-program.mjs"), release, name]);
        assert.equal(code, 0, `the program ended with ${code}:\n${err}`);
        assert.match(out, /^done$/m);
      });

    test("the TypeScript compiles", () => {
      const errors = ts.getPreEmitDiagnostics(compile([pathIn(release, "types.ts")]));
      assert.equal(ts.formatDiagnostics(errors, FORMAT), "");
    });
  });
}
