// The programs that were written for a release still run, and its TypeScript still compiles.
import assert from "node:assert/strict";
import { availableParallelism } from "node:os";
import { join } from "node:path";
import { describe, test } from "node:test";
import ts from "typescript";
import { envWithPorts, finish, ROOT } from "./common.mjs";
import { compile } from "./compiler.mjs";
import { pathIn, releases, rulingsOf } from "./releases.mjs";

const FORMAT = { getCurrentDirectory: () => ROOT, getCanonicalFileName: (name) => name, getNewLine: () => "\n" };

// The gate leaves the programs of the earlier releases to `.ci/run all`.
const first = process.env.RXRAFT_PROGRAMS_FROM || releases()[0];
assert.ok(releases().includes(first), `RXRAFT_PROGRAMS_FROM is ${first}, but must be one of ${releases()}`);
const checked = releases().slice(releases().indexOf(first));

// Load all programs before the first test, because --test-force-exit ends the process once the known tests are done.
const loaded = await Promise.all(checked.map(async (name) => [name, await import(`./${name}/programs.mjs`)]));

const PORTS_OF_A_PROGRAM = 16;

// Some programs have election timeouts of 200 ms, so each needs a core.
describe("the programs", { concurrency: Math.min(4, availableParallelism()) }, () => {
  for (const [release, { default: programs }] of loaded) {
    const rulings = rulingsOf(release);
    for (const name of Object.keys(programs).filter((each) => !(each in rulings.programs)))
      test(`of ${release}: ${name}`, async () => {
        const args = [join(import.meta.dirname, "run-program.mjs"), release, name];
        const { code, out, err } = await finish(args, { env: envWithPorts(PORTS_OF_A_PROGRAM) });
        assert.equal(code, 0, `the program ended with ${code}:\n${err}`);
        assert.match(out, /^done$/m);
      });
  }
});

test("wrappers that take their types from rxraft's functions compile", () => {
  const errors = ts.getPreEmitDiagnostics(compile([join(import.meta.dirname, "wrappers.ts")]));
  assert.equal(ts.formatDiagnostics(errors, FORMAT), "");
});

test("the TypeScript of each release compiles", () => {
  for (const release of releases()) {
    const errors = ts.getPreEmitDiagnostics(compile([pathIn(release, "types.ts")]));
    assert.equal(ts.formatDiagnostics(errors, FORMAT), "");
  }
});
