import { Subscriber, take } from "rxjs";
import type { RaftMetrics } from "../../../lib/events/metrics.js";
import { viewsOf } from "../../../lib/events/views.js";
import { body, deposedIn, electedIn } from "../../support/events.js";
import { FakeNode } from "../../support/fake-node.js";
import { unfrozenPaths } from "../../support/frozen.js";
import { recorded } from "../../support/recorded.js";

const commit = (index: number) => body("CommitAdvanced", { from: index - 1, to: { index, term: 1 } });

describe("the stream of metrics", () => {
  let stream: FakeNode;
  beforeEach(() => {
    stream = new FakeNode();
  });

  test("emits the current value first, then one value per turn", () => {
    stream.turn(body("NodeStarted"));
    const { notes } = recorded(stream.metrics, (metrics) => metrics.seq);
    expect(notes).toEqual([1]);
    stream.turn(...electedIn(1));
    stream.turn(commit(2), commit(3));
    expect(notes).toEqual([1, 16, 18]);
  });

  test("a turn without events emits nothing", () => {
    const { notes } = recorded(stream.metrics, (metrics) => metrics.seq);
    stream.turn();
    expect(notes).toEqual([0]);
  });

  test("the value is current with and without subscribers, and is built once", () => {
    stream.turn(body("NodeStarted"), ...electedIn(1));
    const value = stream.metrics.value;
    expect(value).toMatchObject({ seq: 16, role: "leader" });
    expect(stream.metrics.value).toBe(value);
    expect(unfrozenPaths(value)).toEqual([]);
  });

  test("getValue() returns the value, also without its object", () => {
    const { getValue } = stream.metrics;
    stream.turn(commit(1));
    expect(getValue()).toBe(stream.metrics.value);
  });

  test("no frozen metrics are built for a subscriber of events or of serverMetrics", () => {
    const snapshot = jest.spyOn(stream.fold, "snapshot");
    stream.events.subscribe();
    viewsOf(stream).serverMetrics.subscribe();
    stream.turn(body("NodeStarted"), ...electedIn(1));
    expect(snapshot).not.toHaveBeenCalled();
  });

  test("a new subscriber gets the newest value first", () => {
    recorded(stream.metrics.pipe(take(1)), (metrics) => metrics.seq);
    stream.turn(commit(1), commit(2));
    expect(recorded(stream.metrics, (metrics) => metrics.seq).notes).toEqual([2]);
  });

  test("inside a handler `value` is the emitted value, and a new subscriber gets it once", () => {
    const inner: number[] = [];
    stream.metrics.subscribe((metrics) => {
      expect(stream.metrics.value).toBe(metrics);
      if (metrics.seq === 1) stream.metrics.subscribe((value) => inner.push(value.seq));
    });
    stream.turn(commit(1));
    stream.turn(commit(2));
    expect(inner).toEqual([1, 2]);
  });

  test("S72 a subscriber that throws, even an instance of Subscriber, does not end the turn", () => {
    const late: unknown[] = [];
    stream = new FakeNode({ onUnhandledError: (error) => late.push(error) });
    class Bare extends Subscriber<RaftMetrics> {
      override next(metrics: RaftMetrics): void {
        if (metrics.seq > 0) throw new Error("bare");
      }
    }
    stream.metrics.subscribe((metrics) => {
      if (metrics.seq > 0) throw new Error("handler");
    });
    const { notes } = recorded(stream.metrics, (metrics) => metrics.seq);
    // eslint-disable-next-line @typescript-eslint/no-deprecated -- bypasses the error handling of RxJS
    stream.metrics.subscribe(new Bare());
    stream.turn(commit(1));
    stream.turn(commit(2));
    expect(notes).toEqual([0, 1, 2]);
    expect(late.map(String)).toEqual(["Error: handler", "Error: bare"]);
    expect(stream.failures.take(1)).toMatchObject({ count: 4 });
  });

  test("completes once, and a later subscriber gets the last value and the completion", () => {
    const early = recorded(stream.metrics, (metrics) => metrics.seq);
    stream.turn(body("NodeStopped"));
    stream.end(null);
    expect(early.notes).toEqual([0, 1, "complete"]);
    expect(recorded(stream.metrics, (metrics) => metrics.runningState).notes).toEqual(["stopped", "complete"]);
    expect(recorded(viewsOf(stream).serverMetrics, (metrics) => metrics.runningState).notes).toEqual([
      "stopped",
      "complete",
    ]);
    expect(stream.metrics.value.seq).toBe(1);
  });

  test("a fatal fault errors the stream and leaves the last value readable", () => {
    const early = recorded(stream.metrics, (metrics) => metrics.seq);
    stream.turn(body("FatalErrorRaised"));
    stream.end(new Error("disk"));
    expect(early.notes).toEqual([0, 1, "error: disk"]);
    expect(recorded(stream.metrics, (metrics) => metrics.runningState).notes).toEqual(["failed", "error: disk"]);
    expect(stream.metrics.value.fatalError).toBe("append: disk is full");
  });
});

describe("the views of the metrics", () => {
  test("serverMetrics emits for a change of role or leader, not for log traffic", () => {
    const stream = new FakeNode();
    stream.turn(body("NodeStarted"), ...electedIn(1));
    const server = recorded(
      viewsOf(stream).serverMetrics,
      (metrics) => `${metrics.role} ${metrics.leaderId ?? "none"}`,
    );
    const data = recorded(viewsOf(stream).dataMetrics, (metrics) => metrics.committed.index);
    const replication = recorded(viewsOf(stream).replicationMetrics, (metrics) =>
      Object.keys(metrics.replication).join(),
    );
    for (let index = 2; index < 6; index++) stream.turn(body("ProposalsAccepted"), commit(index), body("ReadServed"));
    stream.turn(body("ReplicationProgressed", { matched: 4 }));
    stream.turn(...deposedIn(1));
    expect(server.notes).toEqual(["leader a", "follower none"]);
    expect(data.notes).toEqual([1, 2, 3, 4, 5]);
    expect(replication.notes).toEqual(["b,c", "b,c", ""]);
  });

  test("an event that changes no field causes no emission", () => {
    const stream = new FakeNode();
    stream.turn(body("NodeStarted"), ...electedIn(1), body("ReplicationProgressed"));
    const woken = [viewsOf(stream).serverMetrics, viewsOf(stream).dataMetrics, viewsOf(stream).replicationMetrics].map(
      (view) => recorded<unknown>(view, () => "value").notes,
    );
    stream.turn(
      commit(1),
      body("LeaseChanged", { valid: true }),
      body("ReplicationProgressed"),
      body("PeerRecovered"),
      body("HardStatePersisted"),
    );
    expect(woken).toEqual([["value"], ["value"], ["value"]]);
  });

  test("the views are frozen and have only their own fields", () => {
    const stream = new FakeNode();
    viewsOf(stream).dataMetrics.subscribe((metrics) => {
      expect(Object.keys(metrics)).toEqual([
        "lastLog",
        "persisted",
        "committed",
        "applied",
        "snapshot",
        "compacted",
        "pendingProposals",
      ]);
      expect(unfrozenPaths(metrics)).toEqual([]);
    });
    expect.assertions(2);
  });
});
