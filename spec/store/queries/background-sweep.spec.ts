import { BackgroundSweep } from "../../../lib/store/queries/background-sweep.js";
import { ManualClock } from "../../support/manual-clock.js";

function sweepOf(length: number, visitMs = 1) {
  const clock = new ManualClock();
  const items = Array.from({ length }, (_, item) => item);
  const visited: number[] = [];
  const sweep = new BackgroundSweep(
    clock,
    () => items,
    (item) => {
      visited.push(item);
      clock.block(visitMs);
    },
  );
  return { clock, items, visited, sweep };
}

describe("a background sweep", () => {
  it("visits each item once for requests that come together, and then sets no timer", async () => {
    const { clock, items, visited, sweep } = sweepOf(10);
    sweep.request();
    await clock.advance(49);
    sweep.request();
    expect(visited).toEqual([]);
    await clock.advance(1_000);
    expect([visited, clock.pendingTimers]).toEqual([items, 0]);
  });

  it("frees the thread after 2 ms, and makes another pass for a request that comes meanwhile", async () => {
    const { clock, items, visited, sweep } = sweepOf(10);
    sweep.request();
    await clock.advance(60);
    expect(visited).toEqual([0, 1]);
    sweep.request();
    await clock.advance(1_000);
    expect(visited).toEqual([...items, ...items]);
  });

  it.each([
    [100, 1],
    [1, 20],
  ])(
    "reaches all of %d items of %d ms under constant requests, in a twentieth of the time",
    async (length, visitMs) => {
      const { clock, items, visited, sweep } = sweepOf(length, visitMs);
      for (const end = clock.now() + 4_000; clock.now() < end; await clock.advance(10)) sweep.request();
      expect(visited.slice(0, length)).toEqual(items);
      expect(visited.length * visitMs).toBeGreaterThan(180);
      expect(visited.length * visitMs).toBeLessThanOrEqual(200);
    },
  );

  it("goes on ten seconds after a long pause of the process", async () => {
    const { clock, visited, sweep } = sweepOf(2, 3_600_000);
    sweep.request();
    await clock.advance(50);
    await clock.advance(10_000);
    expect(visited).toEqual([0, 1]);
  });

  it("leaves no timer when a visit cancels it", async () => {
    const clock = new ManualClock();
    const visit = jest.fn((): void => sweep.cancel());
    const sweep = new BackgroundSweep(clock, () => [1, 2], visit);
    sweep.request();
    await clock.advance(50);
    expect([visit.mock.calls.length, clock.pendingTimers]).toEqual([1, 0]);
  });
});
