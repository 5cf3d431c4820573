import { type Observable, retry, take } from "rxjs";
import { pipeTransitions, waitFor } from "../../lib/index.js";
import { opsHandler } from "../../lib/ops/http/index.js";
import { begin } from "../support/http-request.js";
import { listen } from "../support/served-store.js";
import type { ThreadedCluster } from "../support/threaded-cluster.js";
import { startThreadedStores, type ThreadedStore } from "../support/threaded-stores.js";

/** In virtual ms. A follower's own write takes 4. */
const BUDGET_MS = { handOver: 6, change: 7 };
const WRITES = 24;

let cluster: ThreadedCluster;
let leader: ThreadedStore, follower: ThreadedStore, third: ThreadedStore;

beforeEach(async () => {
  ({ cluster, leader, follower, third } = await startThreadedStores());
});

/** The longest time from a dispatch on the leader or a follower until `shown` changes. */
async function slowestChangeMs(shown: () => unknown, pauseMs = 0): Promise<number> {
  await cluster.clock.advance(100);
  const times: number[] = [];
  for (const { store } of [leader, leader, follower, follower]) {
    await cluster.clock.advance(pauseMs);
    const [before, startedAt] = [shown(), cluster.clock.now()];
    const dispatched = store.dispatch(1);
    await cluster.until(() => shown() !== before);
    times.push(cluster.clock.now() - startedAt);
    await cluster.result(dispatched);
  }
  return Math.max(...times);
}

/** Under steady writes, the third member's application wakes for fewer than half of them. */
async function expectBatching(): Promise<void> {
  await cluster.clock.advance(100);
  const before = third.application.receivedFrames;
  for (let count = 0; count < WRITES; count += 1) await cluster.result(follower.store.dispatch(1));
  expect(third.application.receivedFrames - before).toBeLessThan(WRITES / 2);
}

describe("a change on a third member", () => {
  const state = (): number => third.store.state.value;

  it("is batched with others while nobody waits or subscribes", async () => {
    await expectBatching();
    expect(await slowestChangeMs(state)).toBeGreaterThan(BUDGET_MS.change);
  });

  it.each<[string, (store: ThreadedStore["store"]) => Observable<unknown>]>([
    ["state", (store) => store.state],
    ["transitions", (store) => store.transitions],
    ["actions()", (store) => store.actions()],
    ["committed()", (store) => store.node.committed()],
    ["follow()", (store) => store.follow("sum")],
  ])("reaches the subscribers of %s at once, until the last one leaves", async (_, streamOf) => {
    let values = 0;
    const first = streamOf(third.store).subscribe();
    const last = streamOf(third.store).subscribe(() => (values += 1));
    first.unsubscribe();
    expect(await slowestChangeMs(() => values)).toBeLessThanOrEqual(BUDGET_MS.change);
    last.unsubscribe();
    await expectBatching();
  });

  it("is batched again after subscriptions that have ended by themselves", async () => {
    const errors: string[] = [];
    third.store.state.pipe(take(1)).subscribe();
    third.store.actions({ signal: AbortSignal.abort() }).subscribe();
    third.store
      .actions({ from: -1 })
      .pipe(retry(1))
      .subscribe({ error: ({ name }: Error) => errors.push(name) });
    await expectBatching();
    expect(errors).toEqual(["ConfigError"]);
  });

  it("reaches a subscriber that comes while the entry is held back", async () => {
    await cluster.clock.advance(100);
    await cluster.result(follower.store.dispatch(1));
    await cluster.clock.advance(1);
    const states: number[] = [];
    third.store.state.subscribe((sum) => states.push(sum));
    await cluster.clock.advance(0);
    expect(states).toEqual([0, 1]);
  });

  it("shows in the metrics at once while `waitFor` waits", async () => {
    let [index, isDone] = [0, false];
    const waiting = waitFor(third.store.node, ({ applied }) => ((index = applied.index), isDone));
    expect(await slowestChangeMs(() => index)).toBeLessThanOrEqual(BUDGET_MS.change);
    isDone = true;
    await cluster.result(Promise.all([waiting, leader.store.dispatch(1)]));
    await expectBatching();
  });

  it("reaches a client's stream at once, until the client leaves", async () => {
    const client = await third.connect({ hasState: true });
    expect(await slowestChangeMs(() => client.state.value, 50)).toBeLessThanOrEqual(BUDGET_MS.change);
    await cluster.result(client.stop());
    await expectBatching();
  });

  it("reaches a pipe at once, until it stops", async () => {
    let batches = 0;
    const pipe = pipeTransitions(third.store, "audit", () => void (batches += 1));
    await cluster.result(pipe.started);
    expect(await slowestChangeMs(() => batches)).toBeLessThanOrEqual(BUDGET_MS.change);
    await cluster.result(pipe.stop());
    await expectBatching();
  });

  it("is batched while the member only stands by for a pipe", async () => {
    const consumers = new Set<ThreadedStore>();
    for (const member of [leader, third]) {
      await cluster.result(pipeTransitions(member.store, "audit", () => void consumers.add(member)).started);
      await cluster.clock.advance(100);
    }
    await expectBatching();
    expect([consumers.has(leader), consumers.has(third)]).toEqual([true, false]);
  });

  it("arrives at once for an operator's stream of transitions, but not for their history", async () => {
    const cleanUps: (() => unknown)[] = [];
    const handler = opsHandler(third.store, { authorize: () => "admin", inspect: true });
    const { url } = await listen(handler, (cleanUp) => cleanUps.push(cleanUp));
    try {
      const unwatchedMs = await slowestChangeMs(state);
      const response = await begin(`${url}/transitions`);
      cleanUps.unshift(() => response.destroy());
      expect(await slowestChangeMs(state)).toBeLessThan(unwatchedMs);
    } finally {
      for (const cleanUp of cleanUps) cleanUp();
      await cluster.result(third.store.stop());
    }
  });
});

describe.each<[string, (member: ThreadedStore) => Promise<Pick<ThreadedStore["store"], "lock">>]>([
  ["a member", ({ store }) => Promise.resolve(store)],
  ["a client", ({ connect }) => connect({ hasState: false })],
])("a lock that %s waits for", (_, lockerAt) => {
  async function handOverMs(from: ThreadedStore, to: ThreadedStore): Promise<number> {
    const held = await cluster.result((await lockerAt(from)).lock("wanted"));
    const granted = (await lockerAt(to)).lock("wanted");
    await cluster.clock.advance(10);
    const releasedAt = cluster.clock.now();
    const released = held.release();
    const next = await cluster.result(granted);
    const ms = cluster.clock.now() - releasedAt;
    await cluster.result(Promise.all([released, next.release()]));
    return ms;
  }

  it("passes on in one commit, and entries are then batched again", async () => {
    expect(await handOverMs(follower, leader)).toBeLessThanOrEqual(BUDGET_MS.handOver);
    expect(await handOverMs(follower, third)).toBeLessThanOrEqual(BUDGET_MS.handOver);
    await expectBatching();
  });

  it("passes on faster from the leader, which announces the commit at once", async () => {
    const fromLeaderMs = await handOverMs(leader, third);
    expect(fromLeaderMs).toBeLessThanOrEqual(BUDGET_MS.handOver);
    expect(fromLeaderMs).toBeLessThan(await handOverMs(follower, third));
  });

  it("no longer keeps the member awake once the caller has given up", async () => {
    await cluster.result(leader.store.lock("wanted"));
    const aborter = new AbortController();
    const waiting = (await lockerAt(third)).lock("wanted", { signal: aborter.signal });
    expect(await slowestChangeMs(() => third.store.state.value)).toBeLessThanOrEqual(BUDGET_MS.change);
    aborter.abort(new RangeError("enough"));
    await expect(cluster.result(waiting)).rejects.toThrow(RangeError);
    await expectBatching();
  });
});
