/**
 * The script that the node's thread runs. The build (scripts/embedded-modules.mjs) replaces this string with the
 * bundled source of worker.ts and all its imports. The built package therefore needs no separate file for the worker,
 * so it works with any bundler.
 */
export const workerCode = `import(${JSON.stringify(new URL("./worker.js", import.meta.url))})`;
