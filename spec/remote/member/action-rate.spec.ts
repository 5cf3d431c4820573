import { OverloadedError } from "../../../lib/index.js";
import { StoreCluster } from "../../support/store-cluster.js";

const limits = { maxActionsPerMinute: 6 };
const as = (user: string) => ({ grant: { user, allow: true }, hasState: false });
const TEN = Array.from({ length: 10 }, (_, i) => String(i));

describe("maxActionsPerMinute", () => {
  test("refuses the actions beyond it at once and without doubt, and says when the next one passes", async () => {
    const cluster = await StoreCluster.started({ limits });
    const { store } = await cluster.connect(as("ann"));
    const outcomes = await cluster.run(Promise.allSettled(TEN.map((word) => store.dispatch(word))), 1_000);
    expect(cluster.member("a").store.state.value).toEqual(TEN.slice(0, 6));
    const { reason } = outcomes[9] as { reason: OverloadedError };
    expect(reason).toBeInstanceOf(OverloadedError);
    expect(reason.message).toBe(
      `the limit of 6 is reached (actions of one user in a minute); the action had no effect; retry in ${String(reason.retryAfterMs)} ms`,
    );

    await cluster.clock.advance(Number(reason.retryAfterMs) - 500);
    await expect(cluster.run(store.dispatch("early"))).rejects.toThrow(OverloadedError);
    await cluster.clock.advance(500);
    await cluster.run(store.dispatch("in time"));
    await expect(cluster.run(store.dispatch("one more"))).rejects.toThrow(OverloadedError);
  });

  test("holds for all clients of a user together, and not for other users or for roles", async () => {
    const cluster = await StoreCluster.started({ limits });
    const passed: number[] = [];
    for (const options of [as("ann"), as("ann"), as("bob"), {}]) {
      const { store } = await cluster.connect(options);
      const outcomes = await cluster.run(Promise.allSettled(TEN.map((word) => store.dispatch(word))));
      passed.push(outcomes.filter(({ status }) => status === "fulfilled").length);
    }
    expect(passed).toEqual([6, 0, 6, 10]);
  });

  test("does not count the repetition of an action whose answer was lost", async () => {
    const cluster = await StoreCluster.started({ limits: { maxActionsPerMinute: 1 } });
    const { store, network } = await cluster.connect({ ...as("ann"), members: ["a"] });
    let attempts = 0;
    network.fateOf = ({ type }) => (type === "dispatch" && ++attempts === 1 ? "loseAnswer" : "deliver");
    expect(await cluster.run(store.dispatch("once"))).toMatchObject({ value: 1 });
    expect(attempts).toBe(2);
  });
});
