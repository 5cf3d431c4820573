import { config, finalize, map, Subscriber, take } from "rxjs";
import { nullReporter, type RaftReporter } from "../../lib/base/ports.js";
import type { RaftEvent } from "../../lib/core/events.js";
import { EventPublisher, stamped } from "../../lib/events/stream.js";
import { body, electedIn, EVENT_TYPES } from "../support/events.js";
import { recorded } from "../support/recorded.js";

const ONE = [body("ReadServed")];
const seqOf = (event: RaftEvent) => event.seq;

function publisherWith(reporter?: RaftReporter) {
  const unhandled: unknown[] = [];
  const publisher = new EventPublisher({
    nodeId: "a",
    runId: "run-1",
    onUnhandledError: (error) => unhandled.push(error),
    ...(reporter && { reporter }),
  });
  return { publisher, unhandled };
}

describe("EventPublisher", () => {
  test("adds the number, the run, the node and the time to every event", () => {
    const { publisher } = publisherWith();
    const { notes } = recorded(publisher.events);
    publisher.publish([body("NewLeader", { term: 3, leaderId: "b" })], 12.5, 1_700_000_000_000);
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
    expect(publisher.nextSeq).toBe(2);
  });

  test("doesn’t change the event object of the core", () => {
    const { publisher } = publisherWith();
    const { notes } = recorded(publisher.events);
    const fact = Object.freeze(body("ReadServed"));
    publisher.publish([fact], 0, 0);
    expect(notes[0]).not.toBe(fact);
    expect(fact).not.toHaveProperty("seq");
  });

  test("the reporter receives each event before the subscribers", () => {
    const trace: string[] = [];
    const { publisher } = publisherWith({ report: (event) => trace.push(`reporter ${event.seq}`) });
    publisher.events.subscribe((event) => trace.push(`subscriber ${event.seq}`));
    publisher.publish([...ONE, ...ONE], 0, 0);
    expect(trace).toEqual(["reporter 1", "subscriber 1", "reporter 2", "subscriber 2"]);
  });

  test("without a reporter and a subscriber no event is built, and seq advances", () => {
    const { publisher } = publisherWith(nullReporter);
    const untouchable = new Proxy(body("ReadServed"), {
      get: () => {
        throw new Error("read");
      },
      ownKeys: () => {
        throw new Error("copied");
      },
    });
    expect(publisher.isObserved).toBe(false);
    publisher.publish([untouchable, untouchable], 0, 0);
    expect(publisher.nextSeq).toBe(3);
  });

  test("S70 seq has no gap after bursts, several role changes in a turn, and turns without a subscriber", () => {
    const { publisher } = publisherWith();
    const flips = [...electedIn(1), body("LeadershipLost"), ...electedIn(2)];
    publisher.publish(flips, 0, 0);
    const { notes, subscription } = recorded(publisher.events, seqOf);
    for (let turn = 0; turn < 50; turn++) publisher.publish(flips, turn, turn);
    subscription.unsubscribe();
    publisher.publish(ONE, 99, 99);
    expect(notes).toEqual(Array.from({ length: 50 * flips.length }, (_, i) => flips.length + 1 + i));
    expect(publisher.nextSeq).toBe(51 * flips.length + 2);
  });

  test("S70 seq has no gap when the reporter throws", () => {
    const seen: number[] = [];
    const { publisher } = publisherWith({
      report: (event) => {
        seen.push(event.seq);
        throw new Error("reporter");
      },
    });
    publisher.publish([...ONE, ...ONE, ...ONE], 0, 0);
    publisher.publish(ONE, 0, 0);
    expect(seen).toEqual([1, 2, 3, 4]);
  });

  test("complete and error end the stream of events", () => {
    const stopped = publisherWith().publisher;
    const early = recorded(stopped.events, seqOf);
    stopped.publish(ONE, 0, 0);
    stopped.complete();
    expect(early.notes).toEqual([1, "complete"]);
    expect(recorded(stopped.events).notes).toEqual(["complete"]);

    const failed = publisherWith().publisher;
    const watching = recorded(failed.events);
    failed.error(new Error("disk"));
    expect(watching.notes).toEqual(["error: disk"]);
    expect(recorded(failed.events).notes).toEqual(["error: disk"]);
  });

  test("a subscriber can't publish an event through the stream", () => {
    expect("next" in publisherWith().publisher.events).toBe(false);
  });
});

describe("a reporter that throws", () => {
  const thrower: RaftReporter = {
    report: () => {
      throw new Error("boom");
    },
  };

  test("is reported once, and the subscribers still get every event", () => {
    const { publisher, unhandled } = publisherWith(thrower);
    const { notes } = recorded(publisher.events, seqOf);
    publisher.publish([...ONE, ...ONE, ...ONE], 0, 0);
    expect(unhandled).toEqual([new Error("boom")]);
    expect(notes).toEqual([1, 2, 3]);
  });

  test("causes one SubscriberFailed event in the next turn, whatever the number of exceptions", () => {
    const { publisher } = publisherWith(thrower);
    expect(publisher.takeFailure(1)).toBeNull();
    publisher.publish([...ONE, ...ONE], 0, 0);
    expect(publisher.takeFailure(4)).toEqual({ type: "SubscriberFailed", term: 4, error: "boom", count: 2 });
    expect(publisher.takeFailure(4)).toBeNull();
  });

  test("doesn’t cause an endless series of events when it throws on SubscriberFailed, and every exception is counted", () => {
    const { publisher } = publisherWith(thrower);
    publisher.publish(ONE, 0, 0);
    const first = publisher.takeFailure(1);
    publisher.publish(first === null ? [] : [first], 0, 0);
    expect(publisher.takeFailure(1)).toBeNull();
    publisher.publish(ONE, 0, 0);
    expect(publisher.takeFailure(1)).toMatchObject({ count: 2 });
  });

  test("may throw any value, and onUnhandledError may throw too", () => {
    const publisher = new EventPublisher({
      nodeId: "a",
      runId: "run-1",
      reporter: {
        report: () => {
          // eslint-disable-next-line @typescript-eslint/only-throw-error -- users may throw any value
          throw "plain text";
        },
      },
      onUnhandledError: () => {
        throw new Error("nobody home");
      },
    });
    expect(() => publisher.publish(ONE, 0, 0)).not.toThrow();
    expect(publisher.takeFailure(1)).toMatchObject({ error: "plain text" });
  });
});

describe("subscribers that throw, subscribe or unsubscribe during an event", () => {
  const previous = config.onUnhandledError;
  afterEach(() => {
    config.onUnhandledError = previous;
  });

  test("S72 a subscriber that throws goes on receiving events, like the others; RxJS reports the exception later", async () => {
    const late: unknown[] = [];
    config.onUnhandledError = (error) => late.push(error);
    const { publisher } = publisherWith();
    const before = recorded(publisher.events, seqOf);
    const own: number[] = [];
    publisher.events.subscribe((event) => {
      own.push(event.seq);
      throw new Error("handler");
    });
    const after = recorded(publisher.events, seqOf);
    publisher.publish([...ONE, ...ONE], 0, 0);
    expect([before.notes, own, after.notes, late]).toEqual([[1, 2], [1, 2], [1, 2], []]);
    await new Promise((resolve) => setTimeout(resolve, 0));
    expect(late).toEqual([new Error("handler"), new Error("handler")]);
  });

  test("S72 an operator that throws ends only its own subscription", () => {
    const { publisher } = publisherWith();
    const thrower = map((event: RaftEvent) => {
      if (event.seq === 1) throw new Error("operator");
      return event.seq;
    });
    const failing = recorded(publisher.events.pipe(thrower));
    const others = recorded(publisher.events, seqOf);
    publisher.publish([...ONE, ...ONE], 0, 0);
    expect([failing.notes, others.notes]).toEqual([["error: operator"], [1, 2]]);
  });

  test("S72 an instance of Subscriber that throws is counted like a reporter, and the others get the event", () => {
    const { publisher, unhandled } = publisherWith();
    class Bare extends Subscriber<RaftEvent> {
      override next(): void {
        throw new Error("bare");
      }
    }
    // eslint-disable-next-line @typescript-eslint/no-deprecated -- bypasses the error handling of RxJS
    publisher.events.subscribe(new Bare());
    const others = recorded(publisher.events, seqOf);
    expect(() => publisher.publish([...ONE, ...ONE], 0, 0)).not.toThrow();
    expect(unhandled).toHaveLength(1);
    expect(publisher.takeFailure(1)).toMatchObject({ count: 2 });
    expect(others.notes).toEqual([1, 2]);
  });

  test("S72 a subscriber may unsubscribe itself or another; the rest get every event in order", () => {
    const { publisher } = publisherWith();
    const trace: string[] = [];
    publisher.events.pipe(take(1)).subscribe((event) => trace.push(`once ${event.seq}`));
    const second = publisher.events.subscribe((event) => trace.push(`second ${event.seq}`));
    publisher.events.subscribe((event) => {
      trace.push(`third ${event.seq}`);
      second.unsubscribe();
    });
    publisher.events.subscribe((event) => trace.push(`fourth ${event.seq}`));
    publisher.publish([...ONE, ...ONE], 0, 0);
    expect(trace).toEqual(["once 1", "second 1", "third 1", "fourth 1", "third 2", "fourth 2"]);
  });

  test("S72 a subscriber that is unsubscribed before the event reaches it does not get the event", () => {
    const { publisher } = publisherWith();
    const trace: string[] = [];
    publisher.events.subscribe(() => later.unsubscribe());
    const later = publisher.events.subscribe((event) => trace.push(`later ${event.seq}`));
    publisher.publish(ONE, 0, 0);
    expect(trace).toEqual([]);
  });

  test("S72 a subscriber that is added during an event gets the next event, after the older subscribers", () => {
    const { publisher } = publisherWith();
    const trace: string[] = [];
    publisher.events.subscribe((event) => {
      trace.push(`first ${event.seq}`);
      if (event.seq === 1) publisher.events.subscribe((next) => trace.push(`new ${next.seq}`));
    });
    publisher.events.subscribe((event) => trace.push(`second ${event.seq}`));
    publisher.publish([...ONE, ...ONE], 0, 0);
    expect(trace).toEqual(["first 1", "second 1", "first 2", "second 2", "new 2"]);
  });

  test("S72 a reporter that calls publish gets an error, and the subscribers get the event", () => {
    const { publisher, unhandled } = publisherWith({ report: () => publisher.publish(ONE, 0, 0) });
    const { notes } = recorded(publisher.events, seqOf);
    publisher.publish([...ONE, ...ONE], 0, 0);
    expect(notes).toEqual([1, 2]);
    expect(unhandled).toEqual([expect.objectContaining({ message: expect.stringMatching(/only the turn loop/) })]);
  });
});

test.each(["complete", "error"] as const)(
  "S72 every subscriber gets `%s`, even if the teardown of another subscriber throws",
  (end) => {
    const thrown: unknown[] = [];
    config.onUnhandledError = (error) => thrown.push(error);
    jest.useFakeTimers();
    try {
      const { publisher } = publisherWith();
      const trace: string[] = [];
      const follow = (name: string): void =>
        void publisher.events.subscribe({
          complete: () => trace.push(`${name} complete`),
          error: () => trace.push(`${name} error`),
        });
      follow("first");
      publisher.events
        .pipe(
          finalize(() => {
            throw new Error("teardown");
          }),
        )
        .subscribe({ error: () => undefined });
      follow("last");
      publisher[end](new Error("fault"));
      follow("late");
      expect(trace).toEqual([`first ${end}`, `last ${end}`, `late ${end}`]);
      jest.runAllTimers();
      expect(String(thrown[0])).toContain("teardown");
    } finally {
      jest.useRealTimers();
      config.onUnhandledError = null;
    }
  },
);

describe("stamped", () => {
  it.each(EVENT_TYPES)("%s has the common fields first, then its own", (type) => {
    const fact = body(type, {});
    const event = stamped(fact, { nodeId: "a", runId: "run-1" }, 7, 12.5, 1_700_000_000_000);
    expect(event).toEqual({ seq: 7, runId: "run-1", nodeId: "a", at: 12.5, wallTime: 1_700_000_000_000, ...fact });
    expect(Object.keys(event).slice(0, 5)).toEqual(["seq", "runId", "nodeId", "at", "wallTime"]);
  });
});
