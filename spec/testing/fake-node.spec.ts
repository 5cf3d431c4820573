import { expectTypeOf } from "expect-type";
import { delay, interval, map, NEVER, startWith, Subject } from "rxjs";
import { EVENT_TYPES } from "../../lib/events/text.js";
import {
  ConfigError,
  initialMetrics,
  leaderChanges,
  ofType,
  type RaftEvent,
  recent,
  reduceMetrics,
  StoppedError,
  waitFor,
  whileLeader,
} from "../../lib/index.js";
import { FakeNode, testEvent } from "../../lib/testing/index.js";
import { marbles } from "../support/marbles.js";

describe("testEvent", () => {
  it("builds a complete and typed event, with the given fields", () => {
    const event = testEvent("NewLeader", { leaderId: "b", seq: 4 });
    expectTypeOf(event.leaderId).toEqualTypeOf<string>();
    expect(event).toEqual({
      type: "NewLeader",
      seq: 4,
      runId: "run-1",
      nodeId: "a",
      at: 40,
      wallTime: 1_700_000_000_040,
      term: 1,
      leaderId: "b",
      previousLeaderId: null,
    });
  });

  it("knows every kind of event", () => {
    expect(EVENT_TYPES.map((type) => testEvent(type).type)).toEqual(EVENT_TYPES);
  });

  it("says what is wrong with a kind or a field", () => {
    expect(() => testEvent("NewLeeder" as never)).toThrow("did you mean NewLeader?");
    expect(() => testEvent("NewLeader", { leader: "b" } as never)).toThrow(
      /fields.leader is not an option; remove it, or use .*leaderId/,
    );
    expect(() => testEvent("NewLeader", { term: "2" as never })).toThrow(/fields\.term.*a value like 1/);
    expect(() => testEvent("NewLeader", null as never)).toThrow(ConfigError);
  });
});

describe("FakeNode", () => {
  it("runs a job in virtual time while it leads, with a greater token each time", () => {
    marbles(({ cold, expectObservable }) => {
      const node = new FakeNode();
      const steps = { w: () => node.becomeLeader(), l: () => node.loseLeadership(), s: () => node.stop() };
      cold("-w----l-w--s", steps).subscribe((step) => step());
      const job = whileLeader(node, ({ fencingToken }) => interval(2).pipe(map(() => fencingToken)));
      expectObservable(job).toBe("---a-a----b|", { a: 1, b: 2 });
    });
  });

  it("shows changes of the leader, and errors with the error of `fail`", () => {
    marbles(({ cold, expectObservable }) => {
      const node = new FakeNode({ id: "x" });
      const error = new Error("disk broke");
      const steps = {
        b: () => node.emit("NewLeader", { leaderId: "b", term: 3 }),
        w: () => node.becomeLeader(),
        f: () => node.fail(error),
      };
      cold("-b-w-f", steps).subscribe((step) => step());
      const leaders = leaderChanges(node).pipe(map(({ leaderId, term }) => `${leaderId} ${term}`));
      expectObservable(leaders).toBe("nb-x-(l#)", { n: "null 0", b: "b 3", x: "x 4", l: "null 4" }, error);
    });
  });

  it("reports gapless events whose fold equals its metrics, also if a handler emits", () => {
    const reporter = new Subject<RaftEvent>();
    const events: RaftEvent[] = [];
    reporter.subscribe((event) => events.push(event));
    const node = new FakeNode({ reporter });
    node.events.pipe(ofType("NewLeader")).subscribe(() => node.emit("PeerUnreachable", { peer: "c" }));
    node.becomeLeader();
    node.stop();
    expect(events.map(({ seq }) => seq)).toEqual(events.map((_, at) => at + 1));
    expect(events.reduce(reduceMetrics, initialMetrics())).toEqual(node.metrics.getValue());
    expect(node.metrics.value).toMatchObject({ runningState: "stopped", leadership: null, role: "follower" });
    expect(Object.keys(node.metrics.value.unreachable)).toEqual(["c"]);
  });

  it("is accepted by `waitFor` and `recent`", async () => {
    const node = new FakeNode();
    const history = recent(node, 1);
    const advanced = waitFor(node, ({ term }) => term === 2);
    node.emit("TermAdvanced");
    node.emit("TermAdvanced");
    const items: unknown[] = [];
    history.subscribe((item) => items.push(item));
    expect((await advanced).seq).toBe(3);
    expect(items).toMatchObject([{ type: "CurrentState" }, { type: "TermAdvanced", from: 1, to: 2 }]);
  });

  it("throws the exception of a handler from the call that caused it", () => {
    const node = new FakeNode();
    node.events.pipe(ofType("NewLeader")).subscribe(() => expect("seen").toBe("expected"));
    expect(() => node.becomeLeader()).toThrow("expected");
  });

  it.each<[string, (node: FakeNode, handler: () => void) => void]>([
    ["in a turn", (node, handler) => node.events.subscribe(handler)],
    ["after a delay", (node, handler) => node.events.pipe(delay(5)).subscribe(handler)],
    ["on subscription", (node, handler) => node.metrics.subscribe(handler)],
    ["of a job", (node, handler) => whileLeader(node, () => NEVER.pipe(startWith(1))).subscribe(handler)],
  ])("fails a marble test whose handler throws %s", (_, listen) => {
    const test = (): void =>
      marbles(({ cold }) => {
        const node = new FakeNode();
        listen(node, () => {
          throw new Error("ouch");
        });
        cold("-x").subscribe(() => node.becomeLeader());
      });
    expect(test).toThrow("ouch");
  });

  it("says what is wrong with a call", () => {
    expect(() => new FakeNode({ id: "a b" })).toThrow(ConfigError);
    expect(() => new FakeNode({ reportr: console.log } as never)).toThrow(
      "reportr is not an option; remove it, or use id, reporter",
    );
    const node = new FakeNode();
    expect(() => node.emit("NewLeader", { seq: 3 } as never)).toThrow(ConfigError);
    expect(() => node.fail("broken" as never)).toThrow(ConfigError);
    expect(() => node.loseLeadership()).toThrow("call becomeLeader() first");
    node.becomeLeader();
    expect(() => node.becomeLeader()).toThrow("leads already");
    node.stop();
    node.stop();
    expect(() => node.emit("NodeFit")).toThrow(StoppedError);
  });
});
