import * as rxraft from "rxraft";
import { openTestStores } from "rxraft/testing";

test("durable nodes run", () => require("./service.cjs").checkService(rxraft));

test("await using closes the test cluster", async () => {
  let store: rxraft.ReplicatedStore<number, number>;
  {
    await using cluster = await openTestStores({ reducer: (sum, by: number) => sum + by, initial: 0 });
    store = await cluster.leader();
  }
  expect(store.node.metrics.value.runningState).toBe("stopped");
});
