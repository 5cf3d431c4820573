import { mock } from "node:test";
import { openReplicated } from "../../../../lib/index.js";

/** Opens its first store under the mock timers of `node:test`, and a second one after them. */
const [dataDir = "", isolate] = process.argv.slice(2);

async function addOne(): Promise<void> {
  const store = await openReplicated<number, number>({
    node: { id: "a", peers: { a: "127.0.0.1:1" }, listen: "127.0.0.1:0", dataDir, isolate: isolate === "true" },
    reducer: (sum, by) => sum + by,
    initial: 0,
  });
  await store.dispatch(1);
  console.log(`sum ${store.state.value}`);
  await store.stop();
}

mock.timers.enable();
await addOne();
mock.timers.reset();
await addOne();
