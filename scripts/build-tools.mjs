// Compiles lib/ and spec/ file by file into .build/, from where the benchmark, the simulator and `npm start` run.
import { writeFileSync } from "node:fs";
import { build } from "esbuild";
import { embeddedModules } from "./embedded-modules.mjs";

await build({
  entryPoints: ["lib/**/*.ts", "spec/**/*.ts"],
  outdir: ".build",
  outbase: ".",
  format: "esm",
  logLevel: "warning",
});
// The code of the node's thread, and the dashboard.
for (const { file, name, text } of await embeddedModules())
  writeFileSync(`.build/lib/${file}`, `export const ${name} = ${JSON.stringify(text)};\n`);
