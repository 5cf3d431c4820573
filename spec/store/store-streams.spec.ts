import { expectTypeOf } from "expect-type";
import { firstValueFrom, type Observable, of } from "rxjs";
import { leaderChanges, ofType, openSession, proposeTo, recent, waitFor } from "../../lib/index.js";
import { opsHandler } from "../../lib/ops/http/index.js";
import { saveBackup } from "../../lib/ops/recovery/index.js";
import { recordMetrics, traceProposals } from "../../lib/ops/telemetry/opentelemetry.js";
import { registerMetrics } from "../../lib/ops/telemetry/prometheus.js";
import { openTestStores } from "../../lib/testing/index.js";

function add(sum: number, by: number): number {
  if (sum + by < 0) throw new RangeError("below zero");
  return sum + by;
}

describe("a store in the place of its node", () => {
  const openCluster = () => openTestStores({ ids: ["a"], reducer: add, initial: 0 });
  let cluster: Awaited<ReturnType<typeof openCluster>>;
  beforeEach(async () => (cluster = await openCluster()));
  afterEach(() => cluster.close());

  test("has the events and metrics of its node", async () => {
    const store = cluster.member("a");
    const committed = firstValueFrom(store.events.pipe(ofType("CommitAdvanced")));
    await store.dispatch(1);
    expect([(await committed).nodeId, store.metrics.value.role]).toEqual(["a", "leader"]);
  });

  test("does not listen to the events of its node itself", async () => {
    const store = cluster.member("a");
    const subscribe = jest.spyOn(store.node.events, "subscribe");
    store.state.subscribe();
    await store.dispatch(1);
    await store.read();
    expect(subscribe).not.toHaveBeenCalled();
  });

  test("has events that work behind a Proxy, as in a reactive object of Vue", async () => {
    const store = cluster.member("a");
    const committed = firstValueFrom(new Proxy(store.events, {}).pipe(ofType("CommitAdvanced")));
    await store.dispatch(1);
    expect((await committed).nodeId).toBe("a");
  });

  test("satisfies the compiler", () => {
    const store = cluster.member("a");
    void (async () => {
      expectTypeOf((await openSession(store)).propose)
        .parameter(0)
        .toEqualTypeOf<number>();
      void [waitFor(store, () => true), leaderChanges(store), recent(store, 1), saveBackup(store, "file")];
      void [opsHandler(store), registerMetrics(store), recordMetrics(store), traceProposals(store)];
      type Dispatched = Awaited<ReturnType<typeof store.dispatch>>;
      for (const each of [store, await cluster.connect()])
        expectTypeOf(of(1).pipe(proposeTo(each))).toEqualTypeOf<Observable<Dispatched>>();
      // @ts-expect-error -- the actions are numbers
      of("text").pipe(proposeTo(store));
    });
  });
});
