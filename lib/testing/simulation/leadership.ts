/** Checks of the leadership after all faults have ended. */
import type { SimulatedCluster } from "../simulated-cluster.js";

/**
 * Each simulated node registers a dummy job with `whileLeader`. `expectRunningJob` waits at most this many election
 * timeouts until that job runs steadily on a leader.
 */
const JOB_TIMEOUTS = 20;
/** With slow disks, a new leader must start the dummy job within this many election timeouts. */
const SLOW_DISK_TIMEOUTS = 100;

/**
 * Checks that the dummy job runs on exactly one node, uninterrupted for a whole election timeout. The job runs only
 * while the leader holds a lease, so this also shows that the leader renews its lease in time.
 */
export async function expectRunningJob(cluster: SimulatedCluster): Promise<void> {
  const { clock, electionTimeoutMs } = cluster;
  const deadline = clock.now() + JOB_TIMEOUTS * electionTimeoutMs;
  const isSteady = (): boolean => {
    const starts = cluster.servers.flatMap(({ run }) => run?.job?.startedAt ?? []);
    return starts.length === 1 && starts.every((startedAt) => clock.now() - startedAt >= electionTimeoutMs);
  };
  await cluster.runUntil(() => isSteady() || clock.now() > deadline);
  if (!isSteady())
    throw new Error(
      `liveness: all faults have ended, but at ${deadline.toFixed(0)} ms there is still no leader with a steady lease and a running job`,
    );
}

/**
 * Makes every disk sync take longer than an election timeout, and makes the leader step down. The cluster must still
 * elect a leader, and this leader must start the dummy job.
 */
export async function electWithSlowDisks(cluster: SimulatedCluster): Promise<void> {
  const { clock, electionTimeoutMs, syncLatencyMs } = cluster;
  const term = cluster.invariants.lastElectedTerm;
  const deadline = clock.now() + SLOW_DISK_TIMEOUTS * electionTimeoutMs;
  cluster.note("every sync takes longer than an election timeout, and the leader steps down");
  cluster.syncLatencyMs = [electionTimeoutMs, 2 * electionTimeoutMs];
  for (const { callable, isLeading } of cluster.servers) if (isLeading) callable?.node.stepDown();
  const isElected = (): boolean => cluster.servers.some(({ run }) => (run?.job?.term ?? 0) > term);
  // A new leader may begin a transfer at once, which ends its job before `runUntil` returns.
  do await cluster.runUntil(() => isElected() || clock.now() > deadline);
  while (!isElected() && clock.now() <= deadline);
  if (!isElected()) throw new Error(`liveness: with slow disks no leader was elected by ${deadline.toFixed(0)} ms`);
  cluster.syncLatencyMs = syncLatencyMs;
}
