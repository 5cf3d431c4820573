import { mock } from "node:test";

/** One test imports rxraft under the mock timers of `node:test`. A later one uses it with real timers. */
const [dataDir = "", isolate] = process.argv.slice(2);

mock.timers.enable();
const { openReplicated } = await import("../../../lib/index.js");
const { openTestStores } = await import("../../../lib/testing/index.js");
mock.timers.reset();

const counter = { initial: 0, reducer: (sum: number, by: number) => sum + by };
const node = { id: "a", peers: { a: "127.0.0.1:1" }, listen: "127.0.0.1:0", dataDir, isolate: isolate === "true" };
const store = await openReplicated({ ...counter, node });
await store.dispatch(1);
const cluster = await openTestStores(counter);
const leader = await cluster.leader();
await leader.dispatch(2);

// Now that rxraft has seen the real timers, it ignores the fake ones.
mock.timers.enable();
await store.dispatch(10);
await leader.dispatch(20);
console.log(store.state.value, leader.state.value);
await store.stop();
await cluster.close();
