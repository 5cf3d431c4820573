import { Subject } from "rxjs";
import type { RaftEvent } from "../../../lib/core/events.js";
import { ofType } from "../../../lib/events/operators.js";
import { event } from "../../support/events.js";
import { marbles } from "../../support/marbles.js";
import { recorded } from "../../support/recorded.js";

const E: Record<string, RaftEvent> = {
  l: event(1, "NewLeader"),
  r: event(2, "RoleChanged"),
  c: event(3, "CommitAdvanced"),
};

describe("ofType", () => {
  test("passes one kind of event", () =>
    marbles(({ hot, expectObservable }) =>
      expectObservable(hot("-l-r-c-l|", E).pipe(ofType("NewLeader"))).toBe("-l-----l|", E),
    ));
  test("passes several kinds of events", () =>
    marbles(({ hot, expectObservable }) =>
      expectObservable(hot("-(lrc)|", E).pipe(ofType("RoleChanged", "NewLeader"))).toBe("-(lr)-|", E),
    ));
  test("an empty stream stays empty", () =>
    marbles(({ cold, expectObservable }) => expectObservable(cold("|", E).pipe(ofType("NewLeader"))).toBe("|")));
  test("a silent stream stays silent", () =>
    marbles(({ cold, expectObservable }) => expectObservable(cold("-", E).pipe(ofType("NewLeader"))).toBe("-")));
  test("passes an error on", () =>
    marbles(({ hot, expectObservable }) => expectObservable(hot("-l-#", E).pipe(ofType("NewLeader"))).toBe("-l-#", E)));

  test("unsubscribes from its source", () =>
    marbles(({ hot, expectObservable, expectSubscriptions }) => {
      const source = hot("-l-l-l", E);
      expectObservable(source.pipe(ofType("NewLeader")), "^--!").toBe("-l", E);
      expectSubscriptions(source.subscriptions).toBe("^--!");
    }));

  test("keeps the order when a handler causes another event", () => {
    const events = new Subject<RaftEvent>();
    events.pipe(ofType("NewLeader")).subscribe(() => events.next(event(2, "RoleChanged")));
    const { notes } = recorded(events.pipe(ofType("RoleChanged", "NewLeader")), ({ type }) => type);
    events.next(event(1, "NewLeader"));
    expect(notes).toEqual(["RoleChanged", "NewLeader"]);
  });
});
