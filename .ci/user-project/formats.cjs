// The build bundles each module format by itself. A simulation must give the same digest in both formats.
const assert = require("node:assert/strict");
const { dirname, join } = require("node:path");
const { pathToFileURL } = require("node:url");

const modules = pathToFileURL(join(dirname(require.resolve("rxraft")), "../testing/index.js"));
void import(modules).then(async (esm) => {
  for (const seed of [1, 2, 3]) {
    const { digest } = await require("rxraft/testing").simulate({ seed, turns: 500 });
    assert.equal(digest, (await esm.simulate({ seed, turns: 500 })).digest);
  }
  console.log("passed");
});
