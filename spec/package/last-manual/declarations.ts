import { readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import ts from "typescript";
import { sharedBuild } from "../../support/built-once.js";
import { defined } from "../../support/defined.js";

interface Manifest {
  readonly exports: Readonly<Record<string, { readonly types?: string }>>;
}

/** The types of the built package, as a user's compiler sees them. A name that doesn't exist has no parts. */
export class Declarations {
  /** The names that each entry point exports. */
  readonly exports = new Map<string, string[]>();
  readonly #symbols = new Map<string, ts.Symbol>();
  readonly #checker: ts.TypeChecker;

  constructor() {
    const root = dirname(sharedBuild());
    const { exports } = JSON.parse(readFileSync(join(root, "package.json"), "utf8")) as Manifest;
    const entryPoints = Object.entries(exports).flatMap(([key, { types }]) =>
      types === undefined ? [] : [{ name: `rxraft${key.slice(1)}`, file: join(root, types) }],
    );
    const options = { module: ts.ModuleKind.NodeNext, lib: ["lib.es2023.d.ts"], types: [], strict: true };
    const program = ts.createProgram(
      entryPoints.map(({ file }) => file),
      options,
    );
    this.#checker = program.getTypeChecker();
    for (const { name, file } of entryPoints) {
      const module = defined(this.#checker.getSymbolAtLocation(defined(program.getSourceFile(file))));
      const symbols = this.#checker.getExportsOfModule(module);
      this.exports.set(
        name,
        symbols.map((symbol) => symbol.name),
      );
      for (const symbol of symbols) if (!this.#symbols.has(symbol.name)) this.#symbols.set(symbol.name, symbol);
    }
  }

  /** The members of a type. For a function, or a method such as `Store.dispatch`, those of its last parameter. */
  optionsOf(path: string): string[] {
    return this.#variantsOf(path)
      .flatMap((type) => {
        const parameters = type.getCallSignatures().flatMap((signature) => signature.parameters.slice(-1));
        return parameters.length === 0 ? [type] : parameters.flatMap((last) => this.#variantsOfSymbol(last));
      })
      .flatMap((type) => type.getApparentProperties().map(({ name }) => name));
  }

  /** The texts that a member such as `JobError.reason` can have. */
  valuesOf(path: string): string[] {
    return this.#variantsOf(path).flatMap((type) => (type.isStringLiteral() ? [type.value] : []));
  }

  #variantsOf(path: string): readonly ts.Type[] {
    const [name = "", member] = path.split(".");
    const exported = this.#symbols.get(name);
    if (exported === undefined) return [];
    const symbol = exported.flags & ts.SymbolFlags.Alias ? this.#checker.getAliasedSymbol(exported) : exported;
    const variants = this.#variantsOfSymbol(symbol);
    if (member === undefined) return variants;
    return variants.flatMap((type) => type.getProperty(member) ?? []).flatMap((each) => this.#variantsOfSymbol(each));
  }

  #variantsOfSymbol(symbol: ts.Symbol): readonly ts.Type[] {
    const isType = (symbol.flags & ts.SymbolFlags.Type) !== 0;
    const type = isType ? this.#checker.getDeclaredTypeOfSymbol(symbol) : this.#checker.getTypeOfSymbol(symbol);
    return type.isUnion() ? type.types : [type];
  }
}
