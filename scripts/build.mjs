/**
 * Builds the package. Usage: node scripts/build.mjs [directory, default: dist]
 *
 *     dist/       ES modules, for bundlers and for the `rxraft` command
 *     dist/cjs/   the same code as CommonJS, and the types
 *
 * Node.js and Jest load dist/cjs/ for both `import` and `require`. Bundlers load dist/ for both, because they know the
 * export condition "module". So a program never has two copies of a class.
 *
 * Rolldown bundles the code, TypeScript 7 writes the declarations, and Rollup bundles them. Nothing is minified but the
 * embedded modules. A chunk has the name of its largest source file.
 */
import { execFileSync } from "node:child_process";
import { chmodSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { rolldown } from "rolldown";
import { rollup } from "rollup";
import { dts } from "rollup-plugin-dts";
import { chunkNames, withPlainBindings } from "./chunks.mjs";
import { embeddedModules } from "./embedded-modules.mjs";

const PACKAGES = /^(node:|@|[\w-]+(\/|$))/;
const OUTPUT = { minifyInternalExports: false, hoistTransitiveImports: false };

const [directory = "dist"] = process.argv.slice(2);
const manifest = JSON.parse(readFileSync("package.json", "utf8"));
const entryPoints = Object.entries(manifest.exports)
  .filter(([key]) => !key.endsWith(".json"))
  .map(([key, conditions]) => entryPointOf(key, conditions));
const command = fileOf(manifest.bin.rxraft);
// The field "browser" replaces files by name, so these files must not become chunks.
const browserFiles = Object.entries(manifest.browser).flat().map(fileOf);

rmSync(directory, { recursive: true, force: true });
const exportedValues = await writeCode();
await writeTypes(exportedValues);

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

/** Writes both formats, and returns the names that each file exports. */
async function writeCode() {
  const library = [...entryPoints, ...browserFiles];
  const imports = new Map();
  const plugins = [{ name: "imports", moduleParsed: ({ id, importedIds }) => void imports.set(id, importedIds) }];
  const names = chunkNames(await bundle([...library, command], {}, plugins), imports);
  const groups = [{ name: (id) => names.get(id), debugName: "small chunks" }];
  const codeSplitting = { groups, includeDependenciesRecursively: false };

  const modules = await bundle([...library, command], { codeSplitting });
  for (const { fileName, code } of modules) write(fileName, code);
  chmodSync(join(directory, command), 0o755);

  // Jest needs `require()` instead of `import()`.
  const commonJs = { codeSplitting, format: "cjs", dynamicImportInCjs: false, esModule: true, strict: true };
  const chunks = await bundle(library, commonJs);
  for (const chunk of chunks) write(`cjs/${chunk.fileName}`, withPlainBindings(chunk, chunks));
  write("cjs/package.json", '{ "type": "commonjs" }\n');

  // Each of these modules is one long string, so both formats share one file.
  for (const { file, name, text } of await embeddedModules()) {
    write(file, `export { ${name} } from "../cjs/${file}";\n`);
    write(`cjs/${file}`, `exports.${name} = ${JSON.stringify(text)};\n`);
  }
  return new Map(modules.map(({ fileName, exports }) => [fileName, exports]));
}

async function bundle(files, options, plugins = []) {
  const build = await rolldown({
    input: inputOf(files, (file) => `./lib/${file.replace(/\.js$/, ".ts")}`),
    external: [PACKAGES, /\/worker-code\.js$/, /\/dashboard\/html\.js$/],
    platform: "node",
    tsconfig: "tsconfig.json",
    preserveEntrySignatures: "allow-extension",
    // This option would move chunks into entry points, and not the same chunks in both formats.
    experimental: { chunkOptimization: false },
    plugins,
  });
  // The declarations have the docstrings. The comments that name each source file stay.
  const { output } = await build.generate({
    ...OUTPUT,
    chunkFileNames: "chunks/[name].js",
    comments: false,
    ...options,
  });
  await build.close();
  return output;
}

/** Writes the declarations that users can reach. `npm run typecheck` checks the types. */
async function writeTypes(exportedValues) {
  const declarations = mkdtempSync(join(tmpdir(), "rxraft-types-"));
  process.on("exit", () => rmSync(declarations, { recursive: true, force: true }));
  const flags = ["-p", "tsconfig.build.json", "--emitDeclarationOnly", "--noCheck", "--outDir", declarations];
  execFileSync(process.execPath, ["node_modules/typescript-7/bin/tsc", ...flags], { stdio: "inherit" });

  const input = inputOf(entryPoints, (file) => join(declarations, typesOf(file)));
  // The plugin lists the types that no entry point exports. They are internal on purpose.
  const onwarn = (warning, print) => warning.message.includes("private shared type exports") || print(warning);
  const build = await rollup({ input, external: PACKAGES, plugins: [dts()], onwarn });
  // These references let the types compile in projects whose `lib` has no `AsyncDisposable` or `ErrorOptions`.
  const references = '/// <reference lib="es2022.error" />\n/// <reference lib="esnext.disposable" />\n';
  const { output } = await build.generate({ ...OUTPUT, chunkFileNames: "types/[name].ts" });
  for (const { name, fileName, code, isEntry } of output)
    write(`cjs/${fileName}`, isEntry ? references + withTypeExports(code, exportedValues.get(`${name}.js`)) : code);
}

/** The plugin drops `type` from the export of a class. Users could then import a value that doesn't exist. */
function withTypeExports(declarations, values) {
  const mark = (item) => (values.includes(item.split(" ").at(-1)) ? item : `type ${item}`);
  return declarations.replaceAll(/(?<=^export { ).+(?= })/gm, (items) => items.split(", ").map(mark).join(", "));
}

/** Maps the name of each output file, without its extension, to the path of its source. */
function inputOf(files, sourceOf) {
  return Object.fromEntries(files.map((file) => [file.replace(/\.js$/, ""), sourceOf(file)]));
}

function fileOf(path) {
  return path.replace(/^.*?\/dist\//, "");
}

function typesOf(file) {
  return file.replace(/\.js$/, ".d.ts");
}

function write(file, text) {
  const path = join(directory, file);
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text);
}
