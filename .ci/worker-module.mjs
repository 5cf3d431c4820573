import { buildSync } from "esbuild";

/** Returns the module that replaces lib/isolate/worker-code.ts: the whole code of the node's thread, as one string. */
export function workerModule() {
  const { outputFiles } = buildSync({
    entryPoints: ["lib/isolate/worker.ts"],
    bundle: true,
    platform: "node",
    target: "node20",
    // Only the ES modules of RxJS let esbuild leave out the operators that are not used.
    alias: { rxjs: "./node_modules/rxjs/dist/esm/index.js" },
    banner: { js: "/*! Contains parts of RxJS (https://rxjs.dev), under the Apache License 2.0. */" },
    // Names stay: stack traces must be readable.
    minifyWhitespace: true,
    lineLimit: 200,
    write: false,
  });
  return `export const workerCode = ${JSON.stringify(outputFiles[0].text)};\n`;
}
