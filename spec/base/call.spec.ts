import { Deadlines, Interruption, PendingCall } from "../../lib/base/call.js";
import { ManualClock } from "../support/manual-clock.js";

describe("PendingCall", () => {
  test("is settled once: later results and errors are ignored", async () => {
    const call = new PendingCall<number>(0, 100);
    call.resolve(1);
    call.reject(new Error("late"));
    call.resolve(2);
    await expect(call.promise).resolves.toBe(1);
    expect(call.isDone).toBe(true);
  });

  test("the deadline is the start time plus the time limit", () => {
    expect(new PendingCall<void>(40, 100).deadline).toBe(140);
  });

  test.each(["resolve", "reject"] as const)("%s removes the listener from the signal", async (how) => {
    const { signal } = new AbortController();
    const added = jest.spyOn(signal, "addEventListener");
    const removed = jest.spyOn(signal, "removeEventListener");
    const call = new PendingCall<number>(0, 100);
    call.watch(signal, () => undefined);
    if (how === "resolve") call.resolve(1);
    else call.reject(new Error("no"));
    await call.promise.catch(() => undefined);
    expect(added).toHaveBeenCalledTimes(1);
    expect(removed.mock.calls[0]?.slice(0, 2)).toEqual(added.mock.calls[0]?.slice(0, 2));
  });

  test("calls onAbort once, and never after the call is settled", () => {
    const first = new AbortController();
    const second = new AbortController();
    let aborts = 0;
    const waiting = new PendingCall<number>(0, 100);
    waiting.watch(first.signal, () => (aborts += 1));
    first.abort();
    expect(aborts).toBe(1);
    const done = new PendingCall<number>(0, 100);
    done.watch(second.signal, () => (aborts += 1));
    done.resolve(1);
    second.abort();
    expect(aborts).toBe(1);
  });
});

describe("Deadlines", () => {
  let clock: ManualClock;
  let expired: number[];
  let next: number;
  let deadlines: Deadlines;
  beforeEach(() => {
    clock = new ManualClock();
    expired = [];
    next = Infinity;
    deadlines = new Deadlines(clock, (now) => {
      expired.push(now);
      return next;
    });
  });

  test("any number of calls share one timer for the earliest deadline", async () => {
    deadlines.watch(clock.now() + 300);
    deadlines.watch(clock.now() + 100);
    deadlines.watch(clock.now() + 200);
    expect(clock.pendingTimers).toBe(1);
    await clock.advance(99);
    expect(expired).toEqual([]);
    await clock.advance(1);
    expect(expired).toEqual([clock.now()]);
  });

  test("after each deadline the timer is set for the next one", async () => {
    const start = clock.now();
    deadlines.watch(start + 100);
    next = start + 150;
    await clock.advance(120);
    next = Infinity;
    await clock.advance(1_000);
    expect(expired).toEqual([start + 100, start + 150]);
    expect(clock.pendingTimers).toBe(0);
  });

  test("an infinite deadline sets no timer", () => {
    deadlines.watch(Infinity);
    expect(clock.pendingTimers).toBe(0);
  });

  test("closing cancels the timer for good", async () => {
    deadlines.watch(clock.now() + 100);
    deadlines.close();
    deadlines.watch(clock.now() + 50);
    expect(clock.pendingTimers).toBe(0);
    await clock.advance(1_000);
    expect(expired).toEqual([]);
  });

  test("`close` may be called inside `expire`", async () => {
    const closing = new Deadlines(clock, () => {
      closing.close();
      return clock.now() + 10;
    });
    closing.watch(clock.now() + 10);
    await clock.advance(100);
    expect(clock.pendingTimers).toBe(0);
  });
});

describe("an interruption", () => {
  test("calls every listener once, after `aborted` and `reason` are set", () => {
    const interruption = new Interruption();
    const heard: unknown[] = [];
    interruption.addEventListener("abort", () => heard.push(interruption.reason));
    interruption.addEventListener("abort", () => heard.push(interruption.aborted));
    interruption.abort("first");
    interruption.abort("second");
    expect(heard).toEqual(["first", true]);
    expect(interruption.reason).toBe("first");
  });

  test("does not call a listener that was removed, even during the abort", () => {
    const interruption = new Interruption();
    const heard: string[] = [];
    const gone = (): void => void heard.push("gone");
    const last = (): void => void heard.push("last");
    interruption.addEventListener("abort", gone);
    interruption.addEventListener("abort", () => interruption.removeEventListener("abort", last));
    interruption.addEventListener("abort", last);
    interruption.addEventListener("abort", () => heard.push("stayed"));
    interruption.removeEventListener("abort", gone);
    interruption.removeEventListener("abort", gone); // removing a listener twice is allowed
    interruption.abort("now");
    expect(heard).toEqual(["stayed"]);
  });

  test("calls the other listeners if one throws, and the exception is uncaught", () => {
    const interruption = new Interruption();
    const later = jest.spyOn(globalThis, "queueMicrotask").mockReturnValue(undefined);
    const mistake = new Error("a mistake of a listener");
    const heard: string[] = [];
    interruption.addEventListener("abort", () => {
      throw mistake;
    });
    interruption.addEventListener("abort", () => heard.push("the next one"));
    interruption.abort("now");
    const thrown = later.mock.calls.map(([callback]) => callback);
    later.mockRestore();
    expect(heard).toEqual(["the next one"]);
    expect(thrown).toHaveLength(1);
    expect(thrown[0]).toThrow(mistake);
  });

  test("throwIfAborted throws the reason", () => {
    const interruption = new Interruption();
    expect(() => interruption.throwIfAborted()).not.toThrow();
    const reason = new Error("enough");
    interruption.abort(reason);
    expect(() => interruption.throwIfAborted()).toThrow(reason);
  });
});
