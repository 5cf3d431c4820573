import { MemoryNetwork, MemoryStorage, openReplicated } from "../../lib/index.js";
import { catchWarnings } from "../support/warnings.js";

test("a pause of the machine during a query raises no warning in a test", async () => {
  using warnings = catchWarnings(/RXRAFT_/);
  const pause = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 100);
  const node = { id: "a", peers: { a: "" }, storage: new MemoryStorage(), transport: new MemoryNetwork().transport() };
  await using store = await openReplicated({ node, initial: 0, reducer: (sum: number) => sum, queries: { pause } });
  expect(await store.query("pause")).toBe("timed-out");
  expect(warnings).toHaveLength(0);
});
