import { MemoryStorage } from "../../lib/index.js";
import { defined } from "../support/defined.js";
import { ThreadedCluster } from "../support/threaded-cluster.js";

afterEach(() => void jest.restoreAllMocks());

describe.each([false, true])("a subscriber of committed() that is behind (isolate: %p)", (isolate) => {
  /** A sole node that keeps no log for itself, and whose reads from storage wait for `release`. */
  async function behind(catchUpBytes: number) {
    let release = (): void => undefined;
    const released = new Promise<void>((resolve) => (release = resolve));
    const snapshotPolicy = { entries: 10, keepEntries: 0, catchUpBytes };
    const cluster = new ThreadedCluster({
      ids: ["a"],
      isolate,
      settings: () => ({ snapshotPolicy, logCacheBytes: 0 }),
    });
    const { node } = defined((await cluster.start())[0]);
    const write = async (count: number): Promise<void> => {
      for (let i = 0; i < count; i += 1) await cluster.result(node.propose("x".repeat(1_000)));
      await cluster.clock.advance(100);
    };
    await write(3);
    const { read } = MemoryStorage.prototype;
    jest.spyOn(MemoryStorage.prototype, "read").mockImplementation(async function (this: MemoryStorage, ...range) {
      const entries = await read.apply(this, range);
      if (range[0] === 1) await released;
      return entries;
    });
    return { cluster, node, write, release };
  }

  test("holds the log until it has got every command", async () => {
    const { node, write, release } = await behind(1 << 20);
    let count = 0;
    node.committed().subscribe(() => (count += 1));
    await write(40);
    expect(node.metrics.value).toMatchObject({ compacted: { index: 0 }, snapshot: { index: 40 } });
    release();
    await write(10);
    expect([count, node.metrics.value.compacted.index > 40]).toEqual([53, true]);
  });

  test("holds no more than catchUpBytes, and then gets an error", async () => {
    const { node, write, release } = await behind(25_000);
    let error: unknown = null;
    node.committed().subscribe({ error: (reason: unknown) => (error = reason) });
    await write(40);
    expect(node.metrics.value.compacted.index).toBe(20);
    release();
    await write(0);
    expect(error).toMatchObject({ name: "StorageError", message: expect.stringContaining("is compacted") });
  });

  test("holds nothing once it has left", async () => {
    const { node, write } = await behind(1 << 20);
    node.committed().subscribe().unsubscribe();
    await write(40);
    expect(node.metrics.value.compacted.index).toBe(40);
  });
});
