import { join } from "node:path";
import ts from "typescript";
import { ROOT } from "./common.mjs";

/** Compiles files as a user's project does. `rxraft` resolves to the build, through the `exports` of the package. */
export function compile(files) {
  return ts.createProgram(files, {
    strict: true,
    noEmit: true,
    skipLibCheck: true,
    module: ts.ModuleKind.NodeNext,
    target: ts.ScriptTarget.ES2022,
    types: ["node"],
    typeRoots: [join(ROOT, "node_modules/@types")],
  });
}
