// The checks that every tool must pass. `imported` is the result of that tool's `import`.
const { Observable } = require("rxjs");
const required = require("rxraft");
const { MemoryStorage } = require("rxraft/storage/memory");
const { openTestStores } = require("rxraft/testing");

// esbuild's ES modules can't `require` a module of Node.js.
const assert = process.getBuiltinModule("node:assert/strict");
const { mkdtempSync } = process.getBuiltinModule("node:fs");

const counter = { reducer: (sum, { by }) => sum + by, initial: 0 };

exports.checkService = async (imported) => {
  assert.equal(imported.RaftError, required.RaftError);
  assert.equal(imported.MemoryStorage, MemoryStorage);

  // The first run has a thread of its own. The second run has none, and reads the snapshot of the first.
  const node = { id: "a", peers: { a: "127.0.0.1:1" }, listen: "127.0.0.1:0", dataDir: mkdtempSync("data-") };
  for (const [options, sum] of [
    [node, 7],
    [{ ...node, isolate: false }, 14],
  ]) {
    const store = await imported.openReplicated({ ...counter, node: options });
    await store.dispatch({ by: 7, at: new Date(), bytes: new TextEncoder().encode("text") });
    assert.equal(store.state.value, sum);
    assert.ok(store.node.events instanceof Observable);
    await assert.rejects(store.node.transferLeadership("nobody"), required.TransferError);
    await store.node.takeSnapshot();
    await store[Symbol.asyncDispose]();
    await assert.rejects(store.node.read(), required.StoppedError);
  }

  const cluster = await openTestStores(counter);
  assert.ok((await cluster.leader()).node.events instanceof Observable);
  assert.throws(() => cluster.member("nobody"), required.ConfigError);
  await cluster.close();
  return "passed";
};
