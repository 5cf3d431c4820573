import { firstValueFrom, map, Subscriber } from "rxjs";
import { recorded } from "../../support/recorded.js";
import { when } from "../../support/served-store.js";
import { rejectionsReported } from "../../support/unhandled.js";
import type { Clause } from "./stage.js";

const bug = new Error("a bug in the handler");
function fail(): never {
  throw bug;
}

export function streams(test: Clause): void {
  test("state emits the current state at once, then each change", async ({ store, other }) => {
    const { notes } = recorded(store.state);
    expect(notes).toEqual([[]]);
    await store.dispatch("own");
    await other.dispatch("foreign");
    await when(store.state, (list) => list.length === 2);
    expect(notes).toEqual([[], ["own"], ["own", "foreign"]]);
    expect(recorded(store.state).notes).toEqual([["own", "foreign"]]);
  });

  test("a state is frozen, and the same object until it changes", async ({ store }) => {
    await store.dispatch("one");
    const { getValue, value } = store.state;
    await store.read();
    expect(Object.isFrozen(value)).toBe(true);
    expect(getValue()).toBe(value);
    expect(await firstValueFrom(store.state)).toBe(value);
  });

  test("connection is live, and emits only changes", async ({ store }) => {
    const { notes } = recorded(store.connection);
    await store.dispatch("one");
    expect([notes, store.connection.value]).toEqual([["live"], "live"]);
  });

  test("the streams work behind a Proxy, as in a reactive object of Vue", async ({ store }) => {
    const { notes } = recorded(new Proxy(store.state, {}).pipe(map((list) => list.length)));
    await store.dispatch("one");
    expect([notes, await firstValueFrom(new Proxy(store.connection, {}))]).toEqual([[0, 1], "live"]);
  });

  for (const [how, end] of Object.entries({ throws: fail, rejects: () => Promise.reject(bug) }))
    test(`a handler that ${how} keeps its subscription, and is reported once`, async ({ store, unhandled }) => {
      const lengths: number[] = [];
      // eslint-disable-next-line @typescript-eslint/no-misused-promises -- the subject of this test
      store.state.subscribe((list) => (lengths.push(list.length), end()));
      const { notes } = recorded(store.state);
      await store.dispatch("one");
      await store.dispatch("two");
      await rejectionsReported();
      expect([lengths, notes.length, unhandled]).toEqual([[0, 1, 2], 3, [bug]]);
    });

  test("the handlers of connection, of a pipe, and of the end are guarded too", async ({ store, unhandled }) => {
    store.connection.subscribe(fail);
    store.state.pipe(map((list) => list.length)).subscribe(fail);
    store.state.pipe(map(fail)).subscribe();
    store.state.subscribe({ complete: fail });
    await store.stop();
    expect(unhandled).toEqual([bug, bug, bug, bug]);
  });

  test("a Subscriber of its own class can't keep a state from the others", async ({ store, unhandled }) => {
    class Faulty extends Subscriber<unknown> {
      override next = fail;
    }
    // eslint-disable-next-line @typescript-eslint/no-deprecated -- programs still do this
    store.state.subscribe(new Faulty());
    const { notes } = recorded(store.state);
    await store.dispatch("one");
    expect([notes, unhandled]).toEqual([[[], ["one"]], [bug]]);
  });

  test("a handler may dispatch", async ({ store }) => {
    const calls: Promise<unknown>[] = [];
    store.state.subscribe((list) => list.length < 3 && calls.push(store.dispatch(String(list.length))));
    expect(await when(store.state, (list) => list.length === 3)).toEqual(["0", "1", "2"]);
    expect(await Promise.all(calls)).toMatchObject([{ value: 1 }, { value: 2 }, { value: 3 }]);
  });
}
