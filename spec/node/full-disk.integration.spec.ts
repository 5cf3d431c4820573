import { firstValueFrom, from, toArray } from "rxjs";
import { StorageFullError } from "../../lib/index.js";
import { chunked } from "../../lib/testing/storage-fixture.js";
import { defined } from "../support/defined.js";
import { MemoryCluster, type NodeRun, outcomeOf } from "../support/memory-cluster.js";

let cluster: MemoryCluster;
let leader: NodeRun;
let follower: NodeRun;
let third: NodeRun;

beforeEach(async () => {
  cluster = await MemoryCluster.started();
  leader = await cluster.leader();
  follower = defined(cluster.others(leader)[0]);
  third = defined(cluster.others(leader)[1]);
  await leader.node.propose("before");
});
afterEach(() => cluster.stop());

async function report(error: string | null, ...runs: NodeRun[]): Promise<void> {
  for (const run of runs) run.full.next(error);
  await cluster.advance(200);
}

test("with all disks full, reads go on, writes are refused at once, and free space ends the refusals", async () => {
  await report("ENOSPC", ...cluster.runs);
  for (const { node } of cluster.runs) {
    await expect(node.propose("refused")).rejects.toThrow(StorageFullError);
    expect(await node.read("")).toEqual(["before"]);
    expect(node.metrics.value).toMatchObject({ isStorageFull: true, leaderId: leader.id });
  }
  await report(null, ...cluster.runs);
  await follower.node.propose("after");
  expect(await leader.node.read("")).toEqual(["before", "after"]);
  expect(leader.node.metrics.value.isStorageFull).toBe(false);
});

test("full nodes elect a leader for their reads", async () => {
  await report("ENOSPC", ...cluster.runs);
  cluster.crash(leader.id);
  expect(await (await cluster.leader()).node.read("")).toEqual(["before"]);
});

test("a full leader hands over, even if none of its writes completes", async () => {
  cluster.disk(leader.id).holdSync();
  await report("ENOSPC", leader);
  expect(cluster.eventsOf(leader.id, "LeadershipLost")).toMatchObject([{ reason: "transferred" }]);
  await follower.node.propose("after");
  expect(await third.node.read("")).toEqual(["before", "after"]);
  cluster.disk(leader.id).releaseSync();
});

test("a full leader stays if only a minority has space, and refuses forwarded commands by name", async () => {
  await report("ENOSPC", follower);
  await report("ENOSPC", leader);
  await expect(third.node.propose("x")).rejects.toEqual(new StorageFullError(`the disk of ${leader.id} is full`));
  expect(cluster.eventsOf(leader.id, "LeadershipTransferStarted")).toEqual([]);
});

test("a leader with space takes commands only while a quorum has space", async () => {
  await report("ENOSPC", follower);
  await leader.node.propose("accepted");
  await report("ENOSPC", third);
  await expect(leader.node.propose("x")).rejects.toThrow("too few voters with free space");
});

test("a follower without space for the leader's snapshot pauses, refuses reads by name, and catches up later", async () => {
  cluster.crash(follower.id);
  await leader.node.propose("missed");
  leader.node.compactLog((await leader.node.takeSnapshot()).last.index);
  const { node, options, full } = cluster.create(follower.id);
  const save = jest.spyOn(options.storage, "saveSnapshot").mockRejectedValue(new StorageFullError("no space"));
  full.next("ENOSPC");
  await node.start();
  await cluster.until(() => save.mock.calls.length > 0);
  const read = outcomeOf(node.read(""));
  await cluster.advance(1_000);
  expect(read.error).toBeInstanceOf(StorageFullError);
  expect(save).toHaveBeenCalledTimes(1);
  save.mockRestore();
  await cluster.until(() => cluster.eventsOf(follower.id, "SnapshotInstalled").length > 0);
  expect(await node.read("")).toEqual(["before", "missed"]);
});

describe("a node with more than 1 MiB of log", () => {
  const LONG = "x".repeat(1_100_000);
  const positions = ({ node }: NodeRun): number[] => [
    node.metrics.value.snapshot.index,
    node.metrics.value.compacted.index,
  ];

  test("replaces it with a snapshot when its disk is full, and has all data after a power cut", async () => {
    const { index } = await leader.node.propose(LONG);
    await cluster.advance(200);
    await report("ENOSPC", follower);
    expect(positions(follower)).toEqual([index, index]);
    cluster.crash(follower.id);
    expect((await cluster.start(follower.id)).machine.words).toEqual(["before", LONG]);
  });

  test("frees it even if the state machine is ahead of the disk when the disk fills", async () => {
    const disk = cluster.disk(follower.id);
    disk.holdSync();
    const { index } = await leader.node.propose(LONG);
    await cluster.until(() => follower.node.metrics.value.applied.index === index);
    await report("ENOSPC", follower);
    expect(positions(follower)).toEqual([0, 0]);
    disk.releaseSync();
    await cluster.advance(200);
    expect(positions(follower)).toEqual([index, index]);
  });

  test("drops the log behind its snapshot to make room for the next one", async () => {
    const { index } = await leader.node.propose(LONG);
    await leader.node.takeSnapshot();
    await leader.node.propose("after");
    jest.spyOn(leader.options.storage, "saveSnapshot").mockRejectedValueOnce(new StorageFullError("no space"));
    const taking = outcomeOf(leader.node.takeSnapshot());
    await cluster.advance(10);
    expect([taking.state, positions(leader)]).toEqual(["resolved", [index + 1, index]]);
  });

  test.each([null, { keepEntries: 1_000 }])("keeps it on a full disk with the policy %j", async (snapshotPolicy) => {
    const run = await cluster.restart(follower.id, { snapshotPolicy });
    await leader.node.propose(LONG);
    await cluster.advance(200);
    const { last } = await run.node.takeSnapshot();
    await report("ENOSPC", run);
    expect(positions(run)).toEqual([last.index, 0]);
  });
});

describe("an export without space for a snapshot", () => {
  const textOf = async (chunks: AsyncIterable<Uint8Array>): Promise<string> =>
    Buffer.concat(await firstValueFrom(from(chunks).pipe(toArray()))).toString();
  beforeEach(() => {
    jest.spyOn(leader.options.storage, "saveSnapshot").mockRejectedValue(new StorageFullError("no space"));
  });

  test("comes from memory, and has the state of the moment at which it began", async () => {
    const { applied } = leader.node.metrics.value;
    const { meta, chunks } = await leader.node.exportSnapshot();
    await leader.node.propose("later");
    expect([meta.last, meta.bytes, await textOf(chunks)]).toEqual([applied, 6, "before"]);
  });

  test.each([1, -1])("fails if the state machine's second snapshot differs by %i bytes", async (change) => {
    let length = 10;
    leader.machine.snapshot = () => chunked(new Uint8Array((length += change)), 4);
    const { chunks } = await leader.node.exportSnapshot();
    await expect(textOf(chunks)).rejects.toThrow("differ in length");
  });
});
