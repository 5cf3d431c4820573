import { dirname, join, resolve } from "node:path";
import { mutated } from "../system/mutants/find-failure.js";
import type { Mutant } from "../system/mutants/mutants.js";

/** Runs `work`, whose imports get fresh copies of all modules, with a mistake in one of them. */
export async function withMutant(mutant: Pick<Mutant, "file" | "edits">, work: () => Promise<void>): Promise<void> {
  const { transpile, ModuleKind, ScriptTarget } = await import("typescript");
  const path = resolve(__dirname, "../..", mutant.file);
  const code = transpile(mutated(mutant), { module: ModuleKind.CommonJS, target: ScriptTarget.ES2022 });
  const load = (name: string): unknown =>
    jest.requireActual(name.startsWith(".") ? join(dirname(path), name.replace(/js$/, "ts")) : name);
  jest.doMock(path, () => {
    const exports = {};
    // eslint-disable-next-line @typescript-eslint/no-implied-eval -- the code must run with the globals of this test
    (new Function("exports", "require", code) as (...given: unknown[]) => void)(exports, load);
    return exports;
  });
  try {
    await jest.isolateModulesAsync(work);
  } finally {
    jest.dontMock(path);
  }
}
