import { mock } from "node:test";

const [dataDir = ""] = process.argv.slice(2);

mock.timers.enable({ apis: ["setInterval"] });
const { openReplicated } = await import("../../../lib/index.js");
mock.timers.reset();
mock.timers.enable();

const node = { id: "a", peers: { a: "127.0.0.1:1" }, listen: "127.0.0.1:0", dataDir };
const store = await openReplicated({ node, initial: 0, reducer: (sum: number, by: number) => sum + by });
await store.dispatch(1);
console.log(store.state.value);
await store.stop();
