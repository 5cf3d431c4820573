/**
 * Builds the package. Usage: node .ci/build.mjs [directory, default: dist]
 *
 *     dist/       ES modules, for bundlers and for the `rxraft` command
 *     dist/cjs/   the same code as CommonJS, and the types
 *
 * Node.js and Jest load dist/cjs/ for both `import` and `require`. Bundlers load dist/ for both, because they know the
 * export condition "module". So a program never has two copies of a class.
 */
import { build } from "esbuild";
import { chmodSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join, posix } from "node:path";
import ts from "typescript";
import { embeddedModules } from "./embedded-modules.mjs";

const [directory = "dist"] = process.argv.slice(2);
const manifest = JSON.parse(readFileSync("package.json", "utf8"));
const entryPoints = Object.entries(manifest.exports)
  .filter(([key]) => !key.endsWith(".json"))
  .map(([key, conditions]) => entryPointOf(key, conditions));
const command = fileOf(manifest.bin.rxraft);
// The field "browser" replaces files by name, so these files must not become chunks.
const browserFiles = Object.entries(manifest.browser).flat().map(fileOf);

const modules = await bundle(new Set([...entryPoints, command, ...browserFiles]));
rmSync(directory, { recursive: true, force: true });
for (const [file, code] of modules) write(file, code);
chmodSync(join(directory, command), 0o755);

// Each of these modules is one long string, so both formats share one file.
for (const { file, name, code } of await embeddedModules()) {
  write(file, `export { ${name} } from "../cjs/${file}";\n`);
  modules.set(file, code);
}

write("cjs/package.json", '{ "type": "commonjs" }\n');
for (const [file, code] of reachable((file) => modules.get(file))) write(`cjs/${file}`, commonJsOf(code));
writeTypes();

/** Checks one entry of `exports`, and returns its file, such as `core/index.js`. */
function entryPointOf(key, conditions) {
  const file = fileOf(conditions.module ?? conditions.default);
  const expected = JSON.stringify({
    types: `./dist/cjs/${typesOf(file)}`,
    module: `./dist/${file}`,
    default: `./dist/cjs/${file}`,
  });
  if (JSON.stringify(conditions) !== expected) throw new Error(`package.json: set exports["${key}"] to ${expected}`);
  return file;
}

/** Returns the code of each output file. Shared code goes into chunks. Nothing is minified, for the stack traces. */
async function bundle(files) {
  const { outputFiles } = await build({
    entryPoints: [...files].map(sourceOf),
    outbase: "lib",
    outdir: "/dist",
    chunkNames: "chunks/[hash]",
    bundle: true,
    splitting: true,
    format: "esm",
    platform: "node",
    target: "node20",
    packages: "external",
    external: ["*/worker-code.js", "*/dashboard/html.js"],
    write: false,
  });
  return new Map(
    outputFiles.map(({ path, text }) => [fileOf(path.replaceAll("\\", "/")), withClassNames(withoutDocs(text))]),
  );
}

/** The declarations have the docstrings. The comments that name each source file stay. */
function withoutDocs(code) {
  return code.replaceAll(/^ +\/\*\*\s[^]*?\*\/\n?/gm, "");
}

/** esbuild renames a class that refers to itself from `X` to `_X`. Its option `keepNames` would wrap every closure. */
function withClassNames(code) {
  const names = new Set([...code.matchAll(/^var (\w+) = class _\1\b/gm)].map(([, name]) => name));
  return code.replaceAll(/\b_(\w+)/g, (word, name) => (names.has(name) ? name : word));
}

/** Also turns `import()` into `require()`, which Jest needs. esbuild's CommonJS would put every import behind getters. */
function commonJsOf(code) {
  const compilerOptions = { module: ts.ModuleKind.CommonJS, target: ts.ScriptTarget.ES2022 };
  return ts.transpileModule(code, { fileName: "module.js", compilerOptions }).outputText;
}

/** Writes the declarations that users can reach. `npm run typecheck` checks the types. */
function writeTypes() {
  const { config } = ts.readConfigFile("tsconfig.build.json", ts.sys.readFile);
  const { options } = ts.parseJsonConfigFileContent(config, ts.sys, process.cwd());
  const program = ts.createProgram(entryPoints.map(sourceOf), { ...options, emitDeclarationOnly: true, noCheck: true });
  // These references let the types compile in projects whose `lib` has no `AsyncDisposable` or `ErrorOptions`.
  const references = '/// <reference lib="es2022.error" />\n/// <reference lib="esnext.disposable" />\n';
  const declarationsOf = (file) => {
    let types = entryPoints.includes(file) ? references : "";
    const { diagnostics } = program.emit(program.getSourceFile(sourceOf(file)), (_, text) => (types += text));
    if (diagnostics.length > 0) throw new Error(ts.formatDiagnostics(diagnostics, ts.createCompilerHost(options)));
    return types;
  };
  for (const [file, types] of reachable(declarationsOf)) write(`cjs/${typesOf(file)}`, types);
}

/** Yields the entry points and all files that they import, directly or not, each with its text. */
function* reachable(textOf) {
  const files = new Set(entryPoints);
  for (const file of files) {
    const text = textOf(file);
    yield [file, text];
    for (const [, path] of text.matchAll(/\b(?:from |import |import\()"(\.\.?\/[^"]+\.js)"/g))
      files.add(posix.join(posix.dirname(file), path));
  }
}

function fileOf(path) {
  return path.replace(/^.*?\/dist\//, "");
}

function sourceOf(file) {
  return `lib/${file.replace(/\.js$/, ".ts")}`;
}

function typesOf(file) {
  return file.replace(/\.js$/, ".d.ts");
}

function write(file, text) {
  const path = join(directory, file);
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text);
}
