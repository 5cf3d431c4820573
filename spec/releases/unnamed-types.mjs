// Finds the types that a public signature names, but that no entry point exports.
import { join, relative, resolve } from "node:path";
import ts from "typescript";
import { ROOT } from "./common.mjs";
import { compileExports } from "./exports.mjs";

/** Types through which only rxraft's own parts work together. Don't add one: tag the member that has it `@internal`. */
const WIRING = [
  /^(ClientSessionParts|EventHistory|ReplicatedStoreParts|Founding) /,
  /^(EntryList|MemoryImage|MemorySnapshot|Route) /,
  /^(AgreedLog|ClientHistory|Clients|CountFamily|Decisions|FactInvariants|Faults|Jobs|Operators|Rollouts) .*testing/,
  /^(SimulatedServer|Transcript) .*testing/,
  /^Entry .*sqlite/,
];

/** Returns a line for each such type, with the export that leads to it. */
export function unnamedTypes() {
  const { checker, exported } = compileExports();
  const importable = new Set(exported.map(({ symbol }) => symbol));
  const reached = new Map();
  for (const { symbol, entryPoint, name } of exported)
    if (!reached.has(symbol)) reached.set(symbol, `${name} of ${entryPoint}`);
  const lines = new Set();
  for (const [owner, origin] of reached)
    for (const { name, isBase } of owner.declarations.flatMap(referencesIn)) {
      const found = checker.getSymbolAtLocation(name);
      const symbol = found.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(found) : found;
      const [declaration] = symbol.declarations;
      const file = resolve(declaration.getSourceFile().fileName);
      if (!file.startsWith(join(ROOT, "dist")) || ts.isTypeParameterDeclaration(declaration)) continue;
      const place = `${symbol.name} in ${relative(ROOT, file)}`;
      if (WIRING.some((pattern) => pattern.test(place))) continue;
      if (!reached.has(symbol)) reached.set(symbol, origin);
      // No value has the type of a mere base, so only its members count.
      if (!importable.has(symbol) && !isBase && !isSpelledOut(declaration))
        lines.add(`${place}, through ${reached.get(symbol)}`);
    }
  return [...lines];
}

function referencesIn(node) {
  if (isHidden(node)) return [];
  const isBase = ts.isExpressionWithTypeArguments(node);
  const name = isBase ? node.expression : (node.typeName ?? node.qualifier);
  const references = name === undefined ? [] : [{ name, isBase }];
  ts.forEachChild(node, (child) => void references.push(...referencesIn(child)));
  return references;
}

function isHidden(node) {
  if (ts.getJSDocTags(node).some(({ tagName }) => tagName.text === "internal")) return true;
  return (
    ts.isClassElement(node) &&
    (ts.getCombinedModifierFlags(node) & ts.ModifierFlags.NonPublicAccessibilityModifier) !== 0
  );
}

/** In a user's declarations, the compiler replaces an alias that its file keeps to itself with the definition. */
function isSpelledOut(declaration) {
  return (
    ts.isTypeAliasDeclaration(declaration) && !(ts.getCombinedModifierFlags(declaration) & ts.ModifierFlags.Export)
  );
}
