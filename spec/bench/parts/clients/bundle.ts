import { fileURLToPath } from "node:url";
import { gzipSync } from "node:zlib";
import { entryPointIn } from "../../../support/entry-points.js";
import { type Stage, urlOf } from "../../stage.js";

/** `.ci/smoke.mjs` checks what this bundle consists of. */
export async function bundle({ report, setting }: Stage): Promise<void> {
  const kilobytes = await kilobytesOfConnect(setting.build);
  report.budget("`connect` in a bundle without RxJS, kB gzipped", [kilobytes], { atMost: [41] });
}

/** Minified and gzipped. @param leftOut patterns of imports that don't count. */
export async function kilobytesOfConnect(directory: string, leftOut: readonly string[] = []): Promise<number> {
  const { build } = await import("esbuild");
  const client = fileURLToPath(entryPointIn(urlOf(directory), "rxraft/client"));
  const { outputFiles } = await build({
    stdin: { contents: `export { connect } from ${JSON.stringify(client)};`, resolveDir: "." },
    bundle: true,
    minify: true,
    format: "esm",
    external: ["rxjs", ...leftOut],
    write: false,
  });
  return outputFiles.reduce((sum, { contents }) => sum + gzipSync(contents).length / 1000, 0);
}
