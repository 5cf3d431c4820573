// Puts the code of the node's thread and the dashboard into an unbundled build.
// Usage: node scripts/embed.mjs <directory of the build>
import { writeFileSync } from "node:fs";
import { embeddedModules } from "./embedded-modules.mjs";
import { sourceOf } from "./sources.mjs";

for (const { file, name, text } of await embeddedModules())
  writeFileSync(`${process.argv[2]}/${sourceOf(file)}`, `export const ${name} = ${JSON.stringify(text)};\n`);
