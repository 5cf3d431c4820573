// A sole member in a test cluster, whose time is virtual.
import { openTestDatabases, openTestStores } from "rxraft/testing";
import { obey } from "../orders.js";
import { DATABASE, type Kind, REDUCER, write } from "./keyed-store.js";

export type HoursOrders = typeof ORDERS;

const ORDERS = {
  /** Each second also repeats a write that is an hour old. */
  async run({ kind, perSecond, seconds }: { kind: Kind; perSecond: number; seconds: number }) {
    const ids = ["a"];
    const test = await (kind === "SQLite"
      ? openTestDatabases({ ...DATABASE, ids })
      : openTestStores({ ...REDUCER, ids }));
    const store = test.member("a");
    await store.query("count");
    const startTime = test.clock.wallTime();
    let fullness = 0;
    for (let second = 0; second < seconds; second += 1) {
      const old = Math.max(0, second - 3_600) * perSecond;
      await write(store, second * perSecond, (second + 1) * perSecond);
      await write(store, old, old + 1);
      fullness = Math.max(fullness, store.metrics.value.application?.fullness ?? 0);
      await test.advance(Math.max(0, startTime + 1_000 * (second + 1) - test.clock.wallTime()));
    }
    const passedSeconds = Math.round((test.clock.wallTime() - startTime) / 1_000);
    const count = await store.query("count");
    await test.close();
    return { count, passedSeconds, fullness };
  },
};

await obey(ORDERS);
