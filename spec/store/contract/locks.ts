import { inspect } from "node:util";
import { LockLostError } from "../../../lib/index.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import type { Clause } from "./stage.js";

export function locks(test: Clause): void {
  test("a lock passes between stores, with a growing token", async ({ store, other }) => {
    const first = await other.lock("x");
    const waiting = store.lock("x");
    const outcome = outcomeOf(waiting);
    await store.dispatch("meanwhile");
    expect(outcome.state).toBe("pending");
    await first.release();
    const second = await waiting;
    expect([first.held, second.held, second.name]).toEqual([false, true, "x"]);
    expect(second.fencingToken).toBeGreaterThan(first.fencingToken);

    await second[Symbol.asyncDispose]();
    expect(second.signal.reason).toBeInstanceOf(LockLostError);
    expect((await other.tryLock("x"))?.fencingToken).toBeGreaterThan(second.fencingToken);
  });

  test("tryLock takes no place in the queue, and no lock is reentrant", async ({ store, other }) => {
    const lock = await store.tryLock("x");
    expect([lock?.held, await store.tryLock("x"), await other.tryLock("x")]).toEqual([true, null, null]);
    await lock?.release();
    expect(await other.tryLock("x")).not.toBeNull();
  });

  test("a caller that aborts its wait leaves the queue", async ({ store, other }) => {
    const first = await other.lock("x");
    const giveUp = new AbortController();
    const waiting = store.lock("x", { signal: giveUp.signal, ttlMs: 3_600_000 });
    await store.dispatch("meanwhile");
    giveUp.abort(new Error("no longer"));
    await expect(waiting).rejects.toBe(giveUp.signal.reason);
    await first.release();
    expect((await other.lock("x")).held).toBe(true);
  });

  test("a lock guards an action only while it is held", async ({ store, other }) => {
    const lock = await store.lock("x");
    await store.dispatch("inside", { lock });
    await lock.release();
    await expect(store.dispatch("outside", { lock })).rejects.toThrow(LockLostError);
    expect(await other.read()).toEqual(["inside"]);
  });

  test("a lock keeps the id of its claim out of logs", async ({ store }) => {
    const lock = await store.lock("x");
    expect(inspect(lock, { depth: 9 }) + JSON.stringify(lock)).not.toMatch(/[\da-f]{32}/);
  });

  test("a wrong name or option is refused", async ({ store }) => {
    for (const [name, options, message] of [
      ["", {}, "name"],
      ["x".repeat(257), {}, "1 to 256 characters"],
      ["x", { ttlMs: 999 }, "from 1000 to 3600000"],
      ["x", { ttl: 5_000 }, "ttl is not an option; remove it, or use ttlMs"],
      ["x", { timeoutMs: 0 }, "a number above 0"],
    ] as const)
      for (const method of ["lock", "tryLock"] as const)
        await expect(store[method](name, options as never)).rejects.toThrow(message);
  });
}
