import { BehaviorSubject, firstValueFrom, type Observable, switchMap } from "rxjs";
import { ConfigError, EncodingError, OutdatedError } from "../../../lib/index.js";
import type { Querying } from "../../../lib/store/queries/interface.js";
import { recorded } from "../../support/recorded.js";
import { catchWarnings } from "../../support/warnings.js";
import type { Clause, PROGRAM } from "./stage.js";

/** A member warns of a query that has failed for a client, unless its handler has `onError`. */
const FRAGILE_HAS_FAILED = /the query "fragile" has failed/;

/** A member's own caller gets the query's exception. A client must not see it. */
const failureOfFragile = (store: object) => ("node" in store ? SyntaxError : EncodingError);

const asking = (store: object) => store as Querying<(typeof PROGRAM)["queries"]>;

export function queries(test: Clause): void {
  test("query includes what any store has dispatched, and undefined arrives as null", async ({ store, other }) => {
    await other.dispatch("apple");
    await other.dispatch("pear");
    const answer = await asking(store).query("startingWith", "p", { timeoutMs: 5_000 });
    expect([answer, Object.isFrozen(answer)]).toEqual([["pear"], true]);
    expect([await asking(store).query("count"), await asking(store).query("at", 7)]).toEqual([2, null]);
  });

  test("a stale query includes the store's own actions, and a wrong consistency is an error", async ({ store }) => {
    for (const count of [1, 2]) {
      await store.dispatch("apple");
      expect(await asking(store).query("count", undefined, { consistency: "stale" })).toBe(count);
    }
    for (const options of [{ consistency: "lease" }, { consistency: "stale", maxStalenessMs: 0 }] as const)
      expect(await asking(store).query("count", undefined, options)).toBe(2);
    const wrong = asking(store).query("count", undefined, { consistency: "eventual" as never });
    await expect(wrong).rejects.toThrow(ConfigError);
    await expect(wrong).rejects.toThrow('consistency is "eventual"; allowed: linearizable, lease, stale');
  });

  test("200 concurrent queries get their own answers, and one that throws fails alone", async ({ store, other }) => {
    using _warnings = catchWarnings(FRAGILE_HAS_FAILED);
    await other.dispatch("apple");
    const positions = Array.from({ length: 200 }, (_, i) => i % 2);
    const [before, failed, after] = [0, 1, 2].map((part) =>
      Promise.all(part === 1 ? [asking(store).query("fragile")] : positions.map((at) => asking(store).query("at", at))),
    );
    await expect(failed).rejects.toThrow(failureOfFragile(store));
    for (const answers of [before, after])
      expect(await answers).toEqual(positions.map((at) => (at === 0 ? "apple" : null)));
  });

  test("follow emits only changed answers, and dispatch resolves once they include it", async ({ store, other }) => {
    await other.dispatch("apple");
    const answers = asking(store).follow("startingWith", "a");
    expect(answers.value).toBeUndefined();
    const { notes } = recorded(answers);
    await firstValueFrom(answers);
    await store.dispatch("pear");
    await store.dispatch("apricot");
    expect(answers.getValue()).toEqual(["apple", "apricot"]);
    expect(notes).toEqual([["apple"], ["apple", "apricot"]]);
  });

  test("equal calls share their answer while one is subscribed", async ({ store }) => {
    const first = asking(store).follow("startingWith", "a");
    const subscription = first.subscribe();
    const answer = await firstValueFrom(first);
    expect(asking(store).follow("startingWith", "a").value).toBe(answer);
    expect(recorded(asking(store).follow("startingWith", "a")).notes).toEqual([answer]);
    expect(asking(store).follow("startingWith", "b").value).toBeUndefined();
    subscription.unsubscribe();
  });

  test("all answers and the state are of one moment", async ({ store }) => {
    const [count, all] = [asking(store).follow("count"), asking(store).follow("startingWith", "")];
    const seen: unknown[] = [];
    count.subscribe();
    all.subscribe();
    await Promise.all([firstValueFrom(count), firstValueFrom(all)]);
    const note = () => seen.push([count.value, all.value?.length, store.state.value.length]);
    for (const stream of [count, all, store.state] as Observable<unknown>[]) stream.subscribe(note);
    await store.dispatch("one");
    expect(seen).toEqual([0, 0, 0, 1, 1, 1].map((length) => [length, length, length]));
  });

  test("switchMap moves from one argument to the next", async ({ store }) => {
    await store.dispatch("apple");
    await store.dispatch("pear");
    const prefix = new BehaviorSubject("a");
    const { notes } = recorded(prefix.pipe(switchMap((each) => asking(store).follow("startingWith", each))));
    await firstValueFrom(asking(store).follow("startingWith", "a"));
    prefix.next("x");
    prefix.next("p");
    await firstValueFrom(asking(store).follow("startingWith", "p"));
    expect(notes).toEqual([["apple"], ["pear"]]);
  });

  test("a query that throws ends alone", async ({ store }) => {
    using _warnings = catchWarnings(FRAGILE_HAS_FAILED);
    const [fragile, count] = [asking(store).follow("fragile"), asking(store).follow("count")];
    const [broken, whole] = [recorded(fragile), recorded(count)];
    await Promise.all([firstValueFrom(fragile), firstValueFrom(count)]);
    await store.dispatch("one");
    await store.dispatch("two");
    expect([broken.notes, whole.notes]).toEqual([
      ["fine", expect.stringMatching(/^error/)],
      [0, 1, 2],
    ]);
    await expect(asking(store).query("fragile")).rejects.toThrow(failureOfFragile(store));
  });

  test("a wrong name or argument is an error of the call or the stream", async ({ store }) => {
    const cases = [
      ["toString", 1, OutdatedError],
      ["count", new Map(), EncodingError],
      ["count", "x".repeat(20_000), EncodingError],
    ] as const;
    for (const [name, argument, kind] of cases) {
      await expect(asking(store).query(name as "at", argument as never)).rejects.toThrow(kind);
      await expect(firstValueFrom(asking(store).follow(name as "at", argument as never))).rejects.toThrow(kind);
    }
  });

  test("a handler that throws ends nothing, and stop completes the stream", async ({ store, unhandled }) => {
    const count = asking(store).follow("count");
    const { notes } = recorded(count);
    count.subscribe(() => JSON.parse("{") as unknown);
    await firstValueFrom(count);
    await store.dispatch("one");
    await store.stop();
    expect([notes, count.value, unhandled.length]).toEqual([[0, 1, "complete"], 1, 1]);
  });

  test("an equal `follow` returns the same stream while the query has a subscriber", async ({ store }) => {
    const first = asking(store).follow("at", 0);
    const subscription = first.subscribe();
    await firstValueFrom(first);
    expect(asking(store).follow("at", 0)).toBe(first);
    expect(asking(store).follow("at", 1)).not.toBe(first);
    subscription.unsubscribe();
    expect([first.value, asking(store).follow("at", 0).value]).toEqual([null, undefined]);
  });
}
