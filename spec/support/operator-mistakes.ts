import { type Configuration, encodeConfiguration } from "../../lib/core/configuration.js";
import type { Entry, NodeId } from "../../lib/core/entry.js";
import { withLabels } from "../../lib/core/history-conflict.js";
import { FORMAT } from "../../lib/core/versions.js";
import { MemoryDisk } from "../../lib/node/storage/memory.js";
import { MemoryCluster } from "./memory-cluster.js";

/** A stopped cluster that has acknowledged "first" and "second". The disks of `old` are copies from before "second". */
export async function withOldDisks(
  old: readonly NodeId[],
  ids: readonly NodeId[] = ["a", "b", "c"],
): Promise<MemoryCluster> {
  const cluster = await MemoryCluster.started({ ids });
  const { node } = await cluster.leader();
  await node.propose("first");
  await cluster.advance(300);
  const copies = old.map((id) => [id, copyOf(cluster.disk(id))] as const);
  await node.propose("second");
  await cluster.advance(300);
  for (const id of ids) cluster.crash(id);
  for (const [id, copy] of copies) cluster.disks.set(id, copy);
  return cluster;
}

export function copyOf({ image: { incarnation, hardState, entries } }: MemoryDisk): MemoryDisk {
  const copy = new MemoryDisk({ incarnation });
  copy.image.apply({ type: "append", write: { id: 0, hardState, truncateAfter: null, entries: [...entries] } });
  return copy;
}

/** Starts `id` as the sole voter of a new history, as after a restore. The other nodes are its learners. */
export async function restore(cluster: MemoryCluster, id: NodeId): Promise<void> {
  cluster.empty(id);
  const { image } = cluster.disk(id);
  const first: Configuration = {
    voters: [id],
    votersOutgoing: [],
    nodes: Object.fromEntries(cluster.ids.map((each) => [each, { address: `${each}:1`, autoPromote: each !== id }])),
    learners: cluster.ids.filter((each) => each !== id),
    identity: { history: 99, incarnations: { [id]: image.incarnation } },
    versions: { machine: 0, format: FORMAT },
  };
  const payload = encodeConfiguration(withLabels(first, cluster.ids));
  const entries: Entry[] = [{ index: 1, term: 1, kind: "configuration", payload }];
  const hardState = { term: 1, votedFor: null };
  image.apply({ type: "append", write: { id: 0, hardState, truncateAfter: null, entries } });
  await cluster.start(id);
}
