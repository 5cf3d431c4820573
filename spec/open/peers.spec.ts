import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import {
  ConfigError,
  createRaftNode,
  MemoryNetwork,
  MemoryStorage,
  openRaftNode,
  openReplicated,
  replicatedMachine,
} from "../../lib/index.js";
import { restoreBackup } from "../../lib/ops/recovery/index.js";
import { ManualClock } from "../support/manual-clock.js";

const reducer = (sum: number, more: number): number => sum + more;
const dataDir = mkdtempSync(join(tmpdir(), "rxraft-peers-"));
afterAll(() => rmSync(dataDir, { recursive: true }));

describe("peers as one string", () => {
  it.each([
    [" a=h:1\n", "h:1", undefined],
    ["a=h:1/2", "h:1", "h:2"],
    ["a=h:1/2/raft/", "h:1", "http://h:2/raft"],
    ["a=h:1/web:2/ops/raft", "h:1", "http://web:2/ops/raft"],
    ["a=[::1]:1/2/raft", "[::1]:1", "http://[::1]:2/raft"],
    ["a=h:1/https://web:2/raft", "h:1", "https://web:2/raft"],
  ])("bootstraps a cluster from %j", async (peers, address, http) => {
    const clock = new ManualClock();
    const adapters = { clock, storage: new MemoryStorage(), transport: new MemoryNetwork({ clock }).transport() };
    const node = createRaftNode({ id: "a", peers, stateMachine: replicatedMachine(reducer, 0), ...adapters });
    await node.start();
    await clock.advance(5_000);
    const { a } = node.metrics.value.membership.committed.nodes;
    await node.stop();
    expect([a?.address, a?.metadata?.["http"]]).toEqual([address, http]);
  });

  it.each([
    ["", "the list is empty"],
    ["a=h:1,", "a comma too many"],
    ["a=h:1/2/raft b=h:3/4/raft", "separate the nodes with commas"],
    ["a=h:1/2/raft;b=h:3", "separate the nodes with commas"],
    ["h:1", "has no id"],
    ["a", "has no address"],
    ["a=h:1,a=h:2", "given twice"],
    ["a=h:1,b=h:1", "a has the same address"],
    ["a=h:1/raft", '"raft" is not an address'],
    ["a=h:1/70000/raft", "a port from 1 to 65535"],
  ])("is refused as %j", async (peers, reason) => {
    const node = { id: "a", peers, dataDir };
    for (const call of [
      () => openRaftNode({ ...node, stateMachine: replicatedMachine(reducer, 0) }),
      () => openReplicated({ node, reducer, initial: 0 }),
      () => restoreBackup(join(dataDir, "backup"), node),
    ]) {
      const refused = call();
      await expect(refused).rejects.toThrow(ConfigError);
      await expect(refused).rejects.toThrow(reason);
    }
  });
});
