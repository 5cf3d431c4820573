// The build bundles each module format by itself. A simulation must give the same digest in both formats.
const assert = require("node:assert/strict");
const { dirname, join } = require("node:path");
const { pathToFileURL } = require("node:url");

async function* chunksOf(text) {
  yield Buffer.from(text);
}

async function textOf(chunks) {
  let text = "";
  for await (const chunk of chunks) text += Buffer.from(chunk);
  return text;
}

const machine = {
  create() {
    let sum = 0;
    return {
      apply: (batch) => batch.map(({ command }) => (sum += command)),
      snapshot: () => chunksOf(String(sum)),
      restore: async (chunks) => void (sum = Number(await textOf(chunks))),
      reset: () => void (sum = 0),
    };
  },
  nextCommand: (dice) => dice.whole(1, 9),
};

const modules = pathToFileURL(join(dirname(require.resolve("rxraft")), "../testing/index.js"));
void import(modules).then(async (esm) => {
  for (const seed of [1, 2, 3]) {
    const { digest } = await require("rxraft/testing").simulate({ seed, turns: 500, machine });
    assert.equal(digest, (await esm.simulate({ seed, turns: 500, machine })).digest);
  }
  console.log("passed");
});
