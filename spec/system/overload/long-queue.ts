/** Draws a load that builds a queue of up to 45 s, and runs it while members and clients hold locks and have wills. */
import { Random } from "../../../lib/core/random.js";
import { type Lock, type Store, whileHolding } from "../../../lib/index.js";
import { defined } from "../../support/defined.js";
import { type Action, type BusyCluster, CAPACITY, type Write } from "./busy-cluster.js";
import { Load } from "./load.js";

const COST_MS = 1_000 / CAPACITY;
const PATIENT = { timeoutMs: 120_000 };

/** `Load` counts in writes of the usual cost, so a cheaper write needs `1 / weight` times as many. */
const PATTERNS = {
  "an import": (load: Load, writers: Write[], { queueMs, weight }: Size) =>
    Promise.all(writers.map((write) => load.burst(write, queueMs / COST_MS / weight / writers.length, PATIENT))),
  "a spike": (load: Load, writers: Write[], { queueMs, weight }: Size) => load.offer(writers, 8 / weight, queueMs / 8),
  "a loop": (load: Load, writers: Write[], { queueMs, weight }: Size) =>
    load.loop(writers, queueMs / weight, 1.5 * queueMs, PATIENT),
  /** Timeouts bring refusals, which end the growth of the queue. */
  "an overload": (load: Load, writers: Write[], { weight }: Size) => load.offer(writers, 3 / weight, 30_000),
};

interface Size {
  readonly queueMs: number;
  /** The cost of a write, as a share of 50 ms. */
  readonly weight: number;
}

export interface QueuePlan extends Size {
  readonly pattern: keyof typeof PATTERNS;
  readonly through: "members" | "clients" | "one client";
  readonly ttlMs: number;
  /** When the load begins, as a share of the time between two renewals. */
  readonly phase: number;
}

export function drawQueue(seed: number): QueuePlan & { seed: number } {
  const random = new Random(Math.imul(seed, 0x9e3779b1));
  const pick = <T>(choices: readonly T[]): T => defined(choices[random.below(choices.length)]);
  const through = pick(["members", "clients", "one client"] as const);
  const lightest = through === "one client" ? 0.5 : 0.2; // a client has only 256 writes under way
  return {
    seed,
    pattern: pick(Object.keys(PATTERNS) as QueuePlan["pattern"][]),
    through,
    ttlMs: pick([5_000, 5_000, 10_000]),
    queueMs: pick([10_000 + random.below(35_000), 45_000]),
    weight: pick([1, random.between(lightest, 1)]),
    phase: random.next(),
  };
}

/** Returns what was lost, and the longest time that an entry has waited in the queue. */
export async function runQueue(cluster: BusyCluster, plan: QueuePlan) {
  const { members, clock } = cluster;
  const { ttlMs, through } = plan;
  const clients = [];
  for (const at of members.keys())
    clients.push(await cluster.openClient([...members.slice(at), ...members.slice(0, at)], false));
  const stores = [...members.map(({ store }) => defined(store)), ...clients] as Store<unknown, Action>[];
  const [locks, errors]: [Lock[], unknown[]] = [[], []];
  const job = ({ lock }: { lock: Lock }) => new Promise<never>(() => locks.push(lock));
  for (const [at, store] of stores.entries()) {
    locks.push(await cluster.drive(store.lock(`lock ${at}`, { ttlMs })));
    whileHolding(store, `job ${at}`, job, { ttlMs, onError: (error) => errors.push(error) });
    await cluster.drive(store.dispatch(["arrive", at]));
  }
  await cluster.drive(cluster.sleep(1_000 + (plan.phase * ttlMs) / 3));

  const ends = stores.slice(through === "members" ? 0 : 3, { members: 3, "one client": 4, clients: 6 }[through]);
  const writers = ends.map((store) => cluster.weighted((id, call) => store.dispatch(["sell", id], call), plan.weight));
  const { metrics } = cluster.leader;
  const queue: { index: number; at: number }[] = [];
  let peakMs = 0;
  const watching = metrics.subscribe(({ committed, applied }) => {
    if (committed.index !== queue.at(-1)?.index) queue.push({ index: committed.index, at: clock.now() });
    while (defined(queue[0]).index <= applied.index && queue.length > 1)
      peakMs = Math.max(peakMs, clock.now() - defined(queue.shift()).at);
  });
  await cluster.drive<unknown>(PATTERNS[plan.pattern](new Load(cluster), writers, plan));
  do await cluster.drive(cluster.sleep(1_000));
  while (queue.length > 1);
  await cluster.drive(cluster.sleep(15_000));
  watching.unsubscribe();
  const lost = locks.filter(({ held }) => !held).map(({ name }) => name);
  return { peakMs, outcome: { locks: locks.length, lost, errors, gone: [...cluster.gone] } };
}
