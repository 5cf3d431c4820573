import { resolve } from "node:path";
import { rolldown } from "rolldown";
import { bundlePage } from "./page.mjs";

/** Returns the modules that the build replaces. Each exports a whole program as one string. */
export async function embeddedModules() {
  return [
    { file: "node/isolate/worker-code.js", name: "workerCode", text: await bundleWorker() },
    {
      file: "ops/dashboard/html.js",
      name: "dashboardHtml",
      text: await bundlePage("rxraft", ["lib/ops/dashboard/main.ts"]),
    },
  ];
}

export async function bundleWorker() {
  const build = await rolldown({
    input: "lib/node/isolate/worker.ts",
    platform: "node",
    tsconfig: "tsconfig.json",
    // Only the ES modules of RxJS let the bundler leave out the operators that are not used.
    resolve: { alias: { rxjs: resolve("node_modules/rxjs/dist/esm/index.js") } },
  });
  const { output } = await build.generate({ format: "cjs", strict: true, comments: false });
  await build.close();
  const notice = "RxJS and crc-32 (Apache License 2.0), and of @exodus/bytes and fastest-levenshtein (MIT License)";
  return `/*! Contains parts of ${notice}. */\n${output[0].code}`;
}
