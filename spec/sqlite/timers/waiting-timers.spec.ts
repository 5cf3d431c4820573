import { StorageFullError } from "../../../lib/index.js";
import { WaitingTimers } from "../../../lib/sqlite/timers/waiting-timers.js";

describe("a thousand timers that wait for room", () => {
  const PURGE = 1_000;
  const rowids = Array.from({ length: PURGE + 1 }, (_, at) => at);

  function nextBatch(change: { now?: number; growthBytes?: number }) {
    const world = { now: 0, growthBytes: 0 };
    const timers = new WaitingTimers({ now: () => world.now }, () => ({
      growthBytes: world.growthBytes,
      workBytes: 0,
    }));
    for (const rowid of rowids.slice(0, -1))
      timers.attempt(rowid, () => {
        throw new StorageFullError("no room");
      });
    Object.assign(world, change);
    return timers.next((count) => rowids.slice(0, count), 4);
  }

  it("are retried in large batches, after a later timer that was never tried", () => {
    expect(nextBatch({ now: 60_000 })).toEqual([PURGE, ...rowids.slice(0, 61)]);
  });

  it("come first again once there is room", () => {
    expect(nextBatch({ growthBytes: 1e9 })).toEqual(rowids.slice(0, 62));
  });
});
