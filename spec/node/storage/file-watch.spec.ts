import { rmSync } from "node:fs";
import timers from "node:timers/promises";
import { FileStorage } from "../../../lib/node/storage/file.js";
import { eventually } from "../../support/eventually.js";
import { temporaryDirectory } from "../../support/file-fixture.js";

test("a storage that has watched its files leaves no timer behind", async () => {
  const path = temporaryDirectory();
  const storage = new FileStorage({ path });
  await storage.open({ clusterId: "shop", nodeId: "a" });
  const { setTimeout } = timers;
  let pending = 0;
  // As with fake timers, the pause of the watch never ends by itself.
  const spy = jest.spyOn(timers, "setTimeout").mockImplementation((ms, value, options) => {
    if (options?.ref !== false) return setTimeout(ms, value, options);
    pending += 1;
    return setTimeout(2 ** 30, value, options).finally(() => (pending -= 1));
  });
  try {
    storage.lossWatch.watchForLoss(jest.fn());
    await eventually(() => pending > 0);
  } finally {
    await storage.close();
    spy.mockRestore();
    rmSync(path, { recursive: true });
  }
  expect(pending).toBe(0);
});
