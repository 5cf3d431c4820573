import { resolve } from "node:path";
import { gzipSync } from "node:zlib";
import type { Stage } from "../../stage.js";

/** `.ci/smoke.mjs` checks what this bundle consists of. */
export async function bundle({ report, setting }: Stage): Promise<void> {
  const { build } = await import("esbuild");
  const client = resolve(setting.build, "client/index.js");
  const { outputFiles } = await build({
    stdin: { contents: `export { connect } from ${JSON.stringify(client)};`, resolveDir: "." },
    bundle: true,
    minify: true,
    format: "esm",
    external: ["rxjs"],
    write: false,
  });
  const kilobytes = outputFiles.map(({ contents }) => gzipSync(contents).length / 1000);
  report.budget("`connect` in a bundle without RxJS, kB gzipped", kilobytes, { atMost: [25] });
}
