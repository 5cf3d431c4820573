import { NEVER, type Subject } from "rxjs";
import { ConfigError, StoppedError, TimeoutError } from "../../../lib/base/errors.js";
import { CurrentValue } from "../../../lib/events/guard.js";
import { initialMetrics, type RaftMetrics } from "../../../lib/events/metrics.js";
import { waitFor } from "../../../lib/events/operators.js";
import { body, electedIn } from "../../support/events.js";
import { FakeNode } from "../../support/fake-node.js";

const isLeader = ({ role }: RaftMetrics) => role === "leader";
const never = () => false;

describe("waitFor", () => {
  let node: FakeNode;
  let subscribersOfNode: number;
  // eslint-disable-next-line @typescript-eslint/no-deprecated -- `observed` would count the node's own subscriber
  const subscribers = () => (node.folds as Subject<unknown>).observers.length;
  beforeEach(() => {
    jest.useFakeTimers();
    node = new FakeNode();
    node.turn(body("NodeStarted", { term: 0 }));
    subscribersOfNode = subscribers();
  });
  afterEach(() => {
    expect(jest.getTimerCount()).toBe(0);
    expect(subscribers()).toBe(node.isOpen ? subscribersOfNode : 0);
    jest.useRealTimers();
  });

  test("resolves at once if the metrics satisfy the predicate, and sets no timer", async () => {
    node.turn(...electedIn(1));
    const waiting = waitFor(node, isLeader, { timeoutMs: 1000 });
    expect(jest.getTimerCount()).toBe(0);
    await expect(waiting).resolves.toBe(node.metrics.value);
  });

  test("waits until the metrics satisfy the predicate", async () => {
    const waiting = waitFor(node, isLeader, { timeoutMs: 1000, signal: new AbortController().signal });
    node.turn(body("ReadServed"));
    node.turn(...electedIn(1));
    await expect(waiting).resolves.toMatchObject({ role: "leader", term: 1 });
  });

  test("rejects with a TimeoutError that names the limit", async () => {
    const waiting = waitFor(node, never, { timeoutMs: 250 });
    jest.advanceTimersByTime(250);
    await expect(waiting).rejects.toMatchObject({ name: "TimeoutError", operation: "waitFor", timeoutMs: 250 });
    await expect(waiting).rejects.toBeInstanceOf(TimeoutError);
  });

  test("with a limit of 0 the predicate must be satisfied at once", async () => {
    const waiting = waitFor(node, never, { timeoutMs: 0 });
    jest.advanceTimersByTime(0);
    await expect(waiting).rejects.toBeInstanceOf(TimeoutError);
  });

  test.each([-1, Number.NaN, Number.POSITIVE_INFINITY, 2 ** 31])(
    "rejects a limit of %p, which is no valid delay",
    async (timeoutMs) => {
      await expect(waitFor(node, never, { timeoutMs })).rejects.toBeInstanceOf(ConfigError);
    },
  );

  test("rejects with the signal’s reason, before or during the wait", async () => {
    const reason = new Error("changed my mind");
    const controller = new AbortController();
    const during = waitFor(node, never, { signal: controller.signal });
    controller.abort(reason);
    await expect(during).rejects.toBe(reason);
    node.turn(...electedIn(1));
    await expect(waitFor(node, isLeader, { signal: controller.signal })).rejects.toBe(reason);
  });

  test("leaves no listener on the signal", async () => {
    const { signal } = new AbortController();
    const add = jest.spyOn(signal, "addEventListener");
    const remove = jest.spyOn(signal, "removeEventListener");
    const waiting = waitFor(node, isLeader, { signal });
    node.turn(...electedIn(1));
    await waiting;
    expect([add.mock.calls.length, remove.mock.calls.length]).toEqual([1, 1]);
  });

  test("rejects with a StoppedError if the node stops first or has stopped", async () => {
    const waiting = waitFor(node, never);
    node.stop();
    await expect(waiting).rejects.toMatchObject({ name: "StoppedError", state: "stopped" });
    await expect(waitFor(node, never)).rejects.toBeInstanceOf(StoppedError);
  });

  test("can wait until the node stops", async () => {
    const waiting = waitFor(node, ({ runningState }) => runningState === "stopped");
    node.stop();
    await expect(waiting).resolves.toMatchObject({ runningState: "stopped" });
  });

  test("rejects with the FatalError if the node fails first", async () => {
    const waiting = waitFor(node, never);
    const fault = new Error("disk");
    node.fail(fault);
    await expect(waiting).rejects.toBe(fault);
  });

  test("rejects with an exception of the predicate", async () => {
    const waiting = waitFor(node, ({ role }) => {
      if (role === "leader") throw new Error("predicate");
      return false;
    });
    node.turn(...electedIn(1));
    await expect(waiting).rejects.toThrow("predicate");
  });

  test("the predicate may call waitFor itself", async () => {
    const inner: Promise<RaftMetrics>[] = [];
    const outer = waitFor(node, (metrics) => {
      if (isLeader(metrics)) inner.push(waitFor(node, isLeader));
      return isLeader(metrics);
    });
    node.turn(...electedIn(1));
    expect(await Promise.all([outer, ...inner])).toEqual([node.metrics.value, node.metrics.value]);
  });

  test("waits for ever without a limit", async () => {
    const silent = {
      metrics: new CurrentValue(NEVER, () => initialMetrics(), undefined),
    };
    const outcome = jest.fn();
    void waitFor(silent, () => true).then(outcome, outcome);
    await Promise.resolve();
    expect(outcome).not.toHaveBeenCalled();
  });

  test("refuses a negative timeout even if the predicate holds already", async () => {
    await expect(waitFor(new FakeNode(), () => true, { timeoutMs: -1 })).rejects.toThrow(ConfigError);
  });
});
