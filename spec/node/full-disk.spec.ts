import { StorageFullError } from "../../lib/index.js";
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
