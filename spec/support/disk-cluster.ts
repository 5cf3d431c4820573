import { CHECKPOINT_HEADER } from "../../lib/base/checkpoint.js";
import type { NodeId } from "../../lib/core/entry.js";
import { type DiskMachine, onDisk } from "../../lib/index.js";
import { DatabaseMachine, SimulatedDatabase } from "../system/simulation/database.js";
import { defined } from "./defined.js";
import { ListMachine } from "./list-machine.js";
import { MemoryCluster, type NodeRun, type NodeSettings, outcomeOf } from "./memory-cluster.js";

export type ListDatabase = DiskMachine<string, number, string, string[]>;

/** Nodes in memory whose lists of words are in databases. By default, a checkpoint compacts the whole log. */
export class DiskCluster extends MemoryCluster {
  readonly databases = new Map<NodeId, SimulatedDatabase<string>>();
  /** The machine of each node's latest run. */
  readonly machines = new Map<NodeId, ListDatabase>();
  /** Called with each machine before its node starts. */
  onMachine: (machine: ListDatabase, id: NodeId) => void = () => undefined;

  constructor(ids?: readonly NodeId[], settings: NodeSettings = {}) {
    super({ ...(ids && { ids }), settings: { snapshotPolicy: { keepEntries: 0 }, ...settings } });
  }

  static async of(ids: readonly NodeId[], settings?: NodeSettings): Promise<DiskCluster> {
    const cluster = new DiskCluster(ids, settings);
    for (const id of ids) await cluster.start(id);
    await cluster.leader();
    return cluster;
  }

  override create(id: NodeId, overrides: NodeSettings = {}): NodeRun {
    const machine = new DatabaseMachine(this.database(id), new ListMachine());
    this.machines.set(id, machine);
    this.onMachine(machine, id);
    return super.create(id, { stateMachine: onDisk(machine), ...overrides });
  }

  override async start(id: NodeId, overrides?: NodeSettings): Promise<NodeRun> {
    return this.result(super.start(id, overrides));
  }

  database(id: NodeId): SimulatedDatabase<string> {
    const database = this.databases.get(id) ?? new SimulatedDatabase<string>();
    this.databases.set(id, database);
    return database;
  }

  /** What the storage of a node holds in place of the beginning of its log. */
  stored(id: NodeId): "nothing" | "checkpoint" | "copy" {
    const { snapshot } = this.disk(id).image;
    if (snapshot === null) return "nothing";
    return CHECKPOINT_HEADER.every((byte, i) => snapshot.chunks[0]?.[i] === byte) ? "checkpoint" : "copy";
  }

  /** Lets time pass until the promise has settled. */
  async result<T>(promise: Promise<T>): Promise<T> {
    const outcome = outcomeOf(promise);
    await this.until(() => outcome.state !== "pending", "the call");
    return promise;
  }

  async write(id: NodeId, ...words: string[]): Promise<void> {
    await this.result(this.node(id).proposeBatch(words));
  }

  /** The words that a node has now, without asking a leader. */
  words(id: NodeId): Promise<string[]> {
    return this.result(this.node(id).read("", { consistency: "stale" }));
  }

  async checkpoint(id: NodeId): Promise<void> {
    await this.result(this.node(id).takeSnapshot());
    await this.settle();
  }
}

/** A cluster in which `behind` is down, and lacks these words, which the leader has compacted away. */
export async function withLaggard(
  words: readonly string[],
  settings?: NodeSettings,
): Promise<{ cluster: DiskCluster; leader: string; behind: string }> {
  const cluster = await DiskCluster.of(["a", "b", "c"], settings);
  const { id: leader } = await cluster.leader();
  const behind = defined(cluster.ids.find((id) => id !== leader));
  cluster.crash(behind);
  await cluster.write(leader, ...words);
  await cluster.checkpoint(leader);
  return { cluster, leader, behind };
}
