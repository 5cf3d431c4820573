import { existsSync, promises, readdirSync, rmSync, type StatsFs, statfsSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createRaftNode, MemoryNetwork, MemoryStorage, type RaftMetrics, waitFor } from "../../lib/index.js";
import { FileStorage } from "../../lib/node/storage/file.js";
import { prometheusName, prometheusSeries, READINGS } from "../../lib/ops/telemetry/instruments.js";
import { metaOf } from "../../lib/testing/storage-fixture.js";
import { temporaryDirectory } from "../support/file-fixture.js";
import { ListMachine } from "../support/list-machine.js";
import { long } from "../support/long.js";
import type { ListNode } from "../support/memory-cluster.js";
import "../support/without-disk-threads.js";

let path: string;
let node: ListNode;
let storage: FileStorage;

async function start(): Promise<void> {
  storage = new FileStorage({ path });
  const transport = new MemoryNetwork().transport();
  node = createRaftNode({ id: "a", peers: { a: "a" }, storage, transport, stateMachine: new ListMachine() });
  await node.start();
  await waitFor(node, ({ leadership }) => leadership?.established === true);
}

beforeEach(() => {
  path = temporaryDirectory();
  return start();
});
afterEach(async () => {
  await node.stop();
  jest.restoreAllMocks();
  rmSync(path, { recursive: true });
});

const noSpace = (): Promise<void> => Promise.reject(Object.assign(new Error("no space"), { code: "ENOSPC" }));

const logFileBytes = (): number =>
  readdirSync(path)
    .filter((name) => /^log-\d+$/.test(name))
    .reduce((sum, name) => sum + statSync(join(path, name)).size, 0);

long(it)("a start deletes none of the log that an earlier run has kept behind its snapshot", async () => {
  await node.stop();
  const open = async (snapshotPolicy: { keepEntries?: number }): Promise<void> => {
    const adapters = { storage: new FileStorage({ path }), transport: new MemoryNetwork().transport() };
    const stateMachine = Object.assign(new ListMachine(), { apply: (batch: readonly unknown[]) => batch.map(() => 0) });
    node = createRaftNode({ id: "a", peers: { a: "a" }, ...adapters, stateMachine, snapshotPolicy });
    await node.start();
    await waitFor(node, ({ leadership }) => leadership?.established === true);
  };
  await open({ keepEntries: 10_000 });
  for (let i = 0; i < 10; i += 1) await node.propose("x".repeat(4 << 20), { timeoutMs: 600_000 });
  await node.takeSnapshot();
  await node.stop();
  await open({});
  await node.propose("after the start");
  expect(node.metrics.value.compacted.index).toBe(0);
  await node.takeSnapshot();
  await waitFor(node, ({ compacted }) => compacted.index > 0);
});

it("the metrics have the sizes of the log, the snapshot and the state, also after a restart", async () => {
  expect(node.metrics.value.storage).toMatchObject({ logBytes: logFileBytes(), snapshotBytes: 0, stateBytes: 0 });
  for (const word of ["a", "b", "c"]) await node.propose(word.repeat(150_000));
  const { last, bytes } = await node.takeSnapshot();
  await waitFor(node, ({ storage }) => storage?.logBytes === (256 + 512 + 1024) * 1024);
  node.compactLog(last.index);
  const { storage } = await waitFor(node, ({ storage }) => storage?.logBytes === (512 + 1024) * 1024);
  expect(storage).toMatchObject({ logBytes: logFileBytes(), snapshotBytes: bytes, stateBytes: bytes });
  await node.stop();
  await start();
  const sizes = READINGS.filter(({ unit }) => unit === "By");
  expect(
    Object.fromEntries(sizes.map((size) => [prometheusName(size), prometheusSeries(size, node)[0]?.[1]])),
  ).toMatchObject({
    rxraft_log_size_bytes: logFileBytes(),
    rxraft_snapshot_size_bytes: bytes,
    rxraft_state_size_bytes: bytes,
  });
});

it("the log counts as it lies on the disk, where a small write takes a sector", async () => {
  const { index } = await node.propose("x".repeat(70_000));
  for (let i = 0; i < 20; i += 1) await node.propose("x");
  expect(Math.ceil(storage.space.logBytesAfter(index) / 512)).toBe(20);
});

it("a snapshot on a disk that another program has filled gets the reserve, also after a restart", async () => {
  const reserve = join(path, "rxraft.reserve");
  const changes = promises.watch(path);
  const created = (async () => {
    for await (const { filename } of changes) if (filename === "rxraft.reserve") return;
  })();
  await node.propose("x".repeat(4 << 20));
  await created;
  await node.takeSnapshot();
  await node.stop();
  expect(statSync(reserve).size).toBeGreaterThanOrEqual(4 << 20);
  await start();
  jest.spyOn(promises, "statfs").mockResolvedValue({ ...statfsSync(path), bavail: 0 });
  await node.takeSnapshot();
  expect(existsSync(reserve)).toBe(false);
});

it("a snapshot that is under way gets the reserve when the disk fills", async () => {
  await node.stop();
  const reserve = join(path, "rxraft.reserve");
  writeFileSync(reserve, new Uint8Array(1024));
  storage = new FileStorage({ path, aroundWrite: (write) => (existsSync(reserve) ? noSpace() : write()) });
  const { hardState, lastLog } = await storage.open({ clusterId: "rxraft", nodeId: "a" });
  async function* chunks(): AsyncGenerator<Uint8Array> {
    yield new Uint8Array(10);
    await storage.append({ id: 0, hardState, truncateAfter: null, entries: [] });
  }
  await storage.saveSnapshot(metaOf(lastLog.index, lastLog.term), chunks(), { replaceLog: false });
  await storage.close();
  expect(existsSync(reserve)).toBe(false);
});

it("a follower whose appends wait for space takes a snapshot ahead of its log, and restarts from it", async () => {
  await node.stop();
  const network = new MemoryNetwork();
  const partsOf = (id: string) => ({ id, transport: network.transport(), drainTimeoutMs: 1 });
  const leader = createRaftNode({
    ...partsOf("a"),
    peers: { a: "a" },
    storage: new MemoryStorage(),
    stateMachine: new ListMachine(),
  });
  let isFull = false;
  const startFollower = async (stateMachine: ListMachine): Promise<void> => {
    storage = new FileStorage({ path: join(path, "b"), aroundWrite: (write) => (isFull ? noSpace() : write()) });
    node = createRaftNode({ ...partsOf("b"), storage, stateMachine });
    await node.start();
  };
  await Promise.all([leader.start(), startFollower(new ListMachine())]);
  await leader.changeMembership({ add: { b: { address: "b:1", autoPromote: false } } });
  const long = await leader.propose("x".repeat(1_100_000));
  await waitFor(node, ({ persisted }) => persisted.index === long.index);
  isFull = true;
  const { index } = await leader.propose("not in the log");
  await waitFor(node, ({ isStorageFull, applied }) => isStorageFull && applied.index === index);
  await node.takeSnapshot(); // this may be the node's own, which began earlier
  expect([(await node.takeSnapshot()).last.index, node.metrics.value.persisted.index]).toEqual([index, long.index]);
  await Promise.all([leader.stop(), node.stop()]);
  isFull = false;
  const machine = new ListMachine();
  await startFollower(machine);
  expect([machine.words.length, machine.words.at(-1)]).toEqual([2, "not in the log"]);
});

it("a member without SQLite lists a disk that another program has filled, until it has room again", async () => {
  const leave = (share: number) =>
    jest
      .spyOn(promises, "statfs")
      .mockResolvedValue({ bsize: 1 << 20, blocks: 100_000, bavail: share * 100_000 } as StatsFs);
  const isListed = ({ problems }: RaftMetrics) => problems?.some(({ code }) => code === "diskLow");
  leave(0.02);
  const { storage: low } = await waitFor(node, isListed, { timeoutMs: 20_000 });
  expect(low).toMatchObject({ freeBytes: 2_000 * 2 ** 20, marginBytes: -1_000 * 2 ** 20 });
  leave(0.04);
  const { storage: roomy } = await waitFor(node, (metrics) => !isListed(metrics), { timeoutMs: 20_000 });
  expect(roomy).toMatchObject({ marginBytes: 1_048_576_000 });
});
