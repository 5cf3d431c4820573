import { Random } from "../../../lib/core/random.js";
import { AsyncSliceLength, SliceLength } from "../../../lib/node/engine/slice-length.js";
import { SEED } from "../../support/seed.js";

/** Works off a queue that grows by `perSecond`, and returns the slices. */
function work(msOf: (commands: number, slice: number) => number, perSecond: number) {
  const [blocking, waiting] = [new SliceLength(), new AsyncSliceLength()];
  let queue = 1;
  return Array.from({ length: 200 }, (_, slice) => {
    const commands = Math.min(blocking.length, waiting.length, Math.ceil(queue));
    const isCut = commands < Math.min(blocking.length, Math.ceil(queue));
    const ms = msOf(commands, slice);
    blocking.measure(commands, 0);
    waiting.measure(commands, ms);
    queue = Math.max(0, queue - commands) + (perSecond * ms) / 1_000;
    return { commands, ms, isCut };
  });
}

const longestMs = (slices: readonly { ms: number }[]) => Math.max(...slices.map(({ ms }) => ms));
const seeds = Array.from({ length: 20 }, (_, at) => SEED + at);

describe("the slices of an async apply", () => {
  test.each(seeds)("last a second, or hold two commands, if each command takes time (seed %d)", (seed) => {
    const random = new Random(seed);
    const eachMs = 2_000 ** random.next();
    const slices = work((commands) => commands * eachMs, ((1.5 + 4 * random.next()) * 1_000) / eachMs);
    expect(longestMs(slices.slice(20))).toBeLessThanOrEqual(Math.max(1_000, 2 * eachMs));
  });

  test("get short again after calls that took very long", () => {
    const slices = work((commands, slice) => (slice < 6 ? 30_000 : 100 * commands), 30);
    expect(longestMs(slices.slice(10))).toBeLessThanOrEqual(1_000);
  });

  test.each(seeds)("are not cut if each call takes up to 5 s, even if it was quick before (seed %d)", (seed) => {
    const random = new Random(seed);
    const callMs = 200 + 3_000 * random.next();
    const slices = work((_, slice) => (slice < 50 ? 20 : callMs * (0.55 + 0.9 * random.next())), 1_000);
    expect(slices.filter(({ isCut }) => isCut)).toEqual([]);
  });

  test("are cut at most once if each call takes longer than that", () => {
    const cuts = (quickSlices: number) =>
      work((_, slice) => (slice < quickSlices ? 20 : 8_000), 100).filter(({ isCut }) => isCut).length;
    expect([cuts(0), cuts(50)]).toEqual([0, 1]);
  });
});
