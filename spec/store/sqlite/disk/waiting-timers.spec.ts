import { StorageFullError } from "../../../../lib/index.js";
import { WaitingTimers } from "../../../../lib/store/sqlite/effects/waiting-timers.js";

describe("a thousand timers that wait for room", () => {
  const names = [...Array.from({ length: 1_000 }, (_, at) => `grow ${at}`), "purge"];

  function nextBatch(change: { now?: number; growthBytes?: number }) {
    const world = { now: 0, growthBytes: 0 };
    const timers = new WaitingTimers({ now: () => world.now }, () => ({
      growthBytes: world.growthBytes,
      workBytes: 0,
    }));
    for (const name of names.slice(0, -1))
      timers.attempt(name, () => {
        throw new StorageFullError("no room");
      });
    Object.assign(world, change);
    return timers.next((count) => names.slice(0, count), 4);
  }

  it("are retried in large batches, after a later timer that was never tried", () => {
    expect(nextBatch({ now: 60_000 })).toEqual(["purge", ...names.slice(0, 61)]);
  });

  it("come first again once there is room", () => {
    expect(nextBatch({ growthBytes: 1e9 })).toEqual(names.slice(0, 62));
  });
});
