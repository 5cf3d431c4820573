import { cronCoordinator, ProposalIndeterminateError, StoppedError, whileHolding } from "../../../lib/index.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { recorded } from "../../support/recorded.js";
import type { Clause } from "./stage.js";

export function stop(test: Clause): void {
  test("completes the streams, and a late subscriber gets their last values", async ({ store }) => {
    await store.dispatch("one");
    const [state, connection] = [recorded(store.state), recorded(store.connection)];
    await store.stop();
    expect([state.notes, connection.notes]).toEqual([
      [["one"], "complete"],
      ["live", "stale", "complete"],
    ]);
    expect([recorded(store.state).notes, recorded(store.connection).notes]).toEqual([
      [["one"], "complete"],
      ["stale", "complete"],
    ]);
    expect([store.state.value, store.connection.value]).toEqual([["one"], "stale"]);
  });

  test("ends the locks and the waits, and passes the locks on at once", async ({ store, other }) => {
    const lock = await store.lock("x", { ttlMs: 3_600_000 });
    const waiting = outcomeOf(store.lock("x", { ttlMs: 3_600_000 }));
    await store.dispatch("meanwhile");
    await store.stop();
    expect([lock.held, waiting.error]).toEqual([false, expect.any(StoppedError)]);
    expect(await other.tryLock("x")).not.toBeNull();
  });

  test("refuses later calls, and runs no later job", async ({ store, other }) => {
    await store.stop();
    for (const call of [
      () => store.dispatch("late"),
      () => store.read(),
      () => store.lock("x"),
      () => store.tryLock("x"),
      () => cronCoordinator(store).shouldRun(`task:${new Date().toISOString()}`),
    ])
      await expect(call()).rejects.toThrow(StoppedError);
    const job = jest.fn();
    await whileHolding(store, "job", job).forEach(job);
    expect([job.mock.calls, await other.read()]).toEqual([[], []]);
  });

  test("tells the truth about the actions that are under way", async ({ store, other }) => {
    await store.dispatch("first");
    const outcome = store.dispatch("second").then(
      () => "done",
      (error: unknown) =>
        error instanceof ProposalIndeterminateError ? `in doubt: ${error.reason}` : (error as Error).name,
    );
    await store.stop();
    const told = await outcome;
    const hasEffect = (await other.read()).includes("second");
    expect(["in doubt: stopped", hasEffect ? "done" : "StoppedError"]).toContain(told);
  });

  test("may be called twice, by `await using`, and by a handler", async ({ store, other, unhandled }) => {
    const stopped = new Promise((resolve) => store.state.subscribe((list) => list.length > 0 && resolve(store.stop())));
    await other.dispatch("stop");
    await stopped;
    await Promise.all([store.stop(), store[Symbol.asyncDispose]()]);
    expect([store.connection.value, unhandled]).toEqual(["stale", []]);
  });
}
