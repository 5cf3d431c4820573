// A chunk must not use another chunk of its cycle while it loads: it would get `undefined`, and Node.js would warn.
// If this check fails, move the use of the property that the warning names into a function.
const { readdirSync } = require("node:fs");
const { dirname, join } = require("node:path");

const directory = join(dirname(require.resolve("rxraft")), "chunks");
process.on("warning", () => (process.exitCode = 1));
for (const chunk of readdirSync(directory)) {
  for (const file of Object.keys(require.cache)) if (file.startsWith(dirname(directory))) delete require.cache[file];
  require(join(directory, chunk));
}
console.log("passed");
