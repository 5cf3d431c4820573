import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { openTestStores } from "../../lib/testing/index.js";
import { eventually } from "../support/eventually.js";

setFlagsFromString("--expose-gc");
const collectGarbage = runInNewContext("gc") as () => void;

const COUNTER = { initial: 0, reducer: (count: number, step: number) => count + step };

describe("a stopped client of a test cluster", () => {
  it.each([true, false])("is collected (state: %s)", async (state) => {
    await using cluster = await openTestStores(COUNTER);
    const useClient = async (): Promise<WeakRef<object>> => {
      await using client = await cluster.connect({ state });
      await client.dispatch(1);
      return new WeakRef(client);
    };
    const clients = [await useClient(), await useClient()];
    // Work that is under way may hold a client for a moment, and a WeakRef holds its target until the end of the task.
    await eventually(() => (collectGarbage(), clients.every((client) => client.deref() === undefined)));
    expect(clients.map((client) => client.deref() === undefined)).toEqual([true, true]);
  });

  it("keeps its default name to itself, and may still be cut off", async () => {
    await using cluster = await openTestStores(COUNTER);
    const first = await cluster.connect();
    await first.stop();
    cluster.cutOff(first);
    const names = new Set<string>();
    await cluster.connect({ reporter: ({ nodeId }) => void names.add(nodeId) });
    await cluster.advance(100);
    expect([...names]).toEqual(["client 2"]);
  });
});
