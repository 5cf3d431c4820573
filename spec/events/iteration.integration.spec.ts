import { map, type Observable, of } from "rxjs";
import {
  ConfigError,
  type CommittedOptions,
  describeEvent,
  msgpackCodec,
  severityOf,
  StorageError,
  toAsyncIterable,
} from "../../lib/index.js";
import { openTestDatabases, openTestStores } from "../../lib/testing/index.js";
import { defined } from "../support/defined.js";
import { outcomeOf } from "../support/memory-cluster.js";
import { ThreadedCluster } from "../support/threaded-cluster.js";
import { catchWarnings } from "../support/warnings.js";

/** A loop that waits in its body after each value, until `step` or `release`. */
function slowLoop<T>(source: Observable<T>, isLast: (value: T) => boolean = () => false) {
  const values: T[] = [];
  let [step, isReleased] = [(): void => undefined, false];
  async function run() {
    for await (const value of toAsyncIterable(source)) {
      values.push(value);
      if (!isReleased) await new Promise<void>((resolve) => (step = resolve));
      if (isLast(value)) break;
    }
  }
  const ended = run();
  return { values, ended, outcome: outcomeOf(ended), step: () => step(), release: () => ((isReleased = true), step()) };
}

async function all<T>(source: Observable<T>): Promise<T[]> {
  const loop = slowLoop(source);
  loop.release();
  await loop.ended;
  return loop.values;
}

describe.each([false, true])("a loop over committed() (isolate: %p)", (isolate) => {
  /** A sole node that keeps no log for itself. Its first command has the index 3. */
  async function open(catchUpBytes = 1 << 20) {
    const { encode, decode } = msgpackCodec<string>();
    const commandCodec = { encode, decode: jest.fn(decode) };
    const snapshotPolicy = { entries: 10, keepEntries: 0, catchUpBytes };
    const settings = () => ({ snapshotPolicy, logCacheBytes: 0, commandCodec });
    const cluster = new ThreadedCluster({ ids: ["a"], isolate, settings });
    const { node } = defined((await cluster.start())[0]);
    const write = async (count: number): Promise<void> => {
      for (let i = 0; i < count; i += 1) await cluster.result(node.propose("x".repeat(1_000)));
      await cluster.clock.advance(100);
    };
    await write(3);
    return { cluster, node, write, decode: commandCodec.decode, compacted: () => node.metrics.value.compacted.index };
  }

  test("gets each command when it asks for it, and Raft doesn't wait for it", async () => {
    const { node, write, decode } = await open();
    const loop = slowLoop(node.committed(), ({ index }) => index === 45);
    await write(40);
    decode.mockClear();
    loop.step();
    await write(0);
    expect([loop.values.length, decode.mock.calls.length, node.metrics.value.applied.index]).toEqual([2, 1, 45]);
    loop.release();
    await write(0);
    expect(loop.values.map(({ index }) => index)).toEqual(Array.from({ length: 43 }, (_, at) => 3 + at));
    expect(loop.outcome.state).toBe("resolved");
  });

  test("holds the log from the command that it works on, until `break`", async () => {
    const { node, write, compacted } = await open();
    const loop = slowLoop(node.committed(), () => true);
    await write(40);
    expect(compacted()).toBeLessThan(defined(loop.values[0]).index);
    loop.step();
    await write(10);
    expect([loop.outcome.state, compacted()]).toEqual(["resolved", 50]);
  });

  test("gets one warning when its log is given up, and then throws, after commands without a gap", async () => {
    using warnings = catchWarnings(/RXRAFT_READER_BEHIND/);
    const { node, write } = await open(25_000);
    const reported: string[] = [];
    node.events.subscribe((event) => severityOf(event) === "warn" && reported.push(describeEvent(event)));
    const loop = slowLoop(node.committed());
    await write(15);
    expect(reported).toEqual([]);
    await write(25);
    expect(reported).toEqual([expect.stringContaining("loop is still at entry 3")]);
    expect(warnings).toHaveLength(1);
    loop.release();
    await write(0);
    await expect(loop.ended).rejects.toThrow(StorageError);
    expect(loop.values.map(({ index }) => index)).toEqual([3, 4, 5]);
  });

  test("gets no warning while the log is compacted only through the entries that it has read", async () => {
    using warnings = catchWarnings(/RXRAFT_READER_BEHIND/);
    const { cluster, node, write, compacted } = await open();
    const loop = slowLoop(node.committed());
    await write(1);
    await cluster.result(node.takeSnapshot());
    for (const [through, count] of [
      [3, 0],
      [5, 0],
      [6, 1],
    ] as const) {
      node.compactLog(through);
      await write(0);
      expect([compacted(), warnings.length]).toEqual([through, count]);
    }
    loop.release();
    await write(0);
    await expect(loop.ended).rejects.toThrow(StorageError);
    expect(loop.values.map(({ index }) => index)).toEqual([3, 4, 5]);
  });

  test.each(["works", "waits"])("ends when its signal aborts while it %s", async (phase) => {
    const { node, write } = await open();
    const controller = new AbortController();
    const loop = slowLoop(node.committed({ signal: controller.signal }));
    if (phase === "waits") loop.release();
    await write(0);
    controller.abort();
    loop.release();
    await write(1);
    expect([loop.outcome.state, loop.values.length]).toEqual(["resolved", phase === "waits" ? 3 : 1]);
  });

  test("ends when the node stops, or when its iterator is closed while it waits", async () => {
    const { cluster, node, write, compacted } = await open();
    const iterator = toAsyncIterable(node.committed({ from: 1_000 }))[Symbol.asyncIterator]();
    expect(await Promise.all([iterator.next(), iterator.return?.()])).toMatchObject([{ done: true }, { done: true }]);
    const values = all(node.committed());
    await write(7);
    await cluster.result(node.stop());
    expect([(await cluster.result(values)).length, compacted() > 0]).toEqual([10, true]);
  });

  test.each([5, null, { form: 1 }, { from: 0 }])("refuses the options %p", async (options) => {
    const { node } = await open();
    await expect(all(node.committed(options as CommittedOptions))).rejects.toThrow(ConfigError);
  });

  test("refuses a stream that could not wait for it", async () => {
    const { node } = await open();
    for (const source of [node.committed().pipe(map(({ index }) => index)), node.events, node, undefined])
      expect(() => toAsyncIterable(source as Observable<unknown>)).toThrow(ConfigError);
  });
});

const STORES = {
  "a reducer": () => openTestStores({ reducer: (count: number, _: [string, number]) => count + 1, initial: 0 }),
  SQLite: () =>
    openTestDatabases({
      migrations: ["CREATE TABLE items (n)"],
      transactions: { add: ({ sql }, n: number) => void sql`INSERT INTO items VALUES (${n})` },
    }),
};

describe.each(Object.entries(STORES))("with %s", (_, open) => {
  it("a loop over actions() sets the pace, across a failover", async () => {
    await using cluster = (await open()) as Awaited<ReturnType<(typeof STORES)["a reducer"]>>;
    const leader = await cluster.leader();
    const store = defined(cluster.members.find((each) => each !== leader));
    const controller = new AbortController();
    const [loop, aborted] = [slowLoop(store.actions()), slowLoop(store.actions({ signal: controller.signal }))];
    for (const n of [1, 2]) await store.dispatch(["add", n]);
    await cluster.stop(leader.node.id);
    await store.dispatch(["add", 3]);
    controller.abort(); // a loop that had read ahead would still get the others
    for (const each of [loop, aborted]) each.release();
    await cluster.advance(100);
    expect(loop.values.map(({ action }) => action[1])).toEqual([1, 2, 3]);
    expect([aborted.outcome.state, aborted.values.length]).toEqual(["resolved", 1]);
  });
});

test("an Observable that can't wait for the loop is refused", () => {
  expect(() => toAsyncIterable(of(1))).toThrow(ConfigError);
});
