import { rmSync } from "node:fs";
import { backgroundClock } from "../../../lib/base/real-clock.js";
import { FileStorage } from "../../../lib/node/storage/file.js";
import { eventually } from "../../support/eventually.js";
import { temporaryDirectory } from "../../support/file-fixture.js";

test("a storage that has watched its files leaves no timer behind", async () => {
  const path = temporaryDirectory();
  const storage = new FileStorage({ path });
  await storage.open({ clusterId: "shop", nodeId: "a" });
  const schedule = backgroundClock.schedule.bind(backgroundClock);
  let pending = 0;
  // The pause of the watch never ends by itself.
  const spy = jest.spyOn(backgroundClock, "schedule").mockImplementation((ms, callback) => {
    if (ms === 0) return schedule(ms, callback);
    pending += 1;
    return () => void (pending -= 1);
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
