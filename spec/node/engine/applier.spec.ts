import { bytesCodec, type Committed, type StateMachine, type Storage } from "../../../lib/base/ports.js";
import { Entries } from "../../../lib/core/entries.js";
import type { Entry } from "../../../lib/core/entry.js";
import { Applier } from "../../../lib/node/engine/applier.js";
import { CallWatch } from "../../../lib/node/engine/call-watch.js";
import { restoreMachine } from "../../../lib/node/engine/restore.js";
import type { AppliedRange } from "../../../lib/node/engine/calls/proposals.js";
import { MAX_BUSY_MS } from "../../../lib/node/engine/turn-loop.js";
import { ManualClock } from "../../support/manual-clock.js";
import { MemoryCluster, outcomeOf } from "../../support/memory-cluster.js";

const entry = (index: number, kind: Entry["kind"] = "command"): Entry => ({
  index,
  term: 1,
  kind,
  payload: new Uint8Array([index]),
});

describe("Applier", () => {
  let clock: ManualClock;
  let applied: { readonly range: AppliedRange; readonly applyMs: number }[];
  let faults: string[];
  let batches: number[][];
  beforeEach(() => {
    clock = new ManualClock();
    applied = [];
    faults = [];
    batches = [];
  });

  const applier = (
    apply: (batch: readonly Committed<Uint8Array>[]) => readonly number[] | Promise<readonly number[]>,
    read: Storage["read"] = () => Promise.reject(new Error("not to be read")),
  ) =>
    new Applier(
      {
        stateMachine: {
          apply: (batch) => {
            batches.push(batch.map(({ index }) => index));
            return apply(batch);
          },
        } as StateMachine<Uint8Array, number>, // the applier calls only `apply`
        commandCodec: bytesCodec,
        storage: { read } as Storage, // the applier calls only `read`
        clock,
        watch: new CallWatch("a", new ManualClock(), () => undefined),
        fail: (operation, error) =>
          void faults.push(`${operation}: ${error instanceof Error ? error.message : String(error)}`),
      },
      1000,
      (range, applyMs) => void applied.push({ range, applyMs }),
    );
  const double = (batch: readonly Committed<Uint8Array>[]): number[] => batch.map(({ index }) => 2 * index);

  test("a synchronous state machine is done before `apply` returns", () => {
    const entries = [entry(3), entry(4)];
    applier(double).apply({ from: 3, to: 4, entries });
    expect(applied).toEqual([{ range: { entries: Entries.of(entries), results: [6, 8] }, applyMs: 0 }]);
  });

  test("each command gets its own result, and other entries get none", () => {
    applier(double).apply({
      from: 1,
      to: 4,
      entries: [entry(1, "configuration"), entry(2), entry(3, "noop"), entry(4)],
    });
    expect(batches).toEqual([[2, 4]]);
    expect(applied[0]?.range.results).toEqual([undefined, 4, undefined, 8]);
  });

  test("the state machine is not called for a range without commands", () => {
    applier(double).apply({ from: 1, to: 1, entries: [entry(1, "noop")] });
    expect(batches).toEqual([]);
    expect(applied[0]?.range.results).toEqual([undefined]);
  });

  test("the time of an asynchronous state machine is measured", async () => {
    let finish: (results: readonly number[]) => void = () => undefined;
    applier(() => new Promise((resolve) => (finish = resolve))).apply({ from: 3, to: 3, entries: [entry(3)] });
    await clock.advance(30);
    expect(applied).toEqual([]);
    finish([6]);
    await clock.settle();
    expect(applied).toMatchObject([{ range: { results: [6] }, applyMs: 30 }]);
  });

  test("`whenIdle` keeps waiting if the next batch begins as soon as the last batch ends", async () => {
    const ends: (() => void)[] = [];
    const slow = (batch: readonly Committed<Uint8Array>[]): Promise<number[]> =>
      new Promise((resolve) => ends.push(() => resolve(double(batch))));
    const machine = applier(slow);
    applied.push = (...items) => {
      // Starts the next batch right after the first one, as the next turn of a node does.
      if (applied.length === 0) queueMicrotask(() => machine.apply({ from: 2, to: 2, entries: [entry(2)] }));
      return Array.prototype.push.apply(applied, items);
    };
    machine.apply({ from: 1, to: 1, entries: [entry(1)] });
    let isIdle = false;
    const idle = machine.whenIdle().then(() => (isIdle = true));
    ends.shift()?.();
    await new Promise((resolve) => setImmediate(resolve));
    expect(batches).toEqual([[1], [2]]);
    expect([isIdle, machine.isIdle]).toEqual([false, false]);
    ends.shift()?.();
    await idle;
    expect(machine.isIdle).toBe(true);
  });

  test("entries that are no longer in memory are read from the storage in pieces and applied in order", async () => {
    const stored = [1, 2, 3, 4, 5].map((index) => entry(index));
    const reads: [number, number, number][] = [];
    const read = async (from: number, to: number, maxBytes: number): Promise<Entry[]> => {
      reads.push([from, to, maxBytes]);
      return stored.slice(from - 1, Math.min(from + 1, to));
    };
    applier(double, read).apply({ from: 1, to: 5, entries: null });
    await clock.settle();
    expect(reads).toEqual([
      [1, 5, 1000],
      [3, 5, 1000],
      [5, 5, 1000],
    ]);
    expect(applied.map(({ range }) => range.results)).toEqual([[2, 4], [6, 8], [10]]);
  });

  test("I/O can run every few milliseconds while the applier applies a long log", async () => {
    const order: string[] = [];
    setImmediate(() => order.push("others"));
    const slow = (batch: readonly Committed<Uint8Array>[]): number[] => {
      order.push(`piece ${batch[0]?.index ?? 0}`);
      clock.block(MAX_BUSY_MS / 2);
      return double(batch);
    };
    applier(slow, async (from) => [entry(from)]).apply({ from: 1, to: 4, entries: null });
    await clock.settle();
    expect(order).toEqual(["piece 1", "piece 2", "others", "piece 3", "piece 4"]);
  });

  /** The lengths of the slices of a long log, if the commands of a slice block the thread for `msOf`. */
  async function slicesOf(count: number, msOf: (indexes: number[]) => number): Promise<number[]> {
    const entries = Array.from({ length: count }, (_, at) => entry(at + 1));
    const blocking = applier((batch) => (clock.block(msOf(batch.map(({ index }) => index))), double(batch)));
    blocking.apply({ from: 1, to: count, entries });
    while (batches.flat().length < count) await clock.advance(1);
    return batches.map(({ length }) => length);
  }

  test("slices stay short if runs of cheap commands lie between slow ones", async () => {
    const isSlow = (index: number): boolean => index % 200 < 100;
    expect(Math.max(...(await slicesOf(1_000, (indexes) => 50 * indexes.filter(isSlow).length)))).toBe(16);
  });

  test("slices grow if each call has a fixed cost, even if that varies", async () => {
    const slices = await slicesOf(5_000, () => (batches.length % 3 === 0 ? 28 : 20));
    expect(Math.max(...slices)).toBeGreaterThan(256);
  });

  test("after `close` the applier applies no more entries of a long log", async () => {
    const machine: Applier = applier(
      (batch) => {
        if (batch[0]?.index === 2) machine.close();
        return double(batch);
      },
      async (from) => [entry(from)],
    );
    machine.apply({ from: 1, to: 4, entries: null });
    await machine.whenIdle();
    expect(batches).toEqual([[1], [2]]);
    expect(faults).toEqual([]);
  });

  test.each([
    [
      "throws",
      () => {
        throw new Error("boom");
      },
      "apply: boom",
    ],
    ["rejects", () => Promise.reject(new Error("boom")), "apply: boom"],
    [
      "returns too few results",
      () => [],
      "apply: the state machine returned 0 results for 1 commands; `apply` must return one result for each command, in order",
    ],
    [
      "resolves with too many results",
      () => Promise.resolve([1, 2]),
      "apply: the state machine returned 2 results for 1 commands; `apply` must return one result for each command, in order",
    ],
  ])("the node fails if the state machine %s", async (_what, apply, fault) => {
    applier(apply).apply({ from: 3, to: 3, entries: [entry(3)] });
    await clock.settle();
    expect(faults).toEqual([fault]);
    expect(applied).toEqual([]);
  });

  test("an error of the storage stops the node", async () => {
    applier(double).apply({ from: 3, to: 3, entries: null });
    await clock.settle();
    expect(faults).toEqual(["apply: not to be read"]);
  });

  test("a storage that returns no entries stops the node, and is not asked again", async () => {
    const read = jest.fn().mockResolvedValueOnce([]).mockRejectedValue(new Error("asked again"));
    applier(double, read).apply({ from: 3, to: 3, entries: null });
    await clock.settle();
    expect(faults).toEqual([expect.stringContaining("storage did not return entry 3")]);
  });
});

describe("a node whose state machine fails", () => {
  test.each([
    [
      "throws",
      () => {
        throw new Error("boom");
      },
    ],
    ["rejects", () => Promise.reject(new Error("boom"))],
    ["returns no results", () => []],
  ])(
    "when the state machine %s, the node stops with a FatalError, and accepted proposals are indeterminate",
    async (_what, apply) => {
      const cluster = await MemoryCluster.started({ ids: ["a"] });
      const run = await cluster.leader();
      run.machine.apply = apply;
      const outcome = outcomeOf(run.node.propose("x"));
      await cluster.settle();
      expect(outcome).toMatchObject({
        state: "rejected",
        error: { name: "ProposalIndeterminateError", reason: "fatalError" },
      });
      expect(run.ended).toMatchObject({ name: "FatalError", operation: "apply" });
      expect(run.node.metrics.value).toMatchObject({ runningState: "failed", leadership: null, pendingProposals: 0 });
    },
  );

  test("an asynchronous state machine gets one batch at a time, in order", async () => {
    const cluster = await MemoryCluster.started({ ids: ["a"] });
    const { node, machine } = await cluster.leader();
    const finish: (() => void)[] = [];
    const order: string[] = [];
    machine.apply = (batch) => {
      order.push(batch.map(({ command }) => command).join());
      return new Promise((resolve) => finish.push(() => resolve(batch.map(({ index }) => index))));
    };
    const outcomes = ["x", "y", "z"].map((word) => outcomeOf(node.propose(word)));
    await cluster.settle();
    const late = outcomeOf(node.propose("late"));
    await cluster.settle();
    expect(order).toEqual(["x,y,z"]);
    expect(node.metrics.value.committed.index).toBe(6);
    expect(node.metrics.value.applied.index).toBe(2);
    finish[0]?.();
    await cluster.settle();
    expect(outcomes.map(({ value }) => value?.value)).toEqual([3, 4, 5]);
    expect(order).toEqual(["x,y,z", "late"]);
    expect(late.state).toBe("pending");
    finish[1]?.();
    await cluster.settle();
    expect(late.value?.value).toBe(6);
    await cluster.stop();
  });
});

test("restoreMachine closes a snapshot that the state machine does not read", async () => {
  const close = jest.fn();
  async function* chunks(): AsyncGenerator<Uint8Array, void> {
    try {
      yield await Promise.resolve(new Uint8Array(1));
    } finally {
      close();
    }
  }
  await restoreMachine({ restore: () => Promise.resolve() }, chunks());
  expect(close).toHaveBeenCalled();
});
