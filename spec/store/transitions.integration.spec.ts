import { firstValueFrom, map, type Observable, retry, switchMap, take } from "rxjs";
import {
  ActionRefusedError,
  msgpackCodec,
  ofType,
  type ReducerContext,
  StorageError,
  type Transition,
} from "../../lib/index.js";
import { Refusals } from "../../lib/store/sessions/refusals.js";
import { openTestStores } from "../../lib/testing/index.js";
import { long } from "../support/long.js";
import { recorded } from "../support/recorded.js";
import { StoreCluster } from "../support/store-cluster.js";
import { catchWarnings } from "../support/warnings.js";

function withdraw(cents: number, take: number): number {
  if (take > cents) throw new Error("no funds");
  return cents - take;
}

const ACCOUNT = { reducer: withdraw, initial: 100 };
const ANN = { grant: { user: "ann", view: <S>(state: S) => state, allow: () => true } };

function collected<S, A>({ transitions }: { transitions: Observable<Transition<S, A>> }): Transition<S, A>[] {
  const all: Transition<S, A>[] = [];
  transitions.subscribe((transition) => all.push(transition));
  return all;
}

describe("the transitions of a reducer", () => {
  test("have each action once on every member, with its user, its outcome and both states", async () => {
    await using cluster = await openTestStores(ACCOUNT);
    const seen = cluster.members.map(collected);
    const ann = await cluster.connect(ANN);
    const { index } = await ann.dispatch(80, { key: "once" });
    await ann.dispatch(80, { key: "once" });
    await expect(cluster.member("b").dispatch(80)).rejects.toThrow(ActionRefusedError);
    await cluster.caughtUp();
    const expected = [
      { id: `${index}:1`, index, origin: "dispatch", action: 80, user: "ann", before: 100, after: 20 },
      {
        id: expect.stringMatching(/^\d+:[1-9]$/),
        index: expect.any(Number),
        origin: "dispatch",
        action: 80,
        refusal: "no funds",
        before: 20,
        after: 20,
      },
    ];
    expect(seen).toStrictEqual([expected, expected, expected]);
  });

  test("follow the state of their batch, begin after the state that a subscriber has seen, and complete", async () => {
    await using cluster = await openTestStores(ACCOUNT);
    const store = await cluster.leader();
    await store.dispatch(0);
    const early = recorded(store.transitions, ({ after }) => [after, store.state.value]);
    let late: Transition<number, number>[] | undefined;
    store.state.subscribe((cents) => (late ??= cents === 97 ? collected(store) : undefined));
    await Promise.all([store.dispatch(1), store.dispatch(2)]);
    await store.dispatch(3);
    await cluster.stop(store.node.id);
    expect(early.notes).toEqual([[99, 97], [97, 97], [94, 94], "complete"]);
    expect(late).toMatchObject([{ before: 97, after: 94 }]);
  });

  test("go on with the next value of the batch for `retry()` and for an inner subscription", async () => {
    // On a clock that follows real time, a slow moment splits the batch.
    const cluster = await StoreCluster.started();
    const { store } = await cluster.leader();
    const actions = store.transitions.pipe(map(({ action }) => Number(action)));
    const retried = recorded(
      actions.pipe(
        map((action) => withdraw(5, action)),
        retry(),
      ),
    );
    const inner = recorded(
      actions.pipe(
        take(1),
        switchMap(() => actions),
      ),
    );
    const states = recorded(store.state);
    await cluster.run(Promise.all(["1", "9", "2", "3"].map((cents) => store.dispatch(cents))));
    expect([states.notes, retried.notes, inner.notes]).toEqual([
      [[], ["1", "9", "2", "3"]],
      [4, 3, 2],
      [9, 2, 3],
    ]);
  });

  test("tell timers from wills, also if the wills need several entries, and have a refused timer", async () => {
    using _drops = catchWarnings(/RXRAFT_TIMER_DROPPED/);
    const wills = Array.from({ length: 9 }, (_, at) => `will ${at}`);
    function reducer(count: number, action: string, { now, at, whenGone }: ReducerContext<string>): number {
      if (action === "fail") throw new Error("too late");
      if (action !== "plan") return count + 1;
      at("alarm", now + 500, "fail");
      for (const name of wills) whenGone(name, "leave");
      return count;
    }
    await using cluster = await openTestStores({ reducer, initial: 0, context: true });
    const seen = collected(cluster.member("c"));
    const ann = await cluster.connect(ANN);
    await ann.dispatch("plan");
    await cluster.advance(1_000);
    await ann.stop();
    await cluster.advance(2_000);
    const common = {
      id: expect.stringMatching(/^\d+:[1-9]$/),
      index: expect.any(Number),
      now: expect.closeTo(cluster.clock.wallTime(), -5),
    };
    expect(seen).toStrictEqual([
      { ...common, origin: "dispatch", action: "plan", user: "ann", before: 0, after: 0 },
      { ...common, origin: "timer", timer: "alarm", action: "fail", refusal: "too late", before: 0, after: 0 },
      ...wills.map((timer, at) => ({ ...common, origin: "will", timer, action: "leave", before: at, after: at + 1 })),
    ]);
    expect(new Set(seen.slice(2).map(({ index }) => index)).size).toBeGreaterThan(1);
    expect(cluster.member("c").metrics.value.application).toMatchObject({ actionsRefused: 0, timersFailed: 1 });
  });

  test("have one value for a snapshot from the leader, which keeps the chain", async () => {
    await using cluster = await openTestStores(ACCOUNT);
    const [a, b, c] = [cluster.member("a"), cluster.member("b"), cluster.member("c")];
    const seen = collected(c);
    await c.dispatch(1);
    cluster.partition("c");
    await a.dispatch(2);
    const { index } = await a.dispatch(3);
    await b.read();
    for (const { node } of [a, b]) {
      await node.takeSnapshot();
      node.compactLog(index);
    }
    await cluster.advance(500);
    cluster.heal();
    await c.dispatch(4);
    expect(seen).toStrictEqual([
      expect.objectContaining({ before: 100, after: 99 }),
      { id: String(index), index, origin: "snapshot", before: 99, after: 94 },
      expect.objectContaining({ before: 94, after: 90 }),
    ]);
  });

  long(test)("have the old shape until the migration, which is one value", async () => {
    await using cluster = await openTestStores(ACCOUNT);
    await cluster.member("a").dispatch(1);
    await cluster.caughtUp();
    const next = {
      reducer: ({ cents }: { cents: number }, take: number) => ({ cents: withdraw(cents, take) }),
      initial: { cents: 100 },
      version: 1,
      migrations: { 1: { before: withdraw, up: (cents: number) => ({ cents }) } },
    };
    const a = await cluster.restart("a", next);
    const seen = collected(a);
    await cluster.member("b").dispatch(2);
    for (const id of ["b", "c"]) await cluster.restart(id, next);
    await a.dispatch(3);
    expect(seen.map(({ origin, before, after }) => [origin, before, after])).toEqual([
      ["dispatch", 99, 97],
      ["migration", 97, { cents: 97 }],
      ["dispatch", { cents: 97 }, { cents: 94 }],
    ]);
  });

  test("have no states with a `stateCodec`, and an action as it was dispatched", async () => {
    interface Item {
      count: number;
    }
    function reducer(items: Item[], item: Item): Item[] {
      for (const earlier of items) earlier.count += 1;
      items.push(item);
      return items;
    }
    const stateCodec = msgpackCodec<Item[]>();
    await using cluster = await openTestStores({ reducer, initial: [], stateCodec, ids: ["a"] });
    const store = cluster.member("a");
    const seen = collected(store);
    await Promise.all([store.dispatch({ count: 0 }), store.dispatch({ count: 0 })]);
    const transition = {
      id: expect.stringMatching(/^\d+:[1-9]$/),
      index: expect.any(Number),
      origin: "dispatch",
      action: { count: 0 },
    };
    expect([seen, store.state.value]).toStrictEqual([
      [transition, transition],
      [{ count: 1 }, { count: 0 }],
    ]);
  });

  test("survive a subscriber that throws", async () => {
    const [bug, unhandled] = [new Error("a bug in the handler"), [] as unknown[]];
    const node = { onUnhandledError: (error: unknown) => unhandled.push(error) };
    await using cluster = await openTestStores({ ...ACCOUNT, node });
    const store = cluster.member("a");
    const fail = (): never => {
      throw bug;
    };
    store.transitions.subscribe(fail);
    store.transitions.pipe(map(fail)).subscribe();
    const seen = collected(store);
    for (const take of [1, 2]) await store.dispatch(take);
    expect([unhandled, seen.map(({ after }) => after)]).toEqual([
      [bug, bug],
      [99, 97],
    ]);
  });
});

describe("a refused action", () => {
  test("is counted once on every member, without a subscriber, and not again by a restart", async () => {
    // On a clock that follows real time, a slow moment splits the batch, and with it the event.
    const cluster = await StoreCluster.started();
    const { store } = await cluster.leader();
    const events = recorded(store.events.pipe(ofType("ActionsRefused")), ({ count }) => count);
    const withKey = () => store.dispatch("refused", { key: "k" });
    await cluster.run(Promise.allSettled([store.dispatch("refused"), store.dispatch("taken"), withKey()]));
    await expect(cluster.run(withKey())).rejects.toThrow("the reducer refused the action: not this word");
    await cluster.clock.advance(2_000);
    const counts = () => cluster.ids.map((id) => cluster.member(id).store.metrics.value.application?.actionsRefused);
    expect([counts(), events.notes]).toEqual([[2, 2, 2], [2]]);
    await cluster.run(cluster.member("c").store.stop());
    await cluster.run((await cluster.start("c")).store.read());
    expect(counts()).toEqual([2, 2, 0]);
  });

  test("is no news for a member that catches up", async () => {
    await using cluster = await openTestStores(ACCOUNT);
    await cluster.stop("c");
    await expect(cluster.member("a").dispatch(200)).rejects.toThrow("no funds");
    await cluster.advance(5_000);
    const c = await cluster.restart("c");
    await cluster.advance(5_000);
    await expect(c.dispatch(200)).rejects.toThrow("no funds");
    await cluster.advance(2_000);
    expect(cluster.members.map(({ metrics }) => metrics.value.application?.actionsRefused)).toEqual([2, 2, 1]);
  });

  test("is marked in `actions()`, also after a replay, and an accepted one has no further field", async () => {
    await using cluster = await openTestStores(ACCOUNT);
    const live = recorded(cluster.member("b").actions());
    await Promise.allSettled([80, 80].map((take) => cluster.member("a").dispatch(take)));
    await cluster.advance(2_000);
    const replayed = recorded((await cluster.restart("c")).actions({ from: 1 }));
    await cluster.advance(500);
    const accepted = { index: expect.any(Number), term: expect.any(Number), action: 80 };
    expect(live.notes).toStrictEqual([accepted, { ...accepted, refusal: "no funds" }]);
    expect(replayed.notes).toStrictEqual(live.notes);
  });

  test("makes `actions()` fail once a snapshot has hidden it, with an index from which it works", async () => {
    await using cluster = await openTestStores(ACCOUNT);
    const { index } = await cluster.member("a").dispatch(80);
    await expect(cluster.member("a").dispatch(80)).rejects.toThrow("no funds");
    await cluster.member("a").node.takeSnapshot();
    const store = await cluster.restart("a");
    const firstFrom = (from: number) => firstValueFrom(store.actions({ from }));
    const failure = await firstFrom(index).catch((error: unknown) => error);
    expect(failure).toBeInstanceOf(StorageError);
    const from = Number(/before index (\d+) were refused/.exec(String(failure))?.[1]);
    await expect(store.dispatch(90)).rejects.toThrow("no funds");
    expect(await firstFrom(from)).toMatchObject({ action: 90, refusal: "no funds" });
    await expect(firstFrom(index)).rejects.toThrow(StorageError);
  });

  test("is remembered with the beginning of its message, until 8 MiB of later ones have come", () => {
    const refusals = new Refusals({ told: (outcome) => outcome });
    const outcome = { ok: false, message: "x".repeat(1 << 20) } as const;
    for (let index = 1; index <= 10_000; index += 1) refusals.noteBatch([{ index, term: 1, command: 0 }], [outcome]);
    expect([1, 5_000, 7_000, 10_000].map((index) => refusals.at(index)?.length)).toEqual([
      undefined,
      undefined,
      1_000,
      1_000,
    ]);
    for (let index = 1; index <= 10_000; index += 1)
      expect(refusals.isForgotten(index, 0)).toBe(refusals.at(index) === undefined);
  });
});
