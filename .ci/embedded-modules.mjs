import { buildSync } from "esbuild";
import { bundlePage } from "./page.mjs";

/** Returns the modules that the build replaces. Each exports a whole program as one string. */
export async function embeddedModules() {
  return [
    moduleOf("isolate/worker-code.js", "workerCode", bundleWorker()),
    moduleOf("dashboard/html.js", "dashboardHtml", await bundlePage("rxraft", ["lib/dashboard/main.ts"])),
  ];
}

function moduleOf(file, name, text) {
  return { file, name, code: `export const ${name} = ${JSON.stringify(text)};\n` };
}

export function bundleWorker() {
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
  return outputFiles[0].text;
}
