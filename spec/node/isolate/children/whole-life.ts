import type { Worker } from "node:worker_threads";
import { waitFor } from "../../../../lib/index.js";
import { openReplicated } from "../../../../lib/open/open.js";

/** Opens and uses an isolated store, then stops it or lets its thread die. The process must exit by itself. */
const [dataDir = "", how] = process.argv.slice(2);
const worker = new Promise<Worker>((resolve) => process.once("worker", resolve));
const store = await openReplicated<number, number>({
  node: { id: "a", peers: { a: "127.0.0.1:1" }, listen: "127.0.0.1:0", dataDir, isolate: true },
  reducer: (sum, by) => sum + by,
  initial: 0,
});
await store.dispatch(2);
await store.dispatch(3);
console.log(`sum ${store.state.value}`);
if (how === "stop") {
  await store.stop();
} else {
  store.node.events.subscribe({ error: (error: Error) => console.log(`${error.name}: ${error.message}`) });
  (await worker).terminate().catch(console.error);
  await waitFor(store.node, ({ runningState }) => runningState === "failed").catch((error: unknown) =>
    console.log((error as Error).name),
  );
}
console.log("the end");
