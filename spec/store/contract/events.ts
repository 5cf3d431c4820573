import { firstValueFrom, lastValueFrom, take, toArray } from "rxjs";
import {
  bufferEvents,
  describeEvent,
  initialMetrics,
  ofType,
  onSchedule,
  reduceMetrics,
  waitFor,
  whileHolding,
} from "../../../lib/index.js";
import { recorded } from "../../support/recorded.js";
import { when } from "../../support/served-store.js";
import type { Clause } from "./stage.js";

/** What every store says of itself. */
export function events(test: Clause): void {
  test("the reporter gets every event from the first, without a gap, and folding them gives the metrics", async ({
    store,
    reported,
  }) => {
    await (await store.lock("one")).release();
    await store.lock("two");
    await store.stop();
    const { seq, nodeId, runId, application } = store.metrics.value;
    const own = reported.filter((event) => event.runId === runId);
    expect(own.map((event) => [event.seq, event.nodeId])).toEqual(
      Array.from({ length: seq }, (_, i) => [i + 1, nodeId]),
    );
    expect(own.reduce(reduceMetrics, initialMetrics()).application).toMatchObject({ ...application });
    expect(own.filter(({ type }) => type === "ConnectionChanged")).toMatchObject([
      { connection: "live", member: expect.any(String), reason: null },
      { connection: "stale", member: null, reason: expect.any(String) },
    ]);
    expect(JSON.parse(JSON.stringify(own))).toEqual(own);
  });

  test("metrics emit at once, are frozen, include an event in its handler, and end with the store", async ({
    store,
  }) => {
    const { notes } = recorded(
      store.metrics,
      (metrics) => Object.isFrozen(metrics) && Object.isFrozen(metrics.application),
    );
    expect(notes).toEqual([true]);
    const included = recorded(store.events, ({ seq }) => store.metrics.getValue().seq >= seq);
    await store.lock("job");
    await store.stop();
    for (const each of [notes, included.notes]) expect([...new Set(each)]).toEqual([true, "complete"]);
  });

  test("connection is a view of the metrics", async ({ store }) => {
    const both = (): unknown => [store.connection.value, store.metrics.value.application?.connection];
    expect(both()).toEqual(["live", "live"]);
    await store.stop();
    expect(both()).toEqual(["stale", "stale"]);
  });

  test("its own locks are counted, and each grant and release is reported", async ({ store }) => {
    const { notes } = recorded(store.events.pipe(ofType("OwnLocksChanged", "LockLost")));
    const [one, two] = [await store.lock("one"), await store.lock("two")];
    await when(store.metrics, ({ application }) => application?.locksHeld === 2);
    await one.release();
    await store.stop();
    expect(
      notes.flatMap((event): unknown => (typeof event === "object" && "changes" in event ? event.changes : event)),
    ).toMatchObject([
      { change: "granted", name: "one", token: one.fencingToken, waitedMs: expect.any(Number) },
      { change: "granted", name: "two", token: two.fencingToken },
      { change: "released", name: "one" },
      { change: "released", name: "two" },
      "complete",
    ]);
    expect(store.metrics.value.application).toMatchObject({ locksHeld: 0, locksLost: 0 });
  });

  test("a job under a lock reports each run, after the grant", async ({ store }) => {
    const told = store.events.pipe(ofType("OwnLocksChanged", "JobStarted", "JobEnded"), take(5), toArray());
    const all = lastValueFrom(told);
    let runs = 0;
    const job = async (): Promise<void> => {
      if (++runs === 1) throw new Error("no disk");
    };
    whileHolding(store, "outbox", job, { retryDelayMs: 1, onError: () => undefined });
    const run = { name: "outbox", slot: null, token: expect.any(Number) };
    expect(await all).toMatchObject([
      { type: "OwnLocksChanged", locksHeld: 1 },
      { type: "JobStarted", ...run, attempt: 1 },
      { type: "JobEnded", ...run, attempt: 1, outcome: "failed", error: "no disk" },
      { type: "JobStarted", ...run, attempt: 2 },
      { type: "JobEnded", ...run, attempt: 2, outcome: "finished", error: null },
    ]);
    expect(store.metrics.value.application).toMatchObject({ jobsStarted: 2, jobsFinished: 1, jobsFailed: 1 });
  });

  test("one pipe tells that a scheduled job has failed", async ({ store }) => {
    const failure = firstValueFrom(store.events.pipe(ofType("JobEnded")));
    const options = { name: "nightly", anywhere: true, onError: () => undefined } as const;
    onSchedule(store, "* * * * * *", () => Promise.reject(new Error("no disk")), options);
    expect(describeEvent(await failure)).toMatch(
      /^the job "nightly" \(slot .*Z, attempt 1\) has failed on .+ after .* ms: no disk$/,
    );
  });

  test("waitFor and bufferEvents work on it", async ({ store }) => {
    const queue = bufferEvents((batch) => batch, { capacity: 10, onOverflow: "error" });
    const first = firstValueFrom(store.events.pipe(ofType("OwnLocksChanged"), queue));
    await store.lock("job");
    await waitFor(store as never, ({ application }) => application.locksHeld === 1);
    expect(await first).toMatchObject({ type: "OwnLocksChanged", locksHeld: 1 });
    const never = waitFor(store as never, () => false).catch((error: unknown) => error);
    await store.stop();
    expect(await never).toMatchObject({ name: "StoppedError" });
  });

  test("a listener that throws keeps its subscription, and is reported and counted", async ({ store, unhandled }) => {
    const bug = new Error("a bug in the handler");
    const failure = firstValueFrom(store.events.pipe(ofType("SubscriberFailed")));
    let calls = 0;
    store.events.pipe(ofType("OwnLocksChanged")).subscribe(() => {
      calls += 1;
      throw bug;
    });
    await store.lock("job");
    expect(await failure).toMatchObject({ error: bug.message, count: 1 });
    expect(store.metrics.value.counters.subscriberErrors).toBe(1);
    await store.stop();
    expect([calls, unhandled]).toEqual([2, [bug]]);
  });
}
