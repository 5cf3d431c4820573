import { join } from "node:path";
import ts from "typescript";
import { ROOT } from "./common.mjs";

const OPTIONS = {
  strict: true,
  noEmit: true,
  skipLibCheck: true,
  module: ts.ModuleKind.NodeNext,
  target: ts.ScriptTarget.ES2022,
  types: ["node"],
  typeRoots: [join(ROOT, "node_modules/@types")],
};

/** Parsing the libraries takes most of the time, so all programs share their files. */
const parsed = new Map();
const host = ts.createCompilerHost(OPTIONS);

/** Compiles files as a user's project does. `rxraft` resolves to the build, through the `exports` of the package. */
export function compile(files, options) {
  return ts.createProgram(files, { ...OPTIONS, ...options }, { ...host, getSourceFile });
}

function getSourceFile(name, ...rest) {
  if (!parsed.has(name)) parsed.set(name, host.getSourceFile(name, ...rest));
  return parsed.get(name);
}
