// Finds the exports of every entry point, and the members of the exported types.
import { join, resolve } from "node:path";
import ts from "typescript";
import { manifestOf, ROOT } from "./common.mjs";
import { compile } from "./compiler.mjs";

/** Users build values of these types, so a new required member breaks their programs. */
const BUILT_BY_USERS = [
  /(Options|Fixture|Input|Reply|Request)$/,
  /^(Storage|RecoveredState|Restored|HardState|Transport|Append|Heartbeat|InstallSnapshot|AppendRejected)$/,
  /^(StateMachine|Clock|Codec|RaftReporter|CallSignal|Model|SimulatedMachine|RaftError)$/,
  /^(RaftNode|OpsNode|ObservedNode|ScheduleNode|SessionNode|Proposer|Store|Lock|LiveValue|ObservableValue)$/,
  /^(DiskMachine|SessionMachine|Grant|SimulationPlan|StoredCommit)$/,
  /^(RemoteStore|ReducerContext|TransactionContext|QueryContext|Context|StoreLimits|OpsHandler|StoreHandler)$/,
];
/** These types only repeat the members of another exported type. */
const REPEATS = /^(EventOf|EventBodies|RaftEventBody|StreamItem|EventType)$/;
/** Members are listed down to `member.inner`. */
const MAX_DEPTH = 1;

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

/** Yields `[kind, owner, name]`. */
export async function* namesInTypes(isBrief) {
  const { checker, exported } = compileExports();
  const context = { checker, listedElsewhere: new Set(isBrief ? exported.map(({ symbol }) => symbol) : []) };

  for (const { entryPoint, name, symbol } of exported) {
    const value = symbol.flags & ts.SymbolFlags.Value ? (await import(entryPoint))[name] : undefined;
    if (value !== undefined) yield ["values", entryPoint, name];
    if (!(symbol.flags & ts.SymbolFlags.Type)) continue;
    yield ["types", entryPoint, name];
    if (REPEATS.test(name)) continue;
    const type = checker.getDeclaredTypeOfSymbol(symbol);
    const code = value?.prototype instanceof Error ? literalOf(checker, type, "code") : undefined;
    if (code !== undefined) yield ["error codes", name, code];
    yield* namesInType(context, name, type);
  }
}

function* namesInType(context, owner, type) {
  const isBuiltByUsers = BUILT_BY_USERS.some((pattern) => pattern.test(owner));
  // The empty name lists a type even if it has no required member yet.
  if (isBuiltByUsers) yield ["required", owner, ""];
  for (const { path, isRequired } of membersOf(context, type, "", 0)) {
    yield [kindOf(owner, path), owner, path];
    if (isRequired && isBuiltByUsers) yield ["required", owner, path];
  }
}

function kindOf(owner, path) {
  if (owner === "RaftEvent") return path.endsWith(">") ? "event kinds" : "event fields";
  return /(Options|Plan|Policy|Limits)$/.test(owner) ? "options" : "members";
}

/** Yields a member as `name`, a text in a union as `name=text`, and the member of a variant as `<tag>name`. */
function* membersOf(context, type, prefix, depth) {
  const { checker, listedElsewhere } = context;
  const variants = (type.isUnion() ? type.types : [type]).filter(
    ({ flags }) => !(flags & (ts.TypeFlags.Undefined | ts.TypeFlags.Null)),
  );
  for (const variant of variants) {
    if (variant.isStringLiteral()) yield { path: `${prefix.slice(0, -1)}=${variant.value}` };
    const isObject = variant.flags & (ts.TypeFlags.Object | ts.TypeFlags.Intersection);
    if (!isObject || checker.isArrayLikeType(variant) || depth > MAX_DEPTH) continue;
    if (depth > 0 && listedElsewhere.has(type.aliasSymbol ?? variant.aliasSymbol ?? variant.symbol)) continue;

    const tag = variants.length > 1 ? literalOf(checker, variant, "type") : undefined;
    const start = tag === undefined ? prefix : `${prefix}<${tag}>`;
    if (tag !== undefined) yield { path: start };
    for (const member of variant.getProperties().filter(isPublic)) {
      if (tag !== undefined && (member.name === "type" || listedElsewhere.has(member.parent))) continue;
      // The name of a symbol ends in a number that differs between compilations.
      const path = start + member.name.replace(/@\d+$/, "");
      yield { path, isRequired: depth === 0 && variants.length === 1 && mustBeGiven(variant, member) };
      const inner = checker.getTypeOfSymbol(member);
      if (!inner.isStringLiteral()) yield* membersOf(context, inner, `${path}.`, depth + 1);
    }
  }
}

/** The text that a member always has, if any. */
function literalOf(checker, type, name) {
  const member = type.getProperty(name);
  const inner = member && checker.getTypeOfSymbol(member);
  return inner?.isStringLiteral() ? inner.value : undefined;
}

/** False for private members, and for those that are inherited from RxJS or the platform. */
function isPublic({ name, declarations = [] }) {
  if (/^(__)?#/.test(name)) return false;
  const isOwn = (node) => resolve(node.getSourceFile().fileName).startsWith(join(ROOT, "dist"));
  const isHidden = (node) => hasModifier(node, ts.ModifierFlags.NonPublicAccessibilityModifier);
  return declarations.length === 0 || declarations.some((node) => isOwn(node) && !isHidden(node));
}

function mustBeGiven(type, { flags, declarations = [] }) {
  if (type.isClass()) return declarations.some((node) => hasModifier(node, ts.ModifierFlags.Abstract));
  return !(flags & ts.SymbolFlags.Optional);
}

function hasModifier(node, flag) {
  return (ts.getCombinedModifierFlags(node) & flag) !== 0;
}
