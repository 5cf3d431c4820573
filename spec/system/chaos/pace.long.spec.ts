import { pause } from "../../../lib/base/waits.js";
import { VirtualClock } from "../../../lib/testing/index.js";
import { burstCalls, loadToShare, Pace } from "./pace.js";

/** Four callers, whose calls each take `callMs`. */
function workload(clock: VirtualClock, callMs: number) {
  const stopping = new AbortController();
  const load = { pace: new Pace(clock), calls: 0, callMs, isAnswered: true, [Symbol.dispose]: () => stopping.abort() };
  const call = async (): Promise<void> => {
    while (!stopping.signal.aborted) {
      await pause(load.callMs, clock, stopping.signal);
      load.calls += 1;
      await load.pace.after(load.isAnswered, stopping.signal);
    }
  };
  for (let callers = 0; callers < 4; callers += 1) void call();
  return load;
}

async function callsInASecond(clock: VirtualClock, load: { calls: number }): Promise<number> {
  const before = load.calls;
  await clock.advance(1000);
  return load.calls - before;
}

describe("the load of a run", () => {
  it("is a share of what each workload reaches without a pause", async () => {
    const clock = new VirtualClock();
    using fast = workload(clock, 10);
    using slow = workload(clock, 100);
    const measuring = loadToShare({ fast: fast.pace, slow: slow.pace }, 0.25, clock);
    await clock.advance(10_000);
    expect(await measuring).toEqual({ fast: 400, slow: 40 });
    expect([await callsInASecond(clock, fast), await callsInASecond(clock, slow)]).toEqual([100, 10]);
  });

  it("doesn't make up for the calls that a fault has prevented", async () => {
    const clock = new VirtualClock();
    using load = workload(clock, 10);
    load.pace.callsPerSecond = 100;
    load.callMs = 5000;
    await clock.advance(1000);
    load.callMs = 10;
    await clock.advance(4100);
    expect(await callsInASecond(clock, load)).toBe(100);
  });

  it("can't be measured if every call fails", async () => {
    const clock = new VirtualClock();
    using load = workload(clock, 100);
    load.isAnswered = false;
    const refusal = expect(loadToShare({ keys: load.pace }, 0.5, clock)).rejects.toThrow('no call of "keys"');
    await Promise.all([refusal, clock.advance(10_000)]);
  });

  it("has bursts that exceed the measured capacity, however high it is", () => {
    expect([5, 1000, 50_000].map(burstCalls)).toEqual([10_000, 10_000, 500_000]);
  });
});
