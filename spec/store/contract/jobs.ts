import { firstValueFrom, lastValueFrom, ReplaySubject, Subject } from "rxjs";
import { type AnywhereOptions, ConfigError, cronCoordinator, onSchedule, whileHolding } from "../../../lib/index.js";
import { when } from "../../support/served-store.js";
import type { Clause } from "./stage.js";

export function jobs(test: Clause): void {
  test("whileHolding runs a job in one store at a time, and stop passes it on", async ({ store, other }) => {
    const first = whileHolding(store, "job", ({ lock }) => store.dispatch("first", { lock }));
    await when(other.state, (list) => list.length === 1);
    const second = whileHolding(other, "job", ({ lock }) => other.dispatch("second", { lock }));
    expect(await store.tryLock("job")).toBeNull();
    expect(await store.read()).toEqual(["first"]);
    await first.stop();
    expect(await when(store.state, (list) => list.length === 2)).toEqual(["first", "second"]);
    await second.stop();
  });

  test("a job's error goes to onError, and an exception of its subscriber to onUnhandledError", async ({
    store,
    unhandled,
  }) => {
    const [failure, bug] = [new Error("the job fails"), new Error("a bug in the handler")];
    const errors = new Subject<unknown>();
    whileHolding(store, "failing", () => Promise.reject(failure), { onError: (error) => errors.next(error) });
    expect(await firstValueFrom(errors)).toBe(failure);

    const values = new ReplaySubject<number>();
    whileHolding(store, "job", () => [1, 2]).subscribe((value) => {
      values.next(value);
      throw bug;
    });
    await when(values, (value) => value === 2);
    expect(unhandled).toEqual([bug]);
  });

  test("a job may dispatch under its lock while its store stops", async ({ store, other }) => {
    const values = whileHolding(store, "job", async ({ signal, lock }) => {
      const aborted = new Promise((resolve) => signal.addEventListener("abort", resolve));
      await store.dispatch("first word", { lock });
      await aborted;
      await store.dispatch("last word", { lock });
    });
    const completed = lastValueFrom(values, { defaultValue: undefined });
    await when(store.state, (list) => list.length === 1);
    await store.stop();
    await completed;
    expect(await other.read()).toEqual(["first word", "last word"]);
    expect(await other.tryLock("job")).not.toBeNull();
  });

  test("onSchedule with anywhere runs a slot under its lock, and takes each name once", async ({ store, other }) => {
    const options = { name: "report", anywhere: true } as const;
    const job = onSchedule(
      store,
      "* * * * * *",
      ({ slot, lock }) => store.dispatch(slot.toISOString(), { lock }),
      options,
    );
    expect(() => onSchedule(store, "0 3 * * *", () => undefined, options)).toThrow(ConfigError);
    const [slot] = await when(other.state, (list) => list.length > 0);
    expect([slot, await other.tryLock("schedule/report")]).toEqual([expect.stringMatching(/\.000Z$/), null]);
    await job.stop();
    expect(await other.tryLock("schedule/report")).not.toBeNull();
  });

  test("onSchedule with anywhere needs a name, and says which one a running schedule has", async ({ store }) => {
    const start = (options: object) => onSchedule(store, "0 3 * * *", () => undefined, options as AnywhereOptions);
    expect(() => start({ anywhere: true })).toThrow(ConfigError);
    expect(() => start({ anywhere: true })).toThrow('name: "0 3 * * *"');
    await start({ anywhere: true, name: "0 3 * * *" }).stop();
  });

  test("cronCoordinator gives each fire to one asker, however late the other comes", async ({ store, other }) => {
    const keyOf = (hoursAgo: number): string => `a:b:${new Date(Date.now() - hoursAgo * 3_600_000).toISOString()}`;
    const [earlier, later] = [keyOf(2), keyOf(1)];
    const answers = [];
    for (const [asker, key] of [
      [store, earlier],
      [other, earlier],
      [other, later],
      [store, later],
      [store, earlier],
    ] as const)
      answers.push(await cronCoordinator(asker).shouldRun(key));
    expect(answers).toEqual([true, false, true, false, false]);
    await expect(cronCoordinator(store).shouldRun("no time")).rejects.toThrow(ConfigError);
  });
}
