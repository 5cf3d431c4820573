// A store with default options keeps its state across a restart. Usage: node store.mjs <address> <directory>
import assert from "node:assert/strict";
import { openReplicated } from "rxraft";

const [address, dataDir] = process.argv.slice(2);

for (const sum of [7, 14]) {
  const node = { id: "a", peers: { a: address }, dataDir };
  const store = await openReplicated({ node, reducer: (total, by) => total + by, initial: 0 });
  await store.dispatch(7);
  assert.equal(await store.read(), sum);
  await store.stop();
}
console.log("passed");
