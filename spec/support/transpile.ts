import {
  linkSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  utimesSync,
  writeFileSync,
} from "node:fs";
import { dirname, join, relative, resolve } from "node:path";
import { buildSync, transformSync } from "esbuild";
import { defined } from "./defined.js";

const ROOT = resolve(__dirname, "../..");
/** Inside `node_modules`, so that imports of packages resolve as usual. */
const CACHE = join(ROOT, "node_modules/.cache/rxraft-spec");
/** For the one file that the package has only as CommonJS. */
const DEFINE_REQUIRE = 'const require = process.getBuiltinModule("node:module").createRequire(import.meta.url);';

/** JavaScript that a child process or a worker thread can run, made from TypeScript sources. */
export interface Transpiled {
  /** Returns the JavaScript of `source`, a path from the repository's root such as `lib/node/storage/file.ts`. */
  file(source: string): string;
  /** Returns a copy of all files in which `source` has the content `text`. */
  variant(source: string, text: string): Transpiled;
  /** Removes the copy that `variant()` made. The JavaScript of the sources themselves is kept for the next test. */
  dispose(): void;
}

/**
 * Transpiles `entries` (paths from the repository's root) and every file that they import, without type checks.
 * A file is transpiled again only when its source has changed.
 *
 * ```ts
 * const scripts = transpile(['spec/node/storage/append-forever.ts']);
 * spawn(process.execPath, [scripts.file('spec/node/storage/append-forever.ts')]);
 * ```
 */
export function transpile(entries: readonly string[]): Transpiled {
  writeAtomically(join(CACHE, "package.json"), readFileSync(join(ROOT, "package.json"), "utf8"));
  installBundledRxjs(CACHE);

  const sources = new Set(entries.map((entry) => resolve(ROOT, entry)));
  for (const source of sources) for (const imported of importsOf(transpileOnce(source), source)) sources.add(imported); // the loop also visits the files that are added here
  return transpiledIn(CACHE, sources);
}

/**
 * Installs RxJS as one file for the programs in `directory`. The package has over 200 files, so this saves about 0.2 s
 * at each start of a process.
 */
export function installBundledRxjs(directory: string): void {
  const source = join(ROOT, "node_modules/rxjs/dist/esm/index.js");
  const target = join(directory, "node_modules/rxjs/index.js");
  const { mtime } = statSync(source);
  if (isUpToDate(target, mtime)) return;

  const { outputFiles } = buildSync({ entryPoints: [source], bundle: true, format: "esm", write: false });
  writeAtomically(join(dirname(target), "package.json"), JSON.stringify({ type: "module", exports: "./index.js" }));
  writeAtomically(target, defined(outputFiles[0]).text, mtime);
}

function transpiledIn(directory: string, sources: ReadonlySet<string>): Transpiled {
  return {
    file: (source) => javaScriptOf(directory, resolve(ROOT, source)),
    variant: (changed, text) => {
      const copy = mkdtempSync(join(CACHE, "variant-")); // where it finds the bundled RxJS
      linkSync(join(directory, "package.json"), join(copy, "package.json"));
      for (const source of sources) {
        const target = javaScriptOf(copy, source);
        mkdirSync(dirname(target), { recursive: true });
        if (source === resolve(ROOT, changed)) writeFileSync(target, javaScriptFrom(source, text));
        else linkSync(javaScriptOf(directory, source), target);
      }
      return transpiledIn(copy, sources);
    },
    dispose: () => {
      if (directory !== CACHE) rmSync(directory, { recursive: true, force: true });
    },
  };
}

/** Returns the JavaScript of one source file. */
function transpileOnce(source: string): string {
  const target = javaScriptOf(CACHE, source);
  const { mtime } = statSync(source);
  if (isUpToDate(target, mtime)) return readFileSync(target, "utf8");

  const code = javaScriptFrom(source, readFileSync(source, "utf8"));
  writeAtomically(target, code, mtime);
  return code;
}

/** A cached file is up to date if it has its source's modification time. */
function isUpToDate(file: string, sourceModifiedAt: Date): boolean {
  return statSync(file, { throwIfNoEntry: false })?.mtime.getTime() === sourceModifiedAt.getTime();
}

/** Test files run in parallel, so another process may read or write the same file right now. */
function writeAtomically(file: string, text: string, modifiedAt = new Date()): void {
  mkdirSync(dirname(file), { recursive: true });
  const unfinished = `${file}.${process.pid}`;
  writeFileSync(unfinished, text);
  utimesSync(unfinished, modifiedAt, modifiedAt);
  renameSync(unfinished, file);
}

function javaScriptFrom(source: string, text: string): string {
  const tsconfigRaw = readFileSync(join(ROOT, "tsconfig.json"), "utf8");
  // Docstrings must go, because `importsOf` would find the imports in their examples.
  const banner = source.endsWith("prometheus-clients.ts") ? DEFINE_REQUIRE : "";
  const { code } = transformSync(text, { sourcefile: source, loader: "ts", banner, tsconfigRaw });
  return code.replaceAll(/^ +\/\*\*\s[^]*?\*\//gm, "");
}

function importsOf(code: string, source: string): string[] {
  return [...code.matchAll(/\b(?:from|import|new URL)\s*\(?\s*(['"])(\.{1,2}\/[^'"]+\.js)\1/g)].map(([, , name = ""]) =>
    resolve(dirname(source), name.replace(/\.js$/, ".ts")),
  );
}

function javaScriptOf(directory: string, source: string): string {
  return join(directory, relative(ROOT, source).replace(/\.ts$/, ".js"));
}
