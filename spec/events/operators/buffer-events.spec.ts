import { EMPTY, NEVER, type Observable, of, Subject, throwError, VirtualTimeScheduler } from "rxjs";
import { ConfigError, OverloadedError } from "../../../lib/base/errors.js";
import type { RaftEvent } from "../../../lib/core/events.js";
import { bufferEvents, type BufferEventsOptions, type StreamItem } from "../../../lib/events/buffer.js";
import { recent } from "../../../lib/events/recent.js";
import { body, event } from "../../support/events.js";
import { FakeNode } from "../../support/fake-node.js";
import { marbles } from "../../support/marbles.js";
import { recorded } from "../../support/recorded.js";
import { written } from "../../support/stream-items.js";

const EVENTS: Record<string, RaftEvent> = Object.fromEntries(
  [..."123456789"].map((n) => [n, event(Number(n), "CommitAdvanced")]),
);
const DROP_OLDEST: BufferEventsOptions = { capacity: 3, onOverflow: "dropOldest" };
const DROP_NEWEST: BufferEventsOptions = { capacity: 3, onOverflow: "dropNewest" };
const FAIL: BufferEventsOptions = { capacity: 3, onOverflow: "error" };
const OVERLOADED = new OverloadedError("the buffer of bufferEvents", 3);

interface Run {
  readonly events: string;
  readonly gives: string;
  /** The batch that each letter of `gives` stands for, in the notation of `written()`. */
  readonly batches?: Record<string, string>;
  readonly options?: BufferEventsOptions;
  readonly error?: unknown;
  readonly unsubscription?: string;
}

/** Checks `bufferEvents` with a consumer that needs three frames for each batch. */
function check({ events, gives, batches = {}, options = DROP_OLDEST, error, unsubscription }: Run): void {
  marbles(({ hot, cold, expectObservable }) => {
    const consume = (batch: readonly StreamItem[]) => cold("---(x|)", { x: written(batch) });
    expectObservable(hot(events, EVENTS).pipe(bufferEvents(consume, options)), unsubscription).toBe(
      gives,
      batches,
      error,
    );
  });
}

describe("bufferEvents", () => {
  test("collects the events that arrive while the consumer is busy, and passes them on as one batch", () =>
    check({ events: "-1-23---4-|", gives: "----a--b---(c|)", batches: { a: "1", b: "2 3", c: "4" } }));

  test("takes a batch for done if the consumer returns nothing", () => {
    const [scheduler, source, batches] = [new VirtualTimeScheduler(), new Subject<RaftEvent>(), [] as string[]];
    const consume = (batch: readonly StreamItem[]): void => void batches.push(written(batch));
    const { notes } = recorded(source.pipe(bufferEvents(consume as never, { ...FAIL, scheduler })));
    for (const seq of [1, 2]) {
      source.next(event(seq, "CommitAdvanced"));
      scheduler.flush();
    }
    source.complete();
    expect([batches, notes]).toEqual([["1", "2"], ["complete"]]);
  });

  test("puts the events of one turn into one batch", () =>
    check({ events: "-(123)---|", gives: "----a----|", batches: { a: "1 2 3" } }));

  test("with `dropOldest`, keeps the newest events, after an EventsMissed for the dropped events", () =>
    check({ events: "-1(23456)|", gives: "----a--b-|", batches: { a: "1", b: "!2-3 4 5 6" } }));

  test("with `dropNewest`, keeps the oldest events, before an EventsMissed for the dropped events", () =>
    check({ events: "-1(23456)|", gives: "----a--b-|", batches: { a: "1", b: "2 3 4 !5-6" }, options: DROP_NEWEST }));

  test.each([
    ["log indexes", (n: number) => ({ index: 10 * n }), DROP_OLDEST, { from: 10, to: 20 }],
    ["positions, if the oldest have no number", String, DROP_OLDEST, { from: 1, to: 2 }],
    ["positions, if the newest have no number", String, DROP_NEWEST, { from: 4, to: 5 }],
  ])("names a gap in other values by their %s", (_, itemOf, options, range) => {
    const scheduler = new VirtualTimeScheduler();
    const items = of(...[1, 2, 3, 4, 5].map((n) => itemOf(n) as { index: number }));
    const { notes } = recorded(items.pipe(bufferEvents((batch) => batch, { ...options, scheduler })));
    scheduler.flush();
    expect(notes).toContainEqual({ type: "EventsMissed", ...range });
  });

  test("after a gap the next events follow without another EventsMissed", () => {
    check({ events: "-1(23456)-7|", gives: "----a--b-----(c|)", batches: { a: "1", b: "!2-3 4 5 6", c: "7" } });
    check({
      events: "-1(23456)-7|",
      gives: "----a--b-----(c|)",
      batches: { a: "1", b: "2 3 4 !5-6", c: "7" },
      options: DROP_NEWEST,
    });
  });

  test("with `error`, ends the stream when an event does not fit into the queue", () => {
    check({
      events: "-1(234)---|",
      gives: "----a--b--|",
      batches: { a: "1", b: "2 3 4" },
      options: FAIL,
      error: OVERLOADED,
    });
    check({ events: "-1(2345)--|", gives: "--#", options: FAIL, error: OVERLOADED });
  });

  test("an empty stream stays empty", () => check({ events: "|", gives: "|" }));
  test("a silent stream stays silent", () => check({ events: "-", gives: "-" }));
  test("consumes the queue before it completes", () =>
    check({ events: "-1-2|", gives: "----a--(b|)", batches: { a: "1", b: "2" } }));
  test("consumes the queue before it errors, because the last events explain the error", () =>
    check({ events: "-1-2#", gives: "----a--(b#)", batches: { a: "1", b: "2" }, error: "error" }));
  test("passes an error on at once if the queue is empty", () =>
    check({ events: "-1-----#", gives: "----a--#", batches: { a: "1" }, error: "error" }));

  test("unsubscribes from the source and from the current batch", () =>
    marbles(({ hot, cold, expectObservable, expectSubscriptions }) => {
      const source = hot("-1-2-3-", EVENTS);
      const batch = cold("-----x|");
      expectObservable(source.pipe(bufferEvents(() => batch, DROP_OLDEST)), "^---!").toBe("-----");
      expectSubscriptions(source.subscriptions).toBe("^---!");
      expectSubscriptions(batch.subscriptions).toBe("-^--!");
    }));

  test("an error of the consumer ends the stream and unsubscribes from the source", () =>
    marbles(({ hot, cold, expectObservable, expectSubscriptions }) => {
      const source = hot("-1-2-3-", EVENTS);
      expectObservable(source.pipe(bufferEvents(() => cold("--#"), DROP_OLDEST))).toBe("---#");
      expectSubscriptions(source.subscriptions).toBe("^--!");
    }));

  test.each([
    [
      "throws",
      (): Observable<never> => {
        throw new Error("consumer");
      },
    ],
    ["rejects", () => Promise.reject(new Error("consumer"))],
    ["errors", () => throwError(() => new Error("consumer"))],
  ])("the stream ends with an error if the consumer %s", async (_how, consume) => {
    const events = new Subject<RaftEvent>();
    const { notes } = recorded(events.pipe(bufferEvents(consume, DROP_OLDEST)));
    events.next(event(1, "ReadServed"));
    await turnsOfTheLoop();
    expect(notes).toEqual(["error: consumer"]);
    expect(events.observed).toBe(false);
  });

  test("never calls the consumer while an event is being published", async () => {
    const events = new Subject<RaftEvent>();
    const batches: string[] = [];
    events
      .pipe(
        bufferEvents((batch) => {
          batches.push(written(batch));
          return EMPTY;
        }, DROP_OLDEST),
      )
      .subscribe();
    events.next(event(1, "ReadServed"));
    events.next(event(2, "ReadServed"));
    expect(batches).toEqual([]);
    await turnsOfTheLoop();
    expect(batches).toEqual(["1 2"]);
  });

  test("a consumer that causes events gets them in its next batch", async () => {
    const events = new Subject<RaftEvent>();
    const { notes } = recorded(
      events.pipe(
        bufferEvents((batch) => {
          const last = batch.at(-1);
          if (last?.type === "ReadServed" && last.seq < 3) events.next(event(last.seq + 1, "ReadServed"));
          return of(written(batch));
        }, DROP_OLDEST),
      ),
    );
    events.next(event(1, "ReadServed"));
    await turnsOfTheLoop();
    expect(notes).toEqual(["1", "2", "3"]);
  });

  test("passes on every event or reports it as missed, whatever the consumer’s pace", async () => {
    const node = new FakeNode();
    const seen: StreamItem[] = [];
    let calls = 0;
    const consume = (batch: readonly StreamItem[]) => {
      seen.push(...batch);
      calls += 1;
      return calls % 3 === 0 ? EMPTY : new Promise<void>((resolve) => setImmediate(resolve));
    };
    const { notes } = recorded(
      node.events.pipe(bufferEvents(consume, { capacity: 5, onOverflow: "dropOldest" })),
      () => "batch",
    );
    for (let turn = 0; turn < 40; turn++) {
      node.turn(...Array.from({ length: turn % 9 }, () => body("CommitAdvanced")));
      if (turn % 2 === 0) await turnsOfTheLoop(1);
    }
    node.stop();
    await turnsOfTheLoop(20);
    expect(notes.at(-1)).toBe("complete");
    expect(seqsOf(seen)).toEqual(Array.from({ length: node.metrics.value.seq }, (_, i) => i + 1));
    expect(seen.some(({ type }) => type === "EventsMissed")).toBe(true);
  });

  test("accepts the items of `recent`, and reports dropped items after the gap that `recent` reported", async () => {
    const node = new FakeNode();
    const history = recent(node, 2);
    node.turn(...Array.from({ length: 6 }, () => body("CommitAdvanced")));
    const { notes } = recorded(
      history.since(1).pipe(bufferEvents((batch) => of(written(batch)), { capacity: 1, onOverflow: "dropNewest" })),
    );
    await turnsOfTheLoop();
    expect(notes).toEqual(["!2-4 !4-6"]);
  });

  test("holds at most `capacity` events", () => {
    const events = new Subject<RaftEvent>();
    let batch: readonly StreamItem[] = [];
    const scheduler = new VirtualTimeScheduler();
    events
      .pipe(
        bufferEvents(
          (items) => {
            batch = items;
            return NEVER;
          },
          { ...DROP_OLDEST, scheduler },
        ),
      )
      .subscribe();
    for (let seq = 1; seq <= 10_000; seq++) events.next(event(seq, "ReadServed"));
    expect(scheduler.actions).toHaveLength(1);
    scheduler.flush();
    expect(written(batch)).toBe("!1-9997 9998 9999 10000");
  });

  test.each([0, -1, 1.5, Number.NaN, Number.POSITIVE_INFINITY])("refuses a capacity of %p", (capacity) => {
    expect(() => bufferEvents(() => EMPTY, { capacity, onOverflow: "error" })).toThrow(ConfigError);
  });
});

async function turnsOfTheLoop(count = 3): Promise<void> {
  for (let i = 0; i < count; i++) await new Promise((resolve) => setImmediate(resolve));
}

/** The numbers of all events, including the events in gaps. */
function seqsOf(items: readonly StreamItem[]): number[] {
  return items.flatMap((item) =>
    item.type === "EventsMissed"
      ? Array.from({ length: item.to - item.from + 1 }, (_, i) => item.from + i)
      : [item.seq],
  );
}
