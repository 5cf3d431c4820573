/**
 * The script that the node's thread runs. In the built package, this string holds the bundled source of worker.ts and
 * all its imports instead (.ci/embedded-modules.mjs). The package thus never loads the worker from a file, and works
 * with any bundler.
 */
export const workerCode = `import(${JSON.stringify(new URL("./worker.js", import.meta.url))})`;
