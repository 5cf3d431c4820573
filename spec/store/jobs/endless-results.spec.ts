import { onSchedule, pipeTransitions } from "../../../lib/index.js";
import { openTestStores } from "../../../lib/testing/index.js";
import { long } from "../../support/long.js";
import { catchWarnings } from "../../support/warnings.js";

/** Like a store of Redux, it can be observed, and never completes. */
const reduxStore = {
  getState: () => 0,
  "@@observable": () => ({ subscribe: () => ({ unsubscribe: () => undefined }) }),
};
const open = () => openTestStores({ ids: ["a"], initial: 0, reducer: (sum: number, add: number) => sum + add });

describe("an async function that returns a Redux store waits for it, and a problem says so", () => {
  it("in a schedule", async () => {
    await using cluster = await open();
    const store = cluster.member("a");
    const job = jest.fn(async () => reduxStore);
    onSchedule(store, "*/5 * * * * *", job, { name: "report", clock: cluster.clock, onError: () => undefined });
    await cluster.advance(90_000);
    expect(job).toHaveBeenCalledTimes(1);
    expect(store.metrics.value.problems).toMatchObject([{ code: "slotOverdue" }]);
  });

  long(it)("in the consumer of a pipe", async () => {
    using warnings = catchWarnings(/The pipe "hook" is stuck/);
    await using cluster = await open();
    const store = cluster.member("a");
    const consumer = jest.fn(async () => reduxStore);
    await pipeTransitions(store, "hook", consumer, { onError: () => undefined }).started;
    await store.dispatch(1);
    await cluster.advance(330_000);
    expect(consumer).toHaveBeenCalledTimes(1);
    expect(store.metrics.value.problems).toMatchObject([{ code: "pipeStuck", subject: "hook" }]);
    expect(warnings).toHaveLength(1);
  });
});
