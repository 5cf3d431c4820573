/**
 * Faults that operators and container platforms cause. `lostDisk` and `foreignCluster` each inject one fault. They
 * return false if the fault is not possible in the cluster's current state.
 */
import type { StateMachine } from "../../base/ports.js";
import { msgpackCodec } from "../../base/codec/index.js";
import { incarnationOf } from "../../core/configuration.js";
import type { NodeId } from "../../core/entry.js";
import { createNode } from "../../node/node.js";
import { MemoryDisk, MemoryStorage } from "../../node/storage/memory.js";
import { replicatedMachine } from "../../store/reducer/replicated-machine.js";
import { MemoryNetwork, type MemoryTransport } from "../../node/transport/memory.js";
import { must } from "../invariants.js";
import type { SimulatedCluster } from "../simulated-cluster.js";
import type { Dice } from "./plan.js";
import { Process } from "./process.js";
import type { SimulatedServer } from "./server.js";

/**
 * A server loses its data and starts again under its old id, as a container without a volume does. The server may be a
 * voter, a learner, or a removed server that is added again later. The fault is skipped while any member has not yet
 * recovered from an earlier loss, because data lost by a majority can't be restored.
 */
export function lostDisk(cluster: SimulatedCluster, dice: Dice): boolean {
  const victim = dice.pick(cluster.servers);
  // At least one founder (initial member) must keep its data. If all founders had empty disks, they would bootstrap a
  // new cluster.
  const isFounderLeft = cluster.servers.some((other) => other !== victim && other.isFounder && hasData(other));
  if (victim.isRetired || !isFounderLeft || !canSpareAServer(cluster)) return false;
  victim.crash("crashes");
  cluster.betweenTurns(() => {
    if (victim.run === null && canSpareAServer(cluster)) victim.loseDisk();
  });
  return true;
}

/** True if the cluster would survive the permanent loss of any one server. */
export function canSpareAServer(cluster: SimulatedCluster): boolean {
  return cluster.configuration.voters.length >= 3 && cluster.operators.membership.isSettled && isIntact(cluster);
}

/**
 * True if every member has data, no disk is corrupt, and no voter's disk has been replaced. Each disk has a random id,
 * its "incarnation", and the configuration records this id for each voter. A voter's disk has been replaced if the two
 * ids differ.
 */
export function isIntact({ configuration, members, servers }: SimulatedCluster): boolean {
  const isListed = ({ id, disk }: SimulatedServer): boolean =>
    !configuration.voters.includes(id) || incarnationOf(configuration, id) === disk.image.incarnation;
  return members.every((each) => hasData(each) && isListed(each)) && !servers.some(({ isDamaged }) => isDamaged);
}

function hasData({ disk }: SimulatedServer): boolean {
  return disk.image.lastLog.index > 0;
}

/**
 * Starts a second, two-server cluster that reuses two ids of the simulated cluster. For a while, the clusters are
 * cross-wired as if by misconfigured addresses: a message for `n2` reaches `n2` in both. The invariants check the
 * simulated cluster as always. The second cluster must not get any entries of the simulated cluster, and must not fail.
 */
export function foreignCluster(cluster: SimulatedCluster, dice: Dice): boolean {
  const ids = dice.shuffled(cluster.members.map(({ id }) => id)).slice(0, 2);
  // Skip this fault if the simulated cluster began with a single server. If that server heard from another cluster, it
  // would suspect that it had founded its own cluster by accident, and would stop (see `checkFoundedAlone` in
  // `core/identity.ts`).
  if (ids.length < 2 || cluster.nodes === 1 || cluster.foreigners.size > 0) return false;
  cluster.note(`another cluster with the ids ${ids.join(" ")} has the addresses of this cluster`);
  const process = new Process(cluster.clock, 0, 1);
  const network = new MemoryNetwork({ clock: process });
  network.intercept((from, to, message) => {
    const isFounded = (message.history ?? 0) !== 0;
    if (isFounded) cluster.servers.find(({ id }) => id === to)?.receive(from, message);
    return "deliver";
  });
  for (const id of ids) startForeigner(cluster, id, ids, network.transport(), process, dice);
  const foundingMs = cluster.plan.node.electionTimeoutMaxMs ?? 1000;
  cluster.clock.schedule(foundingMs + dice.between([100, 1000]), () => {
    process.kill();
    for (const id of ids) network.detach(id);
    cluster.foreigners.clear();
  });
  return true;
}

function startForeigner(
  cluster: SimulatedCluster,
  id: NodeId,
  ids: readonly NodeId[],
  transport: MemoryTransport,
  clock: Process,
  dice: Dice,
): void {
  const disk = new MemoryDisk({ clock, incarnation: 1 + dice.seedFor(`disk of ${id}`) });
  // Start at a random term, which may be below, at or above the term of the simulated cluster.
  const hardState = { term: dice.whole(1, cluster.invariants.lastElectedTerm + 3), votedFor: null };
  disk.image.apply({ type: "append", write: { id: 0, hardState, truncateAfter: null, entries: [] } });
  const codec = msgpackCodec<unknown>();
  const node = createNode({
    ...cluster.plan.node,
    id,
    runId: `foreign-${id}`,
    seed: dice.seedFor(id),
    clock,
    peers: Object.fromEntries(ids.map((each) => [each, each])),
    storage: new MemoryStorage(disk),
    transport,
    stateMachine: replicatedMachine<unknown, unknown>((state) => state, 0, codec) as StateMachine<unknown, unknown>,
    commandCodec: codec,
  });
  cluster.foreigners.set(id, (from, message) => {
    // Deliver nothing while the server is empty, because an empty server would join the simulated cluster.
    if (disk.image.lastLog.index > 0) transport.receive(from, message);
  });
  const check = (): void =>
    must(
      disk.image.snapshot === null &&
        [...disk.image.entries].every(({ index, kind }) => index === 1 || kind === "noop"),
      "two clusters never mix their logs",
      () => `${id} of another cluster has entries of this cluster`,
    );
  node.events.subscribe({ next: () => cluster.guard(check), error: (error: unknown) => cluster.fail(error) });
  node.start().catch((error: unknown) => cluster.fail(error));
}
