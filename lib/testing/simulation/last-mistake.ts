/**
 * Mistakes of operators that can lose acknowledged writes, unless the members reach each other. Random faults would
 * prevent that, so such a mistake comes at the end of a run.
 */
import { bytesCodec } from "../../base/ports.js";
import { encodeConfiguration, majorityOf } from "../../core/configuration.js";
import type { Entry, NodeId } from "../../core/entry.js";
import { createNode } from "../../node/node.js";
import type { RaftNode } from "../../node/raft-node.js";
import { MemoryDisk, MemoryStorage } from "../../node/storage/memory.js";
import { must } from "../invariants.js";
import { collect } from "../machine-cases.js";
import type { SimulatedCluster } from "../simulated-cluster.js";
import { canSpareAServer } from "./mistakes.js";
import { Dice, type SimulationPlan } from "./plan.js";
import { Process } from "./process.js";
import type { SimulatedServer } from "./server.js";

/** `converge` commits a new command, and waits until every member has applied it. */
type Mistake = (cluster: SimulatedCluster, dice: Dice, converge: () => Promise<void>) => Promise<void>;

export const LAST_MISTAKES: Readonly<Record<NonNullable<SimulationPlan["endsWithMistake"]>, Mistake>> = {
  "old disks": oldDisks,
  "old disks first": oldDisksFirst,
  "emptied founder": emptiedFounder,
  "restored node": restoredNode,
};

/** Makes the plan's mistake, if the cluster has the shape for it. Then the cluster must work as before. */
export async function makeLastMistake(cluster: SimulatedCluster, converge: () => Promise<void>): Promise<void> {
  const name = cluster.plan.endsWithMistake;
  if (name === undefined || cluster.servers.some(({ database }) => database !== null)) return;
  await LAST_MISTAKES[name](cluster, new Dice(cluster.seed, name), converge);
  await converge();
}

/**
 * A majority of the voters start from old copies of their disks. At first, only one of them hears the other members. It
 * must neither win an election nor help another copy to win.
 */
async function oldDisks(cluster: SimulatedCluster, dice: Dice, converge: () => Promise<void>): Promise<void> {
  const { members, configuration, network } = cluster;
  const voters = members.filter(({ id }) => configuration.voters.includes(id));
  if (voters.length < 3) return;
  const old = dice.shuffled(voters).slice(0, majorityOf(voters.length));
  const intact = members.filter((server) => !old.includes(server));
  const copies = new Map(old.map((server) => [server, server.copyDisk()]));
  await converge();
  await switchOff(cluster, members);
  cluster.count("faults", "old disks");
  for (const [server, copy] of copies) server.swapDisk(copy);
  network.partition(idsOf(old.slice(1)), idsOf(intact));
  await switchOn(cluster, intact);
  await switchOn(cluster, old);
  await pass(cluster, 5);
  network.heal();
}

/**
 * A majority of the voters start from old copies of their disks, and elect a leader. Only then do the intact members
 * start, with compacted logs. Only one past may remain. All this happens on copies, so that the cluster can go on afterwards.
 */
async function oldDisksFirst(cluster: SimulatedCluster, dice: Dice, converge: () => Promise<void>): Promise<void> {
  const { members, configuration } = cluster;
  const voters = members.filter(({ id }) => configuration.voters.includes(id));
  if (voters.length < 3) return;
  const old = dice.shuffled(voters).slice(0, majorityOf(voters.length));
  const intact = members.filter((server) => !old.includes(server));
  const copies = old.map((server) => ({ id: server.id, disk: server.copyDisk() }));
  // After this restart, the cluster is likely to have the term that the copies will use too.
  if (dice.chance(0.5)) await switchOff(cluster, members).then(() => switchOn(cluster, members));
  for (let command = 0; command < 3; command += 1) await converge();
  for (const { run } of intact) run?.inApplication(() => compactAll(cluster, run.node));
  await pass(cluster, 3);
  await switchOff(cluster, members);
  cluster.count("faults", "old disks first");

  const ofOld = copies.map(({ id, disk }) => startUnchecked(cluster, id, disk, dice));
  const leaderOfOld = () => ofOld.find(({ node }) => node.metrics.value.role === "leader")?.node.metrics.value;
  await waitUntil(cluster, () => leaderOfOld() !== undefined, "the old copies did not elect a leader");
  await pass(cluster, 1);
  for (const { disk } of intact) {
    const { index, term } = disk.image.compacted;
    if (index <= (leaderOfOld()?.lastLog.index ?? Infinity)) continue;
    cluster.count("faults", `compacted past of ${term === leaderOfOld()?.term ? "the same" : "another"} term`);
  }
  const ofIntact = intact.map((server) => startUnchecked(cluster, server.id, server.copyDisk(), dice));
  await pass(cluster, 10);
  const hasStopped = ({ node }: UncheckedNode) => node.metrics.value.fatalError?.includes("lost data") === true;
  // An intact member with a higher term may win the next election, and then sends its snapshot to the copies.
  const isReplaced = ({ node }: UncheckedNode) => node.metrics.value.counters.snapshotsReceived > 0;
  must(
    ofIntact.every(hasStopped) || ofOld.every((copy) => hasStopped(copy) || isReplaced(copy)),
    "members never serve different pasts",
    () => `${idsOf(intact).join(", ")} and the old copies of ${idsOf(old).join(", ")} go on side by side`,
  );
  for (const { kill } of [...ofOld, ...ofIntact]) kill();
  await switchOn(cluster, members);
}

function compactAll(cluster: SimulatedCluster, node: RaftNode<unknown, unknown, unknown, unknown>): void {
  node
    .takeSnapshot()
    .then(({ last }) => node.compactLog(last.index))
    .catch((error: unknown) => cluster.fail(error));
}

/** The only founder of a cluster that has grown starts with an empty disk. It must not found a second cluster. */
async function emptiedFounder(cluster: SimulatedCluster): Promise<void> {
  const founder = cluster.members.find(({ isFounder }) => isFounder);
  if (founder === undefined || cluster.nodes > 1 || cluster.members.length < 2) return;
  const isSpared = canSpareAServer(cluster);
  await switchOff(cluster, [founder]);
  cluster.count("faults", "emptied founder");
  const { disk } = founder;
  founder.loseDisk();
  await switchOn(cluster, [founder]);
  await pass(cluster, 10);
  if (isSpared) return;
  // The others have no majority, so they need the disk back.
  await switchOff(cluster, [founder]);
  founder.swapDisk(disk);
  await switchOn(cluster, [founder]);
}

/** A backup is restored in the place of one member, while the others run. The restored node must report the conflict. */
async function restoredNode(cluster: SimulatedCluster, dice: Dice): Promise<void> {
  if (cluster.members.length < 2) return;
  const replaced = dice.pick(cluster.members);
  const { id } = replaced;
  await switchOff(cluster, [replaced]);
  cluster.count("faults", "restored node");
  cluster.note(`a backup is restored in the place of ${id}`);
  const { node, kill } = startUnchecked(cluster, id, restoredDisk(cluster, id, dice), dice);
  node.events.subscribe({ error: (error: unknown) => cluster.fail(error) });
  await pass(cluster, 3);
  must(
    node.metrics.value.foreignPeers !== null,
    "a restored node notices the old cluster",
    () => `${id} leads a new history beside the members of the old one, and reports nothing`,
  );
  kill();
  await switchOn(cluster, [replaced]);
}

/** The beginning of a new history, in which `id` is the sole voter and the other members are learners. */
function restoredDisk({ configuration: { nodes }, members }: SimulatedCluster, id: NodeId, dice: Dice): MemoryDisk {
  const disk = new MemoryDisk({ incarnation: 1 + dice.seedFor("disk") });
  const identity = { history: 1 + dice.seedFor("history"), incarnations: { [id]: disk.image.incarnation } };
  const learners = idsOf(members).filter((member) => member !== id);
  const payload = encodeConfiguration({ voters: [id], votersOutgoing: [], learners, nodes, identity });
  const entries: Entry[] = [{ index: 1, term: 1, kind: "configuration", payload }];
  const hardState = { term: 1, votedFor: null };
  disk.image.apply({ type: "append", write: { id: 0, hardState, truncateAfter: null, entries } });
  return disk;
}

interface UncheckedNode {
  readonly node: RaftNode<Uint8Array, null>;
  readonly kill: () => void;
}

/** Starts a node that has no state, in the place of a server that is off. The cluster's invariants don't see it. */
function startUnchecked(cluster: SimulatedCluster, id: NodeId, disk: MemoryDisk, dice: Dice): UncheckedNode {
  const process = new Process(cluster.clock, 0, 1);
  const node = createNode<Uint8Array, null>({
    ...cluster.plan.node,
    id,
    runId: `unchecked-${id}`,
    seed: dice.seedFor(id),
    clock: process,
    storage: new MemoryStorage(disk),
    transport: cluster.network.transport(),
    stateMachine: {
      apply: (batch) => batch.map(() => null),
      async *snapshot() {
        yield await Promise.resolve(new Uint8Array(1));
      },
      restore: (chunks) => collect(chunks).then(() => undefined),
      reset: () => undefined,
    },
    commandCodec: bytesCodec,
    compare: false,
    warn: () => undefined,
  });
  node.start().catch((error: unknown) => cluster.fail(error));
  const kill = (): void => {
    process.kill();
    cluster.network.detach(id);
  };
  return { node, kill };
}

function switchOff(cluster: SimulatedCluster, servers: readonly SimulatedServer[]): Promise<void> {
  for (const server of servers) {
    server.staysOff = true;
    server.stop();
  }
  const areOff = (): boolean => servers.every(({ run }) => run === null);
  return waitUntil(cluster, areOff, `${idsOf(servers).join(", ")} did not stop`);
}

function switchOn(cluster: SimulatedCluster, servers: readonly SimulatedServer[]): Promise<void> {
  for (const server of servers) {
    server.staysOff = false;
    server.boot();
  }
  const areRunning = (): boolean => servers.every(({ run }) => run?.state === "running");
  return waitUntil(cluster, areRunning, `${idsOf(servers).join(", ")} did not start`);
}

async function waitUntil(cluster: SimulatedCluster, isDone: () => boolean, failure: string): Promise<void> {
  const deadline = cluster.clock.now() + 30_000;
  await cluster.runUntil(() => isDone() || cluster.clock.now() > deadline);
  if (!isDone()) throw new Error(failure);
}

function pass(cluster: SimulatedCluster, electionTimeouts: number): Promise<void> {
  const end = cluster.clock.now() + electionTimeouts * cluster.electionTimeoutMs;
  return cluster.runUntil(() => cluster.clock.now() >= end);
}

function idsOf(servers: readonly SimulatedServer[]): NodeId[] {
  return servers.map(({ id }) => id);
}
