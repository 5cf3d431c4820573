import type { Propose } from "../../lib/base/node-hook.js";
import { expectTypeOf } from "expect-type";
import { firstValueFrom, of } from "rxjs";
import {
  ActionRefusedError,
  type Applied,
  openReplicated,
  proposeTo,
  type ReplicatedStore,
  ResultLostError,
} from "../../lib/index.js";
import { storeMachine } from "../../lib/store/reducer/replicated-machine.js";
import { openTestStores, type TestCluster } from "../../lib/testing/index.js";
import { defined } from "../support/defined.js";
import { outcomeOf } from "../support/memory-cluster.js";
import { catchWarnings } from "../support/warnings.js";

class SoldOut extends Error {
  readonly code = "SOLD_OUT";
}

/** Draws tickets. There are a hundred. */
function draw(last: number, count: number): number {
  if (last + count > 100) throw new SoldOut("no tickets are left");
  return last + count;
}
const TICKETS = { reducer: draw, initial: 0 };

/** Dispatches on a follower that loses the leader's first answer, and so proposes the action twice. */
async function dispatchTwice<R>(cluster: TestCluster<ReplicatedStore<number, number, R>>, count: number) {
  const leader = await cluster.leader();
  const follower = defined(cluster.members.find((member) => member !== leader));
  await follower.dispatch(0);
  const propose = jest.fn<ReturnType<Propose>, Parameters<Propose>>();
  follower.node.internals.tracer = (command, options, next) => propose.mockImplementation(next)(command, options);
  cluster.network.intercept((_from, _to, message) => (message.type === "forwardReply" ? "drop" : "deliver"));
  const outcome = outcomeOf(follower.dispatch(count));
  await cluster.advance(100);
  cluster.network.intercept(null);
  await leader.dispatch(10);
  await cluster.advance(3_000);
  expect(propose).toHaveBeenCalledTimes(2);
  return outcome;
}

describe("the result of an action", () => {
  test("comes from the states right after and right before the action, also among concurrent actions", async () => {
    await using cluster = await openTestStores({
      ...TICKETS,
      result: (state, action, previous) => [state, action, previous],
    });
    const results = await Promise.all([1, 2, 3].map((count) => cluster.member("b").dispatch(count)));
    expect(results.map(({ value }) => value)).toEqual([
      [1, 1, 0],
      [3, 2, 1],
      [6, 3, 3],
    ]);
  });

  test("is the first result if the action is retried", async () => {
    await using cluster = await openTestStores({ ...TICKETS, result: (state) => state });
    expect(await dispatchTwice(cluster, 5)).toMatchObject({ value: { value: 5 } });
  });

  test("may be undefined, and is missing only without the option", async () => {
    await using withResult = await openTestStores({ ...TICKETS, ids: ["a"], result: () => undefined });
    await using without = await openTestStores({ ...TICKETS, ids: ["a"] });
    expect(Object.keys(await withResult.member("a").dispatch(1))).toEqual(["index", "term", "value"]);
    expect(Object.keys(await without.member("a").dispatch(1))).toEqual(["index", "term"]);
  });

  test.each([
    ["throws", () => draw(100, 1), "no tickets are left"],
    ["returns no plain data", () => new Map(), "Map"],
    ["is async", () => Promise.reject(new Error("late")), "must not be async"],
  ])("is lost if its function %s, but the action stands", async (_, result: () => unknown, reason) => {
    using _warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
    await using cluster = await openTestStores({ ...TICKETS, result });
    const error: unknown = await cluster
      .member("a")
      .dispatch(7)
      .catch((thrown: unknown) => thrown);
    expect(error).toBeInstanceOf(ResultLostError);
    expect(error).toMatchObject({
      message: expect.stringContaining("has taken effect"),
      cause: { message: expect.stringContaining(reason) },
    });
    await cluster.caughtUp();
    expect(cluster.members.map(({ state }) => state.value)).toEqual([7, 7, 7]);
  });

  test("needs a function", async () => {
    await expect(openTestStores({ ...TICKETS, result: 1 as never })).rejects.toThrow(
      "result is 1; allowed: a function",
    );
  });

  test("has the type that its function returns", () => {
    void (async () => {
      const node = { id: "a", dataDir: "data" };
      const store = await openReplicated({
        node,
        reducer: (sum, by: number) => sum + by,
        initial: 0,
        result: (sum, by, previous) => `${sum + by + previous}`,
      });
      expectTypeOf(await store.dispatch(1)).toEqualTypeOf<Applied<string>>();
      expectTypeOf(await firstValueFrom(of(1).pipe(proposeTo(store)))).toEqualTypeOf<Applied<string>>();
      const plain: ReplicatedStore<number, number> = store;
      expectTypeOf(await plain.dispatch(1)).not.toHaveProperty("value");
      expectTypeOf(await openReplicated({ node, ...TICKETS })).toEqualTypeOf<ReplicatedStore<number, number>>();
    });
  });
});

describe("the exception of a reducer", () => {
  test("is the cause of the ActionRefusedError", async () => {
    await using cluster = await openTestStores(TICKETS);
    const error: unknown = await cluster
      .member("b")
      .dispatch(101)
      .catch((thrown: unknown) => thrown);
    expect(error).toBeInstanceOf(ActionRefusedError);
    expect((error as Error).cause).toBeInstanceOf(SoldOut);
  });

  test("is the cause even if the action is retried", async () => {
    await using cluster = await openTestStores(TICKETS);
    expect(await dispatchTwice(cluster, 101)).toMatchObject({ error: { cause: { code: "SOLD_OUT" } } });
  });

  test("stays out of the replicated outcome, and is forgotten after many others", async () => {
    const machine = storeMachine(TICKETS);
    const batch = Array.from({ length: 1_500 }, (_, at) => ({ index: at + 1, term: 1, command: 101 }));
    const [outcome] = await machine.apply(batch);
    const kept = () => batch.filter(({ index }) => machine.held.exceptions.has(index));
    expect(outcome).toStrictEqual({ ok: false, message: "no tickets are left" });
    expect(kept()).toEqual(batch);
    await machine.apply([{ index: 1_501, term: 1, command: 1 }]);
    expect(kept()).toEqual(batch.slice(500));
  });
});
