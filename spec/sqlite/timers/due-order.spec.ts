import { DueOrder } from "../../../lib/sqlite/timers/due-order.js";
import { Dice } from "../../../lib/testing/simulation/plan.js";
import { defined } from "../../support/defined.js";

describe("the order of a database's timers", () => {
  it.each([
    ["rising times", (_: Dice, step: number) => step],
    ["falling times", (_: Dice, step: number) => -step],
    ["one time", () => 7],
    ["a few times", (dice: Dice) => dice.whole(0, 5)],
    ["scattered times", (dice: Dice) => dice.whole(0, 1e6) / 8],
  ])("is that of a stable sort, while it grows and shrinks, with %s", (_, timeOf) => {
    const dice = new Dice(1, "timers");
    const order = new DueOrder();
    const timers: { time: number; rowid: number }[] = [];
    for (let step = 1; step <= 3_000 || timers.length > 0; step += 1) {
      if (timers.length === 0 || dice.whole(0, 9) < (step <= 3_000 ? 9 : 1)) {
        // A will that becomes due has an old rowid.
        const timer = { time: timeOf(dice, step), rowid: step % 10 === 0 ? -step : step };
        order.add(timer.time, timer.rowid);
        timers.push(timer);
      } else {
        const { time, rowid } = defined(timers.splice(dice.whole(0, timers.length - 1), 1)[0]);
        expect([order.delete(time, rowid), order.delete(time, rowid)]).toEqual([true, false]);
      }
      if (step % 200 !== 0) continue;
      const sorted = timers.toSorted((a, b) => a.time - b.time);
      const now = sorted[sorted.length >> 1]?.time ?? 0;
      expect(order.firstTime).toBe(sorted[0]?.time ?? Infinity);
      expect(order.due(Infinity, Infinity)).toEqual(sorted.map(({ rowid }) => rowid));
      expect(order.due(now, 700)).toEqual(
        sorted.flatMap(({ time, rowid }) => (time <= now ? rowid : [])).slice(0, 700),
      );
    }
    expect([order.firstTime, order.due(Infinity, 1)]).toEqual([Infinity, []]);
  });
});
