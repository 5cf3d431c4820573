import { settled, VirtualClock } from "../../lib/testing/virtual-clock.js";

describe("VirtualClock", () => {
  test("callbacks run in the order of their times; callbacks with equal times run in the order of the calls", async () => {
    const clock = new VirtualClock();
    const ran: string[] = [];
    for (const [name, delayMs] of [
      ["c", 5],
      ["a", 1],
      ["d", 5],
      ["b", 2.5],
    ] as const)
      clock.schedule(delayMs, () => ran.push(`${name} at ${clock.now()}`));
    await clock.advance(10);
    expect(ran).toEqual(["a at 1", "b at 2.5", "c at 5", "d at 5"]);
    expect(clock.now()).toBe(10);
  });

  test("a delay that is negative or not a number counts as 0", async () => {
    const clock = new VirtualClock();
    const ran: string[] = [];
    for (const delayMs of [5, NaN, 1, -1]) clock.schedule(delayMs, () => ran.push(`${delayMs} at ${clock.now()}`));
    await clock.advance(10);
    expect(ran).toEqual(["NaN at 0", "-1 at 0", "1 at 1", "5 at 5"]);
  });

  test("time and wall time change only when the clock is advanced", async () => {
    const clock = new VirtualClock({ wallTimeAtStart: 1_000_000 });
    await settled();
    expect([clock.now(), clock.wallTime()]).toEqual([0, 1_000_000]);
    await clock.advance(1.5);
    expect([clock.now(), clock.wallTime()]).toEqual([1.5, 1_000_001.5]);
  });

  test("a cancelled callback does not run", async () => {
    const clock = new VirtualClock();
    const ran: string[] = [];
    const cancel = clock.schedule(1, () => ran.push("cancelled"));
    clock.schedule(1, () => ran.push("kept"));
    cancel();
    await clock.advance(2);
    expect(ran).toEqual(["kept"]);
    expect(clock.nextAt).toBe(Infinity);
  });

  test("yield runs its callback at the same time, after the other callbacks that are due", async () => {
    const clock = new VirtualClock();
    const ran: string[] = [];
    clock.schedule(3, () => {
      clock.yield(() => ran.push(`yielded at ${clock.now()}`));
      ran.push("first");
    });
    clock.schedule(3, () => ran.push("second"));
    await clock.advance(3);
    expect(ran).toEqual(["first", "second", "yielded at 3"]);
  });

  test("promises are settled before the next callback runs", async () => {
    const clock = new VirtualClock();
    const ran: string[] = [];
    clock.schedule(
      1,
      () =>
        void Promise.resolve()
          .then(() => Promise.resolve())
          .then(() => ran.push("promised")),
    );
    clock.schedule(1, () => ran.push("next"));
    await clock.advance(1);
    expect(ran).toEqual(["promised", "next"]);
  });

  test("with a granularity, callbacks run only at its multiples", async () => {
    const clock = new VirtualClock({ granularityMs: 5 });
    const ran: number[] = [];
    for (const delayMs of [0, 1, 5, 5.1]) clock.schedule(delayMs, () => ran.push(clock.now()));
    await clock.advance(20);
    expect(ran).toEqual([0, 5, 5, 10]);
  });

  test("a thousand callbacks run in the order of their times, not in the order of the calls", async () => {
    const clock = new VirtualClock();
    const ran: number[] = [];
    for (let i = 0; i < 1000; i += 1) clock.schedule((i * 7919) % 1000, () => ran.push(clock.now()));
    while (clock.runNext());
    expect(ran).toEqual(Array.from({ length: 1000 }, (_, i) => i));
  });
});

test.each([-5, NaN, Infinity, "5" as unknown as number])("a virtual clock refuses to advance by %d ms", async (ms) => {
  await expect(new VirtualClock().advance(ms)).rejects.toThrow("a finite number from 0");
});

test("a virtual clock never moves backwards when two calls of advance overlap", async () => {
  const clock = new VirtualClock();
  await Promise.all([clock.advance(1000), clock.advance(10)]);
  expect(clock.now()).toBe(1000);
});
