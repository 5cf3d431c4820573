// Finds the exports of every entry point.
import { join } from "node:path";
import ts from "typescript";
import { manifestOf, ROOT } from "./common.mjs";
import { compile } from "./compiler.mjs";

/** `exported` has `{ entryPoint, name, symbol }` for each export of the build. */
export function compileExports() {
  const entryPoints = Object.entries(manifestOf(ROOT).exports)
    .filter(([, { types }]) => types !== undefined)
    .map(([key, { types }]) => ({ entryPoint: `rxraft${key.slice(1)}`, file: join(ROOT, types) }));
  const program = compile(entryPoints.map(({ file }) => file));
  const checker = program.getTypeChecker();
  const exported = entryPoints.flatMap(({ entryPoint, file }) =>
    checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(file))).map((symbol) => ({
      entryPoint,
      name: symbol.name,
      symbol: symbol.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(symbol) : symbol,
    })),
  );
  return { checker, exported };
}
