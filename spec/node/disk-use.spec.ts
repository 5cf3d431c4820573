import { existsSync, promises, readdirSync, rmSync, statfsSync, statSync } from "node:fs";
import { join } from "node:path";
import { createRaftNode, MemoryNetwork, waitFor } from "../../lib/index.js";
import { FileStorage } from "../../lib/storage/file.js";
import { prometheusName, prometheusSeries, READINGS } from "../../lib/telemetry/instruments.js";
import { temporaryDirectory } from "../support/file-fixture.js";
import { ListMachine } from "../support/list-machine.js";
import type { ListNode } from "../support/memory-cluster.js";
import "../support/without-disk-threads.js";

let path: string;
let node: ListNode;
let storage: FileStorage;

async function start(): Promise<void> {
  storage = new FileStorage({ path });
  const transport = new MemoryNetwork().transport();
  node = createRaftNode({ id: "a", peers: { a: "a:1" }, storage, transport, stateMachine: new ListMachine() });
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

const logFileBytes = (): number =>
  readdirSync(path)
    .filter((name) => /^log-\d+$/.test(name))
    .reduce((sum, name) => sum + statSync(join(path, name)).size, 0);

it("the metrics have the sizes of the log, the snapshot and the state, also after a restart", async () => {
  expect(node.metrics.value.storage).toEqual({ logBytes: logFileBytes(), snapshotBytes: 0, stateBytes: 0 });
  for (const word of ["a", "b", "c"]) await node.propose(word.repeat(150_000));
  const { last, bytes } = await node.takeSnapshot();
  await waitFor(node, ({ storage }) => storage?.logBytes === (256 + 512 + 1024) * 1024);
  node.compactLog(last.index);
  const { storage } = await waitFor(node, ({ storage }) => storage?.logBytes === (512 + 1024) * 1024);
  expect(storage).toEqual({ logBytes: logFileBytes(), snapshotBytes: bytes, stateBytes: bytes });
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
