import { expectTypeOf } from "expect-type";
import { type Observable, of } from "rxjs";
import type { EventOf, RaftEvent, RaftEventBody } from "../../../lib/core/events.js";
import { bufferEvents, type EventsMissed, type StreamItem } from "../../../lib/events/buffer.js";
import type { ActiveLeadership } from "../../../lib/events/leadership.js";
import { type reduceMetrics, toMetrics } from "../../../lib/events/metrics-fold.js";
import type { RaftMetrics } from "../../../lib/events/metrics.js";
import { type ObservedNode, ofType, waitFor } from "../../../lib/events/operators.js";
import type { RecentEvents } from "../../../lib/events/recent.js";
import { type Job, whileLeader } from "../../../lib/index.js";
import type { RaftNode } from "../../../lib/node/raft-node.js";

// The compiler is the test: it checks these functions, and nothing calls them.
declare const events: Observable<RaftEvent>;
declare const node: RaftNode<string, number>;
declare const history: RecentEvents;

describe("the types of the operators", () => {
  test("ofType narrows to the given kinds", () => {
    void (() => {
      expectTypeOf(events.pipe(ofType("NewLeader"))).toEqualTypeOf<Observable<EventOf<"NewLeader">>>();
      expectTypeOf(events.pipe(ofType("NewLeader", "LeaderLost"))).toEqualTypeOf<
        Observable<EventOf<"NewLeader" | "LeaderLost">>
      >();
      events.pipe(ofType("NewLeader", "LeaderLost")).subscribe((event) => {
        if (event.type === "NewLeader") expectTypeOf(event.leaderId).toEqualTypeOf<string>();
        else expectTypeOf(event).not.toHaveProperty("leaderId");
      });
    });
  });

  test("ofType does not compile with an unknown kind or without a kind", () => {
    void (() => {
      // @ts-expect-error -- no kind of event has this name
      ofType("NewLeadr");
      // @ts-expect-error -- one of the kinds is unknown
      ofType("NewLeader", "Nonsense");
      // @ts-expect-error -- at least one kind is required
      ofType();
    });
  });

  test("EventOf with several kinds is the union of these events, and RaftEvent is the union of all events", () => {
    expectTypeOf<EventOf<"NewLeader" | "LeaderLost">>().toEqualTypeOf<EventOf<"NewLeader"> | EventOf<"LeaderLost">>();
    expectTypeOf<Extract<RaftEvent, { type: "LeaseChanged" }>>().toEqualTypeOf<EventOf<"LeaseChanged">>();
    expectTypeOf<RaftEvent>().toExtend<RaftEventBody>();
  });

  test("every RaftNode is an ObservedNode", () => {
    expectTypeOf<RaftNode<string, number>>().toExtend<ObservedNode>();
    expectTypeOf<RaftNode<Uint8Array, void, string, boolean>>().toExtend<ObservedNode>();
  });

  test("whileLeader emits values of the job's type", () => {
    void (() => {
      const job = (leadership: ActiveLeadership) => of(leadership.fencingToken);
      expectTypeOf(whileLeader(node, job)).toEqualTypeOf<Observable<number> & Job>();
      expectTypeOf(whileLeader(node, async () => Promise.resolve("x"))).toEqualTypeOf<Observable<string> & Job>();
    });
  });

  test("waitFor takes a predicate over metrics and resolves with them", () => {
    void (() => {
      expectTypeOf(waitFor(node, ({ role }) => role === "leader")).toEqualTypeOf<Promise<RaftMetrics>>();
      // @ts-expect-error -- a predicate must return a boolean
      void waitFor(node, () => "yes");
    });
  });

  test("bufferEvents passes batches of the source's events and of EventsMissed", () => {
    void (() => {
      const piped = events.pipe(
        ofType("NewLeader"),
        bufferEvents(
          (batch) => {
            expectTypeOf(batch).toEqualTypeOf<readonly (EventOf<"NewLeader"> | EventsMissed)[]>();
            return of(batch.length);
          },
          { capacity: 10, onOverflow: "dropOldest" },
        ),
      );
      expectTypeOf(piped).toEqualTypeOf<Observable<number>>();
      // @ts-expect-error -- the strategies are `dropOldest`, `dropNewest` and `error`
      bufferEvents(() => of(1), { capacity: 10, onOverflow: "drop" });
    });
  });

  test("recent is an Observable of items with a type", () => {
    void (() => {
      expectTypeOf(history.since(3)).toEqualTypeOf<Observable<StreamItem>>();
      history.subscribe((item) => {
        if (item.type === "CurrentState") expectTypeOf(item.metrics).toEqualTypeOf<RaftMetrics>();
        if (item.type === "EventsMissed") expectTypeOf(item.to).toEqualTypeOf<number>();
      });
    });
  });
});

describe("the types of the metrics", () => {
  test("reduceMetrics fits reduce and scan", () => {
    expectTypeOf<typeof reduceMetrics>().toEqualTypeOf<(metrics: RaftMetrics, event: RaftEvent) => RaftMetrics>();
    void (() => expectTypeOf(events.pipe(toMetrics())).toEqualTypeOf<Observable<RaftMetrics>>());
  });

  test("metrics can be read, not written", () => {
    void ((metrics: RaftMetrics) => {
      // @ts-expect-error -- metrics are frozen
      metrics.term = 3;
      // @ts-expect-error -- nested objects are read-only too
      metrics.counters.electionsWon = 1;
      // @ts-expect-error -- the value is read-only
      node.metrics.value = metrics;
      expectTypeOf(node.metrics).not.toHaveProperty("next");
    });
  });
});
