// Puts the whole code of the node's thread into `isolate/worker-code.js` of a build, as one string.
// Usage: node .ci/embed-worker.mjs <directory of the build>
import { buildSync } from "esbuild";
import { writeFileSync } from "node:fs";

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
const code = `export const workerCode = ${JSON.stringify(outputFiles[0].text)};\n`;
writeFileSync(`${process.argv[2]}/isolate/worker-code.js`, code);
