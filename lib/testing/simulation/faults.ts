import type { Subscription } from "rxjs";
import type { NodeId } from "../../core/entry.js";
import type { RaftEvent } from "../../core/events.js";
import { isQuorum } from "../invariants/agreed-log.js";
import type { SimulatedCluster } from "../simulated-cluster.js";
import { canSpareAServer, foreignCluster, lostDisk } from "./mistakes.js";
import { Dice, type Range } from "./plan.js";
import type { ServerRun } from "./run.js";
import type { SimulatedServer } from "./server.js";

/** The kinds of faults that a simulation injects. Even between faults, links may lose, duplicate and delay messages. */
export const FAULT_NAMES = Object.freeze([
  "partition",
  "bridge",
  "isolation",
  "one-way cut",
  "flapping link",
  "loss",
  "doubling",
  "delay spike",
  "slow link",
  "crash",
  "power cut",
  "coup",
  "pause",
  "suspend",
  "clock drift",
  "stop",
  "slow disk",
  "slow disks everywhere",
  "stuck disk",
  "failing fsync",
  "disk full",
  "torn write",
  "bit rot",
  "lost disk",
  "foreign cluster",
  "flood",
  "clock jump",
  "slow subscriber",
  "calling subscriber",
  "fickle subscriber",
  "throwing reporter",
  "failing snapshot",
  "busy application",
] as const);

export type FaultName = (typeof FAULT_NAMES)[number];

const CALM_LINK = Object.freeze({ lossRate: 0, duplicateRate: 0, delayMs: Object.freeze([0.5, 2] as const) });

/** Injects random faults at random times, and the faults of `plan.schedule` at their planned times. */
export class Faults {
  /** True once all faults have ended for good. The random calls, operations and rollouts end with them. */
  isOver = false;
  /**
   * The number of faults that have cut links so far, not counting `flapping link`.
   * `healLater` uses this count to notice that a newer fault has cut links while it was waiting.
   */
  cuts = 0;
  readonly #dice: Dice;
  readonly #restarts: Dice;

  constructor(private readonly cluster: SimulatedCluster) {
    this.#dice = new Dice(cluster.seed, "faults");
    this.#restarts = new Dice(cluster.seed, "restarts");
  }

  begin(): void {
    this.#schedule();
    this.#injectLater();
  }

  /** Ends all faults for good: restores all links, makes links and disks fast, and starts the servers that are down. */
  end(): void {
    const { cluster } = this;
    const { network, servers } = cluster;
    this.isOver = true;
    cluster.note("all faults end");
    network.heal();
    network.setFaults(CALM_LINK); // for servers that are added later
    for (const from of servers) {
      for (const to of servers) network.setFaults(CALM_LINK, { from: from.id, to: to.id });
    }
    cluster.syncLatencyMs = [0, 1];
    cluster.clockRates = [1];
    for (const server of servers) {
      server.diskSlowness = 1;
      server.disk.releaseSync();
      server.disk.limitBytes(null);
      server.resume();
      server.drift(1);
      server.isReporterThrowing = false;
      server.isSnapshotFailing = false;
      if (server.run === null) server.boot();
    }
    cluster.jobs.end();
  }

  /** Calls back after the delay, unless all faults have ended by then. */
  later(delayMs: number, callback: () => void): void {
    this.cluster.clock.schedule(delayMs, () => {
      if (!this.isOver) callback();
    });
  }

  /**
   * Restarts a server after a delay. Unlike `later`, this method still works after the faults have ended. That is
   * needed because some faults, such as `failing fsync`, bring a server down only later.
   */
  restartLater(server: SimulatedServer): void {
    this.cluster.clock.schedule(this.isOver ? 1 : this.#restarts.between([0, 500]), () => {
      if (server.run === null && !this.cluster.isEnding) server.boot();
    });
  }

  #injectLater(): void {
    const { faults, faultGapMs } = this.cluster.plan;
    this.later(this.#dice.between(faultGapMs), () => {
      // Skip 90 % of the faults until the cluster has formed. A new cluster forms only when all its servers are
      // reachable. At the full fault rate, most of the run could pass before that happens.
      const isDue = this.cluster.isFounded || this.#dice.chance(0.1);
      if (isDue && faults.length > 0) this.#inject(this.#dice.pick(faults));
      this.#injectLater();
    });
  }

  #schedule(): void {
    const { plan, seed, clock } = this.cluster;
    plan.schedule.forEach(({ fault, fromMs = 0, everyMs, untilMs = Infinity }, place) => {
      const gaps = new Dice(seed, `schedule ${place}`);
      const come = (): void => {
        if (clock.now() > untilMs) return;
        this.#inject(fault);
        if (everyMs !== undefined) this.later(gaps.between(everyMs), come);
      };
      this.later(fromMs, come);
    });
  }

  #inject(name: FaultName): void {
    const dice = this.cluster.decisions.next("fault", name);
    if (dice !== null && FAULTS[name](this.cluster, dice)) this.cluster.count("faults", name);
  }
}

/** Injects one fault. Returns false if the fault was skipped, for example because there is no suitable server. */
type Fault = (cluster: SimulatedCluster, dice: Dice) => boolean;

const FAULTS: Readonly<Record<FaultName, Fault>> = {
  partition(cluster, dice) {
    split(cluster, dice, shuffledIds(cluster, dice));
    return true;
  },
  /** Two groups of servers that are connected only through one other server. */
  bridge(cluster, dice) {
    const [, ...ids] = shuffledIds(cluster, dice);
    if (ids.length < 2) return false;
    split(cluster, dice, ids);
    return true;
  },
  /**
   * Cuts all links of one server. In half of the cases, the server's clock also runs slowly, so that an isolated leader
   * holds on to its lease for longer.
   */
  isolation(cluster, dice) {
    const id = shuffledIds(cluster, dice)[0] ?? "";
    cluster.note(`${id} is isolated`);
    cluster.network.isolate(id);
    const isSlow = dice.chance(0.5);
    healLater(cluster, dice, isSlow ? [300, 2000] : [20, 1000]);
    const server = cluster.servers.find((each) => each.id === id);
    if (isSlow && server !== undefined) driftFor(cluster, dice, server, [300, 2000]);
    return true;
  },
  "one-way cut"(cluster, dice) {
    const [from, ...others] = shuffledIds(cluster, dice);
    if (from === undefined || others.length === 0) return false;
    const unreachable = others.slice(0, dice.whole(1, others.length));
    cluster.note(`${from} can't send to ${unreachable.join(" ")}`);
    for (const to of unreachable) cluster.network.block(from, to);
    healLater(cluster, dice);
    return true;
  },
  "flapping link"(cluster, dice) {
    const [from, to] = shuffledIds(cluster, dice);
    if (from === undefined || to === undefined) return false;
    cluster.note(`the link from ${from} to ${to} flaps`);
    flap(cluster, dice, from, to, dice.whole(2, 8));
    return true;
  },
  loss(cluster, dice) {
    const lossRate = dice.between([0.1, 0.6]);
    cluster.note(`${(lossRate * 100).toFixed(0)} % of all messages are lost`);
    cluster.network.setFaults({ ...cluster.plan.link, lossRate });
    calmLinksLater(cluster, dice);
    return true;
  },
  doubling(cluster, dice) {
    const duplicateRate = dice.between([0.2, 0.9]);
    cluster.note(`${(duplicateRate * 100).toFixed(0)} % of all messages arrive twice`);
    cluster.network.setFaults({ ...cluster.plan.link, duplicateRate, delayMs: [0, dice.between([5, 100])] });
    calmLinksLater(cluster, dice);
    return true;
  },
  "delay spike"(cluster, dice) {
    const most = dice.between([50, 600]);
    cluster.note(`messages take up to ${most.toFixed(0)} ms`);
    cluster.network.setFaults({ ...cluster.plan.link, delayMs: [0, most] });
    calmLinksLater(cluster, dice);
    return true;
  },
  "slow link"(cluster, dice) {
    const [from, to] = shuffledIds(cluster, dice);
    if (from === undefined || to === undefined) return false;
    const least = dice.between([10, 200]);
    cluster.note(`messages from ${from} to ${to} take ${least.toFixed(0)} ms and more`);
    cluster.network.setFaults({ ...cluster.plan.link, delayMs: [least, 2 * least] }, { from, to });
    later(cluster, dice, [50, 1000], () => cluster.network.setFaults(cluster.plan.link, { from, to }));
    return true;
  },
  crash: onServer((server) => server.crash("crashes")),
  "power cut"(cluster, dice) {
    const up = cluster.servers.filter(({ run }) => run !== null);
    if (up.length === 0 || dice.chance(0.5)) return false;
    for (const server of dice.shuffled(up).slice(0, dice.whole(2, cluster.servers.length)))
      server.crash("loses its power");
    return true;
  },
  /**
   * Isolates the leader, and tries to make the other servers elect a new leader before the old leader's lease ends. The
   * leader's clock runs slowly, so that its lease lasts longer. All other clocks run fast, so that their election
   * timeouts expire sooner. In half of the cases, the other servers also restart, which makes them forget when they
   * last heard from the old leader.
   */
  coup(cluster, dice) {
    const leader = cluster.servers.find(({ isLeading }) => isLeading);
    if (leader === undefined) return false;
    cluster.note(`${leader.id} is isolated by a coup`);
    cluster.network.isolate(leader.id);
    healLater(cluster, dice, [100, 1000]);
    driftFor(cluster, dice, leader, [100, 1000]);
    const isRestart = dice.chance(0.5);
    for (const server of cluster.servers) {
      if (server === leader) continue;
      if (isRestart) server.crash("starts anew");
      cluster.betweenTurns(() => {
        if (server.run === null) server.boot();
        server.drift(Math.max(...cluster.plan.clockRates));
      });
    }
    return true;
  },
  pause: onServer((server, cluster, dice) => {
    server.pause();
    later(cluster, dice, [10, 1000], () => server.resume());
  }),
  /** The host goes to sleep: its monotonic clock stands still, and its links are cut until shortly after it wakes. */
  suspend: onServer((server, cluster, dice) => {
    const sleepMs = dice.between([10, 1000]);
    server.pause("suspend");
    cluster.network.isolate(server.id);
    cluster.faults.later(sleepMs, () => server.resume());
    healLater(cluster, dice, [sleepMs, sleepMs + 100]);
  }),
  "clock drift": onServer((server, cluster, dice) => {
    server.drift(dice.pick(cluster.plan.clockRates));
    later(cluster, dice, [50, 2000], () => server.drift(dice.pick(cluster.plan.clockRates)));
  }),
  stop: onServer((server) => server.stop()),
  "slow disk": onServer((server, cluster, dice) => {
    server.diskSlowness = dice.between([5, 50]);
    cluster.note(`the disk of ${server.id} is ${server.diskSlowness.toFixed(0)} times slower`);
    later(cluster, dice, [50, 1000], () => (server.diskSlowness = 1));
  }),
  "slow disks everywhere"(cluster, dice) {
    cluster.note("every sync takes up to an election timeout");
    cluster.syncLatencyMs = [cluster.electionTimeoutMs / 2, cluster.electionTimeoutMs];
    later(cluster, dice, [100, 1500], () => (cluster.syncLatencyMs = cluster.plan.syncLatencyMs));
    return true;
  },
  "stuck disk": onServer((server, cluster, dice) => {
    server.disk.holdSync();
    cluster.note(`the disk of ${server.id} hangs`);
    later(cluster, dice, [50, 600], () => server.disk.releaseSync());
  }),
  "failing fsync": onServer((server, cluster) => {
    if (server.disk.failure !== null) return; // an fsync has already failed, but the node has not noticed yet
    server.expectedErrors.add("EIO");
    server.disk.failNextSync();
    cluster.note(`the next fsync of ${server.id} fails`);
  }),
  "disk full": onServer((server, cluster) => {
    server.expectedErrors.add("ENOSPC");
    server.disk.limitBytes(0);
    cluster.note(`the disk of ${server.id} is full`);
  }),
  /** The power fails while the disk writes. Each pending write either survives intact or is lost entirely. */
  "torn write": onServer((server, cluster, dice) => {
    server.disk.holdSync();
    cluster.note(`${server.id} is about to lose power during a write`);
    later(cluster, dice, [1, 100], () => server.crash("loses its power amid a write"));
  }),
  "bit rot": bitRot,
  "lost disk": lostDisk,
  "foreign cluster": foreignCluster,
  /** A client proposes without a pause, and does not wait for the answers. */
  flood(cluster, dice) {
    // Flood only the built-in state machines. For a user's machine, the linearizability check might not finish with so
    // many concurrent commands.
    if (!cluster.hasBuiltInMachine) return false;
    const server = cluster.servers.find(({ isLeading }) => isLeading) ?? dice.pick(cluster.servers);
    cluster.note(`a client floods ${server.id}`);
    const propose = (left: number): void => {
      if (server.callable === null || left === 0) return;
      cluster.clients.propose({ run: server.callable, timeoutMs: 5000, dice });
      cluster.faults.later(0.5, () => propose(left - 1));
    };
    propose(dice.whole(20, 150));
    return true;
  },
  /** The monotonic clock jumps ahead. If `plan.areLeasesSafe` is true, the jump stays within `leaseDriftMargin`. */
  "clock jump": onServer((server, cluster, dice) => server.jump(dice.between(cluster.plan.clockJumpMs))),
  "slow subscriber": slowSubscriber,
  "calling subscriber": callingSubscriber,
  "fickle subscriber": fickleSubscriber,
  "throwing reporter": throwingReporter,
  /** The state machine fails while it writes a snapshot. The node must go on, and take a snapshot later. */
  "failing snapshot": onServer((server, cluster, dice) => {
    server.isSnapshotFailing = true;
    cluster.note(`the snapshots of ${server.id} fail`);
    later(cluster, dice, [50, 1000], () => (server.isSnapshotFailing = false));
  }),
  /** The application computes without a break. A node with a thread of its own goes on meanwhile. */
  "busy application": onServer((server, cluster, dice) => {
    const ms = dice.between(dice.chance(0.5) ? [10, 300] : [300, 3000]);
    cluster.note(`the application of ${server.id} is busy for ${ms.toFixed(0)} ms`);
    server.run?.block(ms);
  }),
};

function later(cluster: SimulatedCluster, dice: Dice, delayMs: Range, callback: () => void): void {
  cluster.faults.later(dice.between(delayMs), callback);
}

/**
 * Builds a fault that calls `act` on one healthy server, often the leader. If the other healthy servers don't form a
 * quorum, the fault is skipped nine times out of ten, since a cluster without a quorum makes no progress.
 */
function onServer(act: (server: SimulatedServer, cluster: SimulatedCluster, dice: Dice) => void): Fault {
  return (cluster, dice) => {
    const well = cluster.servers.filter(({ isHealthy }) => isHealthy);
    if (well.length === 0) return false;
    const leaders = well.filter(({ isLeading }) => isLeading);
    const victim = dice.pick(leaders.length > 0 && dice.chance(0.5) ? leaders : well);
    const leavesQuorum = isQuorum(cluster.configuration, (id) =>
      well.some((server) => server.id === id && server !== victim),
    );
    if (!leavesQuorum && !dice.chance(0.1)) return false;
    act(victim, cluster, dice);
    return true;
  };
}

/** The ids of all servers in random order. The leader often comes first, since faults that hit it matter most. */
function shuffledIds(cluster: SimulatedCluster, dice: Dice): NodeId[] {
  const ids = dice.shuffled(cluster.servers.map(({ id }) => id));
  const leader = cluster.servers.find(({ isLeading }) => isLeading)?.id;
  return leader === undefined || dice.chance(0.5) ? ids : [leader, ...ids.filter((id) => id !== leader)];
}

function split(cluster: SimulatedCluster, dice: Dice, ids: readonly NodeId[]): void {
  const size = dice.whole(1, ids.length - 1);
  const [one, other] = [ids.slice(0, size), ids.slice(size)];
  if (dice.chance(0.7)) cluster.network.heal();
  cluster.note(`a partition separates ${one.join(" ")} from ${other.join(" ")}`);
  cluster.network.partition(one, other);
  healLater(cluster, dice);
}

function flap(cluster: SimulatedCluster, dice: Dice, from: NodeId, to: NodeId, times: number): void {
  cluster.network.block(from, to);
  later(cluster, dice, [5, 80], () => {
    cluster.network.unblock(from, to);
    if (times > 1) later(cluster, dice, [5, 80], () => flap(cluster, dice, from, to, times - 1));
  });
}

/**
 * Restores all links after a delay. Does nothing if a newer fault has called `healLater` in the meantime, since the
 * newer call will restore the links.
 */
function healLater(cluster: SimulatedCluster, dice: Dice, durationMs: Range = [20, 1000]): void {
  const cut = (cluster.faults.cuts += 1);
  later(cluster, dice, durationMs, () => {
    if (cluster.faults.cuts !== cut) return;
    cluster.note("every link is open");
    cluster.network.heal();
  });
}

function calmLinksLater(cluster: SimulatedCluster, dice: Dice): void {
  later(cluster, dice, [50, 1000], () => {
    cluster.note("links are as usual");
    cluster.network.setFaults(cluster.plan.link);
  });
}

/** Makes the server's clock as slow as the plan allows, for a while. */
function driftFor(cluster: SimulatedCluster, dice: Dice, server: SimulatedServer, durationMs: Range): void {
  server.drift(Math.min(...cluster.plan.clockRates));
  later(cluster, dice, durationMs, () => server.drift(1));
}

/**
 * Crashes a server and flips a bit of an acknowledged entry on its disk. The server must then refuse to start. Later,
 * an operator replaces it with another server. Because the server is lost for good, the fault is injected only if the
 * other servers form a healthy quorum and no membership change is under way.
 */
function bitRot(cluster: SimulatedCluster, dice: Dice): boolean {
  const { servers, configuration } = cluster;
  if (!canSpareAServer(cluster)) return false;
  const healthy = servers.filter(({ isHealthy }) => isHealthy);
  const candidates = healthy.filter(
    ({ id, isLeading }) =>
      !isLeading &&
      configuration.voters.includes(id) &&
      isQuorum(configuration, (each) => each !== id && healthy.some((other) => other.id === each)),
  );
  if (candidates.length === 0) return false;
  const victim = dice.pick(candidates);
  victim.crash("crashes");
  cluster.betweenTurns(() => {
    const { image } = victim.disk;
    if (victim.run !== null || image.entries.length === 0) return;
    const index = image.compacted.index + dice.whole(1, image.entries.length);
    cluster.note(`a bit of entry ${index} flips on the disk of ${victim.id}`);
    victim.disk.corruptEntry(index);
    victim.isDamaged = true;
  });
  return true;
}

/**
 * The maximum number of proposals by a `callingSubscriber`. Each proposal causes events, which trigger more proposals,
 * so without a limit the subscriber could loop forever.
 */
const MAX_CALLS = 5;

/**
 * An event handler takes time. If the node has a thread of its own, the handler is slow at every event. Otherwise it
 * sometimes blocks the whole process.
 */
function slowSubscriber(cluster: SimulatedCluster, dice: Dice): boolean {
  return listen(cluster, dice, "slow", (run) => () => {
    if (run.thread !== null) run.thread.listen(dice.between([0, 40]));
    else if (dice.chance(0.1)) run.block(dice.between([1, 300]));
  });
}

/** Proposes from within an event handler, while the node publishes the events of a turn. */
function callingSubscriber(cluster: SimulatedCluster, dice: Dice): boolean {
  return listen(cluster, dice, "calling", (run) => {
    let calls = 0;
    return () => {
      if (calls >= MAX_CALLS || run.server.callable !== run || !dice.chance(0.3)) return;
      calls += 1;
      cluster.clients.propose({ run, timeoutMs: dice.pick([20, 500]), dice });
    };
  });
}

/** Unsubscribes at every event and subscribes again at once. */
function fickleSubscriber(cluster: SimulatedCluster, dice: Dice): boolean {
  return listen(cluster, dice, "fickle", (run) => {
    let subscription: Subscription | null = null;
    const subscribe = (): void => {
      subscription = run.node.events.subscribe({
        next: () => {
          subscription?.unsubscribe();
          if (run.process.isAlive && !cluster.faults.isOver) subscribe();
        },
        error: () => undefined, // `SimulatedServer` handles this error
      });
    };
    subscribe();
    return () => undefined;
  });
}

/** The node's `reporter` throws at every event. */
function throwingReporter(cluster: SimulatedCluster, dice: Dice): boolean {
  const up = cluster.servers.filter(({ callable }) => callable !== null);
  if (up.length === 0) return false;
  const server = dice.pick(up);
  server.isReporterThrowing = true;
  cluster.note(`the reporter of ${server.id} throws`);
  later(cluster, dice, [50, 1000], () => (server.isReporterThrowing = false));
  return true;
}

function listen(
  cluster: SimulatedCluster,
  dice: Dice,
  name: string,
  handlerFor: (run: ServerRun) => (event: RaftEvent) => void,
): boolean {
  const up = cluster.servers.flatMap(({ callable }) => callable ?? []);
  if (up.length === 0) return false;
  const run = dice.pick(up);
  cluster.note(`a ${name} subscriber listens to ${run.id}`);
  const handle = handlerFor(run);
  const subscription = run.node.events.subscribe({
    next: (event) => {
      if (run.process.isAlive && !cluster.faults.isOver) handle(event);
    },
    error: () => undefined, // `SimulatedServer` handles this error
  });
  later(cluster, dice, [50, 1000], () => subscription.unsubscribe());
  return true;
}
