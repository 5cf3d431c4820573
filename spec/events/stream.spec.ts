import {
  concatMap,
  config,
  type Connectable,
  finalize,
  map,
  publish,
  ReplaySubject,
  skip,
  Subject,
  Subscriber,
  take,
  throwError,
} from "rxjs";
import { ActionRefusedError, FatalError, StoppedError, StorageError } from "../../lib/base/errors.js";
import { nullReporter, systemClock } from "../../lib/base/ports.js";
import type { RaftEvent } from "../../lib/core/events.js";
import { ofType } from "../../lib/events/operators.js";
import type { Reporter } from "../../lib/events/reporter.js";
import { stamped } from "../../lib/events/stamp.js";
import { viewsOf } from "../../lib/events/views.js";
import { body, electedIn, EVENT_TYPES } from "../support/events.js";
import { FakeNode } from "../support/fake-node.js";
import { recorded } from "../support/recorded.js";
import { guarded } from "../../lib/events/guard.js";

const ONE = [body("ReadServed")];
const seqOf = (event: RaftEvent) => event.seq;

function streamWith(reporter?: Reporter) {
  const unhandled: unknown[] = [];
  const stream = new FakeNode({ reporter, onUnhandledError: (error) => unhandled.push(error) });
  return { stream, unhandled };
}

/** A stream that publishes `SubscriberFailed`, because its node runs. Its next event has the number 2. */
function runningStream() {
  const made = streamWith();
  made.stream.turn(body("NodeStarted"));
  return made;
}

const typeOf = (event: RaftEvent) => event.type;
const boom = (): never => {
  throw new Error("boom");
};

describe("the stream of events", () => {
  test("adds the number, the run, the node and the time to every event", () => {
    const { stream } = streamWith();
    const { notes } = recorded(stream.events);
    stream.publish({ events: [body("NewLeader", { term: 3, leaderId: "b" })], at: 12.5, wallTime: 1_700_000_000_000 });
    expect(notes).toEqual([
      {
        type: "NewLeader",
        seq: 1,
        runId: "run-1",
        nodeId: "a",
        at: 12.5,
        wallTime: 1_700_000_000_000,
        term: 3,
        leaderId: "b",
        previousLeaderId: null,
      },
    ]);
    expect(stream.metrics.value.seq).toBe(1);
  });

  test("doesn’t change the event object of the core", () => {
    const { stream } = streamWith();
    const { notes } = recorded(stream.events);
    const fact = Object.freeze(body("ReadServed"));
    stream.turn(fact);
    expect(notes[0]).not.toBe(fact);
    expect(fact).not.toHaveProperty("seq");
  });

  test("the reporter receives each event before the subscribers", () => {
    const trace: string[] = [];
    const { stream } = streamWith({ report: (event) => trace.push(`reporter ${event.seq}`) });
    stream.events.subscribe((event) => trace.push(`subscriber ${event.seq}`));
    stream.turn(...ONE, ...ONE);
    expect(trace).toEqual(["reporter 1", "subscriber 1", "reporter 2", "subscriber 2"]);
  });

  test("without a reporter and a subscriber no event is built, and seq advances", () => {
    const { stream } = streamWith(nullReporter);
    const untouchable = new Proxy(body("ReadServed"), {
      ownKeys: () => {
        throw new Error("copied");
      },
    });
    expect(stream.isHeard.value).toBe(false);
    const wallTime = jest.fn(() => 0);
    new FakeNode({ clock: { ...systemClock, wallTime } }).turn(...ONE);
    expect(wallTime).not.toHaveBeenCalled();
    stream.turn(untouchable, untouchable);
    expect(stream.metrics.value.seq).toBe(2);
  });

  test("S70 seq has no gap after bursts, several role changes in a turn, and turns without a subscriber", () => {
    const { stream } = streamWith();
    const flips = [...electedIn(1), body("LeadershipLost"), ...electedIn(2)];
    stream.turn(...flips);
    const { notes, subscription } = recorded(stream.events, seqOf);
    for (let turn = 0; turn < 50; turn++) stream.turn(...flips);
    subscription.unsubscribe();
    stream.turn(...ONE);
    expect(notes).toEqual(Array.from({ length: 50 * flips.length }, (_, i) => flips.length + 1 + i));
    expect(stream.metrics.value.seq).toBe(51 * flips.length + 1);
  });

  test("S70 seq has no gap when the reporter throws", () => {
    const seen: number[] = [];
    const { stream } = streamWith({
      report: (event) => {
        seen.push(event.seq);
        throw new Error("reporter");
      },
    });
    stream.turn(...ONE, ...ONE, ...ONE);
    stream.turn(...ONE);
    expect(seen).toEqual([1, 2, 3, 4]);
  });

  test("complete and error end the stream of events", () => {
    const stopped = streamWith().stream;
    const early = recorded(stopped.events, seqOf);
    stopped.turn(...ONE);
    stopped.end(null);
    expect(early.notes).toEqual([1, "complete"]);
    expect(recorded(stopped.events).notes).toEqual(["complete"]);

    const failed = streamWith().stream;
    const watching = recorded(failed.events);
    failed.end(new Error("disk"));
    expect(watching.notes).toEqual(["error: disk"]);
    expect(recorded(failed.events).notes).toEqual(["error: disk"]);
  });

  test("a subscriber can't publish an event through the stream", () => {
    expect("next" in streamWith().stream.events).toBe(false);
  });
});

describe("the reporter", () => {
  test("may be a Subject, which completes when the node stops and errors if it fails", () => {
    const [stopped, failed] = [new Subject<RaftEvent>(), new Subject<RaftEvent>()];
    const notes = [stopped, failed].map((reporter) => recorded(reporter, typeOf).notes);
    streamWith(stopped).stream.stop();
    streamWith(failed).stream.fail(new Error("disk"));
    expect(notes).toEqual([
      ["NodeStopped", "complete"],
      ["FatalErrorRaised", "NodeStopped", "error: disk"],
    ]);
  });

  test("gets an end that came during an opening, once that opening has succeeded", async () => {
    const reporter = new Subject<RaftEvent>();
    const { notes } = recorded(reporter, typeOf);
    const { stream } = streamWith(reporter);
    const opening = stream.opening(() => Promise.resolve());
    stream.fail(new Error("disk"));
    expect(notes).toEqual(["FatalErrorRaised", "NodeStopped"]);
    await opening;
    expect(notes).toEqual(["FatalErrorRaised", "NodeStopped", "error: disk"]);
  });

  test.each<[string, (note: (event: RaftEvent) => void) => Reporter]>([
    ["a function", (note) => note],
    ["an Observer with only `next`", (next) => ({ next })],
    ["an object with `report`", (report) => ({ report })],
    ["a Subject with `report`, which is preferred", (report) => Object.assign(new Subject<RaftEvent>(), { report })],
  ])("may be %s, and needs no error handler", (_, reporterOf) => {
    const seen: string[] = [];
    const { stream, unhandled } = streamWith(reporterOf(({ type }) => seen.push(type)));
    expect(rethrownBy(() => stream.fail(new FatalError("append", { cause: "disk" })))).toEqual([]);
    expect([seen, unhandled]).toEqual([["FatalErrorRaised", "NodeStopped"], []]);
  });
});

describe("a reporter that throws", () => {
  test("is reported once, and the subscribers still get every event", () => {
    const { stream, unhandled } = streamWith({ report: boom });
    const { notes } = recorded(stream.events, seqOf);
    stream.turn(...ONE, ...ONE, ...ONE);
    expect(unhandled).toEqual([new Error("boom")]);
    expect(notes).toEqual([1, 2, 3]);
  });

  test("causes one SubscriberFailed event after each turn, which counts every exception", async () => {
    const { stream } = streamWith(boom);
    const { notes } = recorded(stream.events.pipe(ofType("SubscriberFailed")));
    stream.turn(body("NodeStarted", { term: 4 }), ...ONE);
    await new Promise(setImmediate);
    expect(notes).toMatchObject([{ seq: 3, term: 4, error: "boom", count: 2 }]);
    stream.turn(...ONE);
    expect(notes).toMatchObject([{ seq: 3 }, { seq: 5, count: 2 }]);
  });

  test("causes no event after NodeStopped", () => {
    const { stream } = streamWith(boom);
    stream.turn(body("NodeStarted"));
    const { notes } = recorded(stream.events, typeOf);
    stream.stop();
    expect(notes).toEqual(["NodeStopped", "complete"]);
  });

  test("may throw any value, and onUnhandledError may throw too", () => {
    const reporter = (): void => {
      // eslint-disable-next-line @typescript-eslint/only-throw-error -- users may throw any value
      throw "plain text";
    };
    const stream = new FakeNode({ reporter, onUnhandledError: boom });
    const { notes } = recorded(stream.events);
    stream.turn(body("NodeStarted"));
    expect(notes[1]).toMatchObject({ type: "SubscriberFailed", error: "plain text" });
  });
});

/** Returns the exceptions that RxJS would rethrow from a timer, and that would end the process. */
function rethrownBy(act: () => void): unknown[] {
  const thrown: unknown[] = [];
  config.onUnhandledError = (error) => thrown.push(error);
  jest.useFakeTimers();
  try {
    act();
    jest.runAllTimers();
    return thrown;
  } finally {
    jest.useRealTimers();
    config.onUnhandledError = null;
  }
}

describe("a bug in a subscriber", () => {
  test.each<[string, (stream: FakeNode) => unknown]>([
    ["a handler of events", ({ events }) => events.subscribe(boom)],
    ["an Observer", ({ events }) => events.subscribe({ next: boom, error: () => undefined })],
    ["a handler of metrics", ({ metrics }) => metrics.subscribe(({ seq }) => seq > 1 && boom())],
    ["a view of the metrics", (stream) => viewsOf(stream).dataMetrics.pipe(skip(1)).subscribe(boom)],
    ["a handler at the end of two pipes", ({ events }) => events.pipe(take(5)).pipe(map(seqOf)).subscribe(boom)],
    ["an operator without an error handler", ({ events }) => events.pipe(map(boom)).subscribe()],
  ])("is counted and reported, and does not end the process: %s", (_, listen) => {
    const { stream, unhandled } = runningStream();
    listen(stream);
    expect(rethrownBy(() => stream.turn(body("CommitAdvanced")))).toEqual([]);
    expect(unhandled).toEqual([new Error("boom")]);
    expect(stream.metrics.value.counters.subscriberErrors).toBe(1);
  });

  test("is counted if the handler is async, and causes no endless series of events", async () => {
    const { stream, unhandled } = runningStream();
    // eslint-disable-next-line @typescript-eslint/no-misused-promises -- the mistake under test
    stream.events.subscribe(async () => boom());
    const { notes } = recorded(stream.events, typeOf);
    stream.turn(...ONE);
    await new Promise(setImmediate);
    expect([notes, unhandled]).toEqual([["ReadServed", "SubscriberFailed"], [new Error("boom")]]);
  });

  test("is reported for each subscriber that has one", () => {
    const { stream, unhandled } = streamWith();
    stream.events.subscribe(boom);
    stream.events.subscribe(boom);
    stream.turn(...ONE, ...ONE);
    expect(unhandled).toHaveLength(2);
  });

  test("differs from a failed node, whose error ends the process unless there is an error handler", () => {
    const { stream, unhandled } = runningStream();
    const fault = new FatalError("append", { cause: "disk" });
    stream.events.pipe(map(seqOf)).subscribe();
    expect([rethrownBy(() => stream.fail(fault)), unhandled]).toEqual([[fault], []]);
  });

  test("includes a call that is refused inside a pipe", () => {
    const { stream, unhandled } = runningStream();
    const refusal = new ActionRefusedError("out of stock");
    stream.events.pipe(concatMap(() => throwError(() => refusal))).subscribe();
    expect([rethrownBy(() => stream.turn(...ONE)), unhandled]).toEqual([[], [refusal]]);
  });

  test("does not include a call that fails because the node has", () => {
    const { stream, unhandled } = runningStream();
    const stopped = new StoppedError("failed");
    stream.events.pipe(concatMap(() => throwError(() => stopped))).subscribe();
    const rethrown = rethrownBy(() => stream.fail(new FatalError("append", { cause: "disk" })));
    expect([rethrown, unhandled]).toEqual([[stopped], []]);
  });

  test("does not include an error with which rxraft ends a stream itself", () => {
    const { stream, unhandled } = runningStream();
    const compacted = new StorageError("read", "the entry is compacted");
    const entries = guarded(
      throwError(() => compacted),
      stream.failures,
    );
    expect([rethrownBy(() => stream.metrics.pipe(concatMap(() => entries)).subscribe()), unhandled]).toEqual([
      [compacted],
      [],
    ]);
  });

  test("leaves `this` in an Observer, and `connect` on a published stream", () => {
    const { stream } = runningStream();
    const subject = new ReplaySubject<RaftEvent>();
    // eslint-disable-next-line @typescript-eslint/no-deprecated -- programs still use it
    const published = stream.events.pipe(publish()) as Connectable<RaftEvent>;
    published.subscribe(subject);
    published.connect();
    stream.turn(...ONE);
    expect(recorded(subject, seqOf).notes).toEqual([2]);
  });
});

describe("subscribers that throw, subscribe or unsubscribe during an event", () => {
  test("S72 a subscriber that throws goes on receiving events, like the others", () => {
    const { stream, unhandled } = streamWith();
    const before = recorded(stream.events, seqOf);
    const own: number[] = [];
    stream.events.subscribe((event) => own.push(event.seq) && boom());
    const after = recorded(stream.events, seqOf);
    stream.turn(...ONE, ...ONE);
    expect([before.notes, own, after.notes, unhandled]).toEqual([[1, 2], [1, 2], [1, 2], [new Error("boom")]]);
  });

  test("S72 an operator that throws ends only its own subscription", () => {
    const { stream } = streamWith();
    const thrower = map((event: RaftEvent) => {
      if (event.seq === 1) throw new Error("operator");
      return event.seq;
    });
    const failing = recorded(stream.events.pipe(thrower));
    const others = recorded(stream.events, seqOf);
    stream.turn(...ONE, ...ONE);
    expect([failing.notes, others.notes]).toEqual([["error: operator"], [1, 2]]);
  });

  test("S72 an instance of Subscriber that throws is counted like a reporter, and the others get the event", () => {
    const { stream, unhandled } = streamWith();
    class Bare extends Subscriber<RaftEvent> {
      override next(): void {
        throw new Error("bare");
      }
    }
    // eslint-disable-next-line @typescript-eslint/no-deprecated -- bypasses the error handling of RxJS
    stream.events.subscribe(new Bare());
    const others = recorded(stream.events, seqOf);
    expect(() => stream.turn(...ONE, ...ONE)).not.toThrow();
    expect(unhandled).toHaveLength(1);
    expect(stream.failures.take(1)).toMatchObject({ count: 2 });
    expect(others.notes).toEqual([1, 2]);
  });

  test("S72 a subscriber may unsubscribe itself or another; the rest get every event in order", () => {
    const { stream } = streamWith();
    const trace: string[] = [];
    stream.events.pipe(take(1)).subscribe((event) => trace.push(`once ${event.seq}`));
    const second = stream.events.subscribe((event) => trace.push(`second ${event.seq}`));
    stream.events.subscribe((event) => {
      trace.push(`third ${event.seq}`);
      second.unsubscribe();
    });
    stream.events.subscribe((event) => trace.push(`fourth ${event.seq}`));
    stream.turn(...ONE, ...ONE);
    expect(trace).toEqual(["once 1", "second 1", "third 1", "fourth 1", "third 2", "fourth 2"]);
  });

  test("S72 a subscriber that is unsubscribed before the event reaches it does not get the event", () => {
    const { stream } = streamWith();
    const trace: string[] = [];
    stream.events.subscribe(() => later.unsubscribe());
    const later = stream.events.subscribe((event) => trace.push(`later ${event.seq}`));
    stream.turn(...ONE);
    expect(trace).toEqual([]);
  });

  test("S72 a subscriber that is added during an event gets the next event, after the older subscribers", () => {
    const { stream } = streamWith();
    const trace: string[] = [];
    stream.events.subscribe((event) => {
      trace.push(`first ${event.seq}`);
      if (event.seq === 1) stream.events.subscribe((next) => trace.push(`new ${next.seq}`));
    });
    stream.events.subscribe((event) => trace.push(`second ${event.seq}`));
    stream.turn(...ONE, ...ONE);
    expect(trace).toEqual(["first 1", "second 1", "first 2", "second 2", "new 2"]);
  });
});

test.each([
  ["complete", null],
  ["error", new Error("fault")],
])("S72 every subscriber gets `%s`, even if the teardown of another subscriber throws", (end, fault) => {
  const { stream, unhandled } = streamWith();
  const trace: string[] = [];
  const follow = (name: string): void =>
    void stream.events.subscribe({
      complete: () => trace.push(`${name} complete`),
      error: () => trace.push(`${name} error`),
    });
  follow("first");
  stream.events.pipe(finalize(boom)).subscribe({ error: () => undefined });
  follow("last");
  stream.end(fault);
  follow("late");
  expect(trace).toEqual([`first ${end}`, `last ${end}`, `late ${end}`]);
  expect(String(unhandled[0])).toContain("boom");
});

describe("stamped", () => {
  it.each(EVENT_TYPES)("%s has the common fields first, then its own", (type) => {
    const fact = body(type, {});
    const event = stamped(fact, { nodeId: "a", runId: "run-1" }, 7, 12.5, 1_700_000_000_000);
    expect(event).toEqual({ seq: 7, runId: "run-1", nodeId: "a", at: 12.5, wallTime: 1_700_000_000_000, ...fact });
    expect(Object.keys(event).slice(0, 5)).toEqual(["seq", "runId", "nodeId", "at", "wallTime"]);
  });
});
