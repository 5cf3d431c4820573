/** Draws a load whose queue comes near its time limit, and a disturbance of one member. */
import { lastValueFrom, range } from "rxjs";
import { Random } from "../../../lib/core/random.js";
import { proposeTo } from "../../../lib/index.js";
import { defined } from "../../support/defined.js";
import { type BusyCluster, CAPACITY, type Kind, type Member, type Write } from "./busy-cluster.js";
import { Load } from "./load.js";

const COST_MS = 1_000 / CAPACITY;

interface Stage {
  readonly cluster: BusyCluster;
  readonly load: Load;
  /** The writers that must not be disturbed. A write costs `weight` times the usual time. */
  readonly writers: (weight: number) => Write[];
  readonly options: { readonly timeoutMs: number };
  readonly random: Random;
}

/** Each adds about `queueMs` to the queue at its peak. */
const PATTERNS = {
  loop: ({ load, writers, options }: Stage, queueMs: number) =>
    load.loop(writers(1), Math.max(COST_MS, queueMs), 2.5 * options.timeoutMs, options),

  async bursts({ cluster, load, writers, options, random }: Stage, queueMs: number) {
    for (const weight of [1, 0.25]) {
      await load.burst(pick(random, writers(weight)), Math.ceil(queueMs / COST_MS / weight), options);
      await cluster.sleep(random.below(options.timeoutMs));
    }
  },

  import({ load, writers, options, random }: Stage, queueMs: number) {
    const [write, concurrency] = [pick(random, writers(1)), Math.ceil(queueMs / COST_MS)];
    const proposer = { propose: () => load.call(write, options) };
    return lastValueFrom(range(0, 3 * concurrency).pipe(proposeTo(proposer as never, { concurrency })));
  },

  spike({ load, writers, options, random }: Stage, queueMs: number) {
    const factor = pick(random, [1.5, 2, 3, 5]);
    return load.offer(writers(1), factor, queueMs / (factor - 1), options);
  },

  "costly writes among cheap ones"({ load, writers, options, random }: Stage, queueMs: number) {
    const factor = pick(random, [2, 3, 4]);
    return Promise.all([
      load.offer(writers(0.02), 2, 1.5 * options.timeoutMs, options),
      load.offer(writers(3), factor / 3, queueMs / (factor - 1), options),
    ]);
  },

  /** Half the capacity arrives, and all members become four times as slow for a while. */
  async slowdown({ cluster, load, writers, options }: Stage, queueMs: number) {
    const offering = load.offer(writers(0.5), 1, 3 * queueMs, options);
    const scale = (by: number) => cluster.members.forEach(({ id }) => (cluster.costMs[id] = by * cost(cluster, id)));
    scale(4);
    await cluster.sleep(1.5 * queueMs);
    scale(1 / 4);
    await offering;
  },
};

const DISTURBANCES = {
  none: () => Promise.resolve(),
  "a slow member"({ cluster, random }: Stage, { id }: Member) {
    cluster.costMs[id] = pick(random, [2, 3, 6]) * cost(cluster, id);
    return Promise.resolve();
  },
  "a restarted member": ({ cluster, options }: Stage, member: Member) => cluster.restart(member, options.timeoutMs),
  "a replaced member": ({ cluster, options }: Stage, member: Member) =>
    cluster.restart(member, options.timeoutMs, { isEmpty: true }),
  "a handover": ({ cluster }: Stage) => Promise.resolve(cluster.leader.node.stepDown()),
  async "a leader that is cut off"({ cluster, options }: Stage, { id }: Member) {
    cluster.network.isolate(id);
    await cluster.sleep(options.timeoutMs);
    cluster.network.heal();
  },
};

export type Plan = ReturnType<typeof drawPlan>;

export function drawPlan(seed: number) {
  const random = new Random(seed);
  const kind = pick<Kind>(random, ["a plain node", "a reducer", "a reducer", "transactions"]);
  const through = kind === "a plain node" ? "members" : pick(random, ["members", "clients"] as const);
  const limitMs = pick(random, [2_000, 4_000, 10_000, 10_000]);
  const kinds = Object.keys(DISTURBANCES) as (keyof typeof DISTURBANCES)[];
  // An election takes up to 4 s here, so no shorter limit outlasts one. Slow and restarted members count twice.
  const disturbance = pick(random, [...kinds.slice(0, limitMs < 10_000 ? 4 : 6), ...kinds.slice(1, 3)]);
  const isElection = kinds.indexOf(disturbance) >= 4;
  const queueMs = ((0.5 + 0.45 * random.next()) * (limitMs - (isElection ? 5_000 : 0))) / 1.1;
  const names = Object.keys(PATTERNS) as (keyof typeof PATTERNS)[];
  const patterns = [pick(random, names)];
  // A slowdown would multiply the queue of a second pattern.
  if (patterns[0] !== "slowdown" && random.below(3) === 0) patterns.push(pick(random, names.slice(0, -1)));
  return { seed, kind, through, limitMs, queueMs, patterns, disturbance, isElection, atMs: random.below(limitMs / 2) };
}

/** Returns the calls on healthy members and on clients, and whether the members have kept their locks. */
export async function runPlan(cluster: BusyCluster, plan: Plan) {
  const { limitMs, patterns, through } = plan;
  const disturbed = plan.isElection ? cluster.leader : defined(cluster.followers[0]);
  const healthy = cluster.members.filter((member) => member !== disturbed || plan.disturbance === "none");
  const ends = through === "clients" ? await cluster.writers("clients") : healthy.map(({ write }) => write);
  const locks = await cluster.drive(Promise.all(healthy.flatMap(({ id, store }) => store?.lock(id) ?? [])));
  const writers = (weight: number) => ends.map((write) => cluster.weighted(write, weight));
  const [load, patient, ofDisturbed] = [new Load(cluster), new Load(cluster), new Load(cluster)];
  const stage = { cluster, load, writers, options: { timeoutMs: limitMs }, random: new Random(plan.seed + 1) };
  const onDisturbed: Write = (...call) => cluster.member(disturbed.id).write(...call);
  const rate = 1_000 / limitMs; // twenty calls within the time limit
  await cluster.drive(
    Promise.all([
      ...patterns.map((name, at) =>
        PATTERNS[name]({ ...stage, random: new Random(plan.seed + 2 + at) }, plan.queueMs / patterns.length),
      ),
      cluster.sleep(plan.atMs).then(() => DISTURBANCES[plan.disturbance](stage, disturbed)),
      load.offer(writers(0.1), rate / 2, 4 * limitMs, stage.options),
      patient.offer(writers(0.1), rate / 10, 4 * limitMs, { timeoutMs: 3 * limitMs }),
      ofDisturbed.offer([cluster.weighted(onDisturbed, 0.1)], rate / 2, 4 * limitMs, stage.options),
    ]).then(() => cluster.sleep(3 * limitMs)),
  );
  const others = [...patient.calls, ...(plan.disturbance === "none" ? ofDisturbed.calls : [])];
  return { calls: load.calls, others, ofDisturbed: ofDisturbed.calls, hasLocks: locks.every(({ held }) => held) };
}

function pick<T>(random: Random, choices: readonly T[]): T {
  return defined(choices[random.below(choices.length)]);
}

function cost({ costMs }: BusyCluster, id: string): number {
  return defined(costMs[id]);
}
