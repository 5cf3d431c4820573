import { systemClock } from "../../../lib/base/ports.js";
import { pause } from "../../../lib/base/waits.js";
import { Acknowledgements } from "../../../lib/cli/check/writes.js";
import { ClusterClient } from "../../../lib/cli/cluster-client.js";
import { metricsOf, poll, untilReady } from "../../../lib/cli/cluster.js";
import { HttpClient } from "../../../lib/cli/http-client.js";
import { shortMessageOf, type Terminal } from "../../../lib/cli/terminal.js";
import { count, duration } from "../../../lib/events/words.js";
import { History } from "../../../lib/testing/linearizability.js";
import { Dice } from "../../../lib/testing/simulation/plan.js";
import type { KeyValueOperation, KeyValueResult } from "../simulation/key-value-model.js";
import { Progress } from "../../support/tool.js";
import { converge, foldProblems, judgeHistory, readBack } from "./checks.js";
import { Clients } from "./clients.js";
import { ChaosCluster, type MemberPlan } from "./cluster.js";
import { Comparisons } from "./comparisons.js";
import { DatabaseClients } from "./database-clients.js";
import { EventWatch } from "./events.js";
import type { FaultContext } from "./fault-context.js";
import { FAULTS } from "./faults.js";
import type { Guard } from "./guard.js";
import { machineTime } from "./machine-time.js";
import { Network } from "./network.js";
import type { ChaosFlags } from "./options.js";
import { ANSWERS_WITHIN_MS } from "./overloads.js";
import { burstCalls, loadToShare } from "./pace.js";
import { Remotes } from "./remotes.js";
import { capacityText, type ChaosReport, Failovers } from "./report.js";
import { type FaultKind, type PlannedFault, schedule, type Step } from "./schedule.js";
import { StoreClients } from "./store-clients.js";

interface ChaosParts {
  readonly flags: ChaosFlags;
  readonly plan: MemberPlan;
  /** The scripts that run a node and a remote store. */
  readonly scripts: { readonly node: string; readonly remote: string };
  readonly guard: Guard;
  readonly terminal: Terminal;
  /** Aborted by Ctrl-C. The run then injects no more faults, but still makes all its checks. */
  readonly interrupt: AbortSignal;
}

/** Short, so that clients soon try another node. */
const REQUEST_TIMEOUT_MS = 1500;
const ADMIN_TIMEOUT_MS = 15_000;
const SOCKETS_PER_NODE = 64;
/** Limits for a slow machine. A step that takes longer has failed. */
const SERVES_WITHIN_MS = 120_000;
const STOP_TIMEOUT_MS = 30_000;
const CALM_MS = { timed: [500, 5000], rounds: [0, 300] } as const;
/** Faults are shorter with `--rounds`, by this factor. */
const ROUND_DURATION_FACTOR = 0.4;
const POLL_MS = 50;
const PROGRESS_MS = 500;

/** One run: starts a cluster of processes and its clients, injects faults step by step, and checks the results. */
export class Chaos {
  readonly #parts: ChaosParts;
  readonly #network: Network;
  readonly #http = new HttpClient(SOCKETS_PER_NODE, REQUEST_TIMEOUT_MS);
  readonly #admin = new HttpClient(SOCKETS_PER_NODE, ADMIN_TIMEOUT_MS);
  readonly #events = new EventWatch();
  readonly #comparisons = new Comparisons((sentence) => this.#problem(sentence));
  readonly #history = new History<KeyValueOperation, KeyValueResult>();
  readonly #acknowledgements: Acknowledgements;
  readonly #failovers: Failovers;
  readonly #cluster: ChaosCluster;
  readonly #clients: Clients;
  readonly #store: StoreClients;
  readonly #database: DatabaseClients;
  readonly #remotes: Remotes;
  readonly #problems: string[] = [];
  readonly #verified: string[] = [];
  readonly #done: Partial<Record<FaultKind, number>> = {};
  readonly #skipped: Partial<Record<FaultKind, number>> = {};
  readonly #means: Partial<Record<FaultKind, string>> = {};
  readonly #progress: Progress;
  readonly #startedAt = performance.now();
  /** When a member of the store has last lagged, as a `machineTime`. */
  #laggedAt = -Infinity;
  #capacity: ChaosReport["capacity"] = { keys: 0, store: 0, database: 0 };
  #callsPerSecond = 0;
  #steps = 0;
  #isInterrupted = false;

  constructor(parts: ChaosParts) {
    const { flags, plan, scripts, guard } = parts;
    const now = (): number => performance.now();
    const jitter = new Dice(flags.seed, "jitter");
    this.#parts = parts;
    this.#progress = new Progress(parts.terminal);
    this.#network = new Network(() => jitter.between([0, 1]));
    this.#acknowledgements = new Acknowledgements(now);
    this.#failovers = new Failovers(this.#acknowledgements, now);
    this.#cluster = new ChaosCluster({
      plan,
      nodes: flags.nodes,
      script: scripts.node,
      network: this.#network,
      guard,
      client: this.#admin,
      onDied: (sentence) => this.#problem(sentence),
      onRecord: (record) => this.#store.record(record),
      onLag: ({ from, until }) => {
        this.#laggedAt = until;
        this.#remotes.noteOverload(from, until);
      },
      onFinding: (finding) => this.#comparisons.add(finding),
    });
    this.#store = new StoreClients(this.#cluster, flags.seed);
    this.#database = new DatabaseClients(this.#cluster);
    this.#remotes = new Remotes({
      count: flags.remotes,
      seed: flags.seed,
      script: scripts.remote,
      cluster: this.#cluster,
      tickets: this.#store.ledger,
      failsIfSlow: flags.minutes !== null,
      onProblem: (sentence) => this.#problem(sentence),
    });
    this.#clients = new Clients({
      http: this.#http,
      seed: flags.seed,
      clients: flags.clients,
      members: () => this.#cluster.members,
      history: this.#history,
      acknowledgements: this.#acknowledgements,
      now,
      sendBySession: (member, write) => this.#cluster.writeBySession(member, write),
    });
  }

  /** Never rejects: failures are problems in the report. */
  async run(): Promise<ChaosReport> {
    const progress = setInterval(() => this.#showProgress(), PROGRESS_MS);
    try {
      await this.#start();
      await this.#setLoad();
      await this.#injectFaults();
      await this.#judge();
    } catch (error) {
      this.#problem(shortMessageOf(error));
    } finally {
      clearInterval(progress);
      this.#progress.end();
      await this.#close();
    }
    return this.#report();
  }

  get histogramLines(): readonly string[] {
    return this.#failovers.histogram.lines;
  }

  async #start(): Promise<void> {
    const signal = AbortSignal.timeout(SERVES_WITHIN_MS);
    await this.#cluster.start();
    for (const member of this.#cluster.members) this.#events.follow(member);
    await Promise.all(this.#cluster.members.map((member) => untilReady(this.#admin, member, signal)));
    const leader = await poll(() => this.#cluster.leader(), signal, "a leader");
    this.#parts.terminal.line(
      `  ${this.#cluster.members.map(({ id }) => id).join(", ")} are ready, pids ${this.#cluster.pids.join(", ")}; ${leader.id} leads`,
    );
    this.#database.start();
    await this.#settle();
    this.#clients.start();
    this.#store.start();
    // Every handover of a lock is timed. While cold members meet their first load, a write takes longer than a TTL.
    await this.#settle();
    await this.#remotes.start();
    const { pids } = this.#remotes;
    if (pids.length > 0)
      this.#parts.terminal.line(`  the remote stores run, pids ${pids.join(", ")}; they have faults of their own`);
  }

  /** The remote stores have a pace of their own, so the capacity is what they leave. */
  async #setLoad(): Promise<void> {
    const { flags, terminal } = this.#parts;
    const paces = { keys: this.#clients.pace, store: this.#store.pace, database: this.#database.pace };
    const begunAt = machineTime();
    this.#capacity = await loadToShare(paces, flags.load / 100, systemClock);
    paces.keys.callsPerSecond = Math.min(paces.keys.callsPerSecond, flags.rate);
    await this.#settle();
    this.#remotes.excuse(begunAt, machineTime());
    terminal.line(`  the load is at most ${flags.load} % of the capacity, which is ${capacityText(this.#capacity)}`);
  }

  async #injectFaults(): Promise<void> {
    const { flags, interrupt } = this.#parts;
    const time = flags.minutes === null ? new AbortController().signal : AbortSignal.timeout(flags.minutes * 60_000);
    const ending = AbortSignal.any([time, interrupt]);
    const isByRounds = flags.rounds !== null;
    const steps = schedule({
      seed: flags.seed,
      kinds: flags.faults,
      calmMs: isByRounds ? CALM_MS.rounds : CALM_MS.timed,
      ...(isByRounds ? { overlap: 0 } : {}),
    });
    const last = isByRounds ? flags.rounds * flags.faults.length : Infinity;
    const startedAt = performance.now();
    const answeredBefore = this.#clients.load.count("answered");
    void this.#remotes.disturb();
    while (!ending.aborted && this.#steps < last) {
      const step = steps.next().value;
      await pause(step.calmMs, systemClock, ending);
      if (ending.aborted) break;
      await this.#take(step, ending);
      this.#steps = step.number;
    }
    this.#isInterrupted = interrupt.aborted;
    await this.#clients.stop();
    const answered = this.#clients.load.count("answered") - answeredBefore;
    this.#callsPerSecond = (answered * 1000) / (performance.now() - startedAt);
    await Promise.all([this.#store.stop(), this.#database.stop(), this.#remotes.calm()]);
  }

  async #take(step: Step, ending: AbortSignal): Promise<void> {
    const begunAt = machineTime();
    await Promise.all(step.faults.map((fault) => this.#inject(step, fault, ending)));
    this.#network.heal();
    const healedAt = performance.now();
    const served = this.#acknowledgements.sentAfter(healedAt);
    const late = new AbortController();
    const timer = setTimeout(() => late.abort(), SERVES_WITHIN_MS);
    const servedAt = await Promise.race([
      served,
      new Promise<null>((resolve) => late.signal.addEventListener("abort", () => resolve(null))),
    ]);
    clearTimeout(timer);
    if (servedAt === null)
      throw new Error(
        `no write was acknowledged within ${SERVES_WITHIN_MS / 1000} s of the end of step ${step.number}`,
      );
    const settlingAt = machineTime();
    await this.#settle();
    if (this.#laggedAt > begunAt && machineTime() > Math.max(this.#laggedAt, settlingAt) + ANSWERS_WITHIN_MS)
      this.#problem(`after a lag, the members have not all answered within ${duration(ANSWERS_WITHIN_MS)}`);
    this.#remotes.excuse(begunAt, machineTime());
    for (const problem of await foldProblems(this.#cluster)) this.#problem(problem);
    this.#parts.terminal.line(
      `        repaired; the next write was acknowledged ${duration(servedAt - healedAt)} later`,
    );
  }

  async #settle(): Promise<void> {
    await Promise.all([this.#store.settle(SERVES_WITHIN_MS), this.#database.settle(SERVES_WITHIN_MS)]);
  }

  async #inject(step: Step, { kind, seed }: PlannedFault, ending: AbortSignal): Promise<void> {
    const report = await FAULTS[kind](this.#context(kind, new Dice(seed, kind), ending));
    const counts = report.isDone ? this.#done : this.#skipped;
    counts[kind] = (counts[kind] ?? 0) + 1;
    if (report.means !== undefined) this.#means[kind] = report.means;
    this.#parts.terminal.line(`  ${String(step.number).padStart(4)}  ${kind}: ${report.text}`);
  }

  #context(kind: FaultKind, dice: Dice, ending: AbortSignal): FaultContext {
    const { members } = this.#cluster;
    const endpoints = members.map(({ url }) => url.replace("http://", ""));
    return {
      cluster: this.#cluster,
      network: this.#network,
      events: this.#events,
      admin: new ClusterClient({
        http: this.#admin,
        endpoints,
        timeoutMs: ADMIN_TIMEOUT_MS,
        now: () => performance.now(),
      }),
      dice,
      burstCalls: burstCalls(this.#capacity.store),
      signal: ending,
      hold: (rangeMs) =>
        pause(
          dice.between(rangeMs) * (this.#parts.flags.rounds === null ? 1 : ROUND_DURATION_FACTOR),
          systemClock,
          ending,
        ),
      until: async (isSo, withinMs) => {
        for (const giveUpAt = performance.now() + withinMs; !isSo() && !ending.aborted && performance.now() < giveUpAt;)
          await pause(POLL_MS, systemClock, ending);
        return isSo();
      },
      leaderHit: () => this.#failovers.hit(kind),
      noteOverload: (from, until) => this.#remotes.noteOverload(from, until),
      problem: (sentence) => this.#problem(sentence),
    };
  }

  async #judge(): Promise<void> {
    // The remote stores show their progress meanwhile. They must have stopped before the tickets are counted.
    const [remotes, lastKeyIndex] = await Promise.all([this.#remotes.judge(SERVES_WITHIN_MS), this.#judgeKeys()]);
    const store = await this.#store.judge(SERVES_WITHIN_MS);
    const database = await this.#database.judge(SERVES_WITHIN_MS);
    for (const { problems, verified } of [store, remotes, database]) {
      for (const problem of problems) this.#problem(problem);
      this.#verified.push(...verified);
    }
    await this.#comparisons.untilEqual(lastKeyIndex, AbortSignal.timeout(SERVES_WITHIN_MS));
    await this.#followAll();
    await this.#stopInOrder();
    this.#verified.push(...this.#comparisons.verified);
    const { calls } = this.#history;
    const { keys } = this.#clients.registers;
    this.#parts.terminal.progress(`checking whether ${count(calls.length)} calls are linearizable`);
    const complaint = judgeHistory(this.#history);
    if (complaint !== null) this.#problem(complaint);
    else this.#verified.push(`${count(calls.length)} calls on ${count(keys.length)} keys are linearizable`);
  }

  /** Resolves with the index of the last change of a key. */
  async #judgeKeys(): Promise<number> {
    const { members } = this.#cluster;
    const { ledger, registers } = this.#clients;
    const { keys, index } = await converge(this.#admin, members, SERVES_WITHIN_MS);
    this.#verified.push(`the same ${count(keys)} keys on all nodes`);
    for (const problem of ledger.doubles) this.#problem(problem);
    for (const member of members)
      for (const problem of await readBack(this.#admin, member, ledger, registers, this.#history))
        this.#problem(problem);
    this.#verified.push(
      `each of ${count(ledger.count("acknowledged"))} acknowledged entries is on each node, none of ${count(ledger.count("refused"))} refused ones`,
    );
    const folds = await foldProblems(this.#cluster);
    for (const problem of folds) this.#problem(problem);
    if (folds.length === 0) this.#verified.push("the metrics of each node are the fold of its events");
    return index;
  }

  /** Waits until an event of each node's current run has arrived, because a lost stream takes a moment to reconnect. */
  async #followAll(): Promise<void> {
    const signal = AbortSignal.timeout(SERVES_WITHIN_MS);
    for (const member of this.#cluster.members) {
      const isFollowed = async (): Promise<true | null> =>
        (await metricsOf(this.#admin, member)).runId === this.#events.latest(member.id)?.runId ? true : null;
      await poll(isFollowed, signal, `the first event of the newest run of node ${member.id}`);
    }
  }

  async #stopInOrder(): Promise<void> {
    const { members } = this.#cluster;
    const complaints = await Promise.all(members.map((member) => this.#cluster.stop(member, STOP_TIMEOUT_MS)));
    for (const complaint of complaints) if (complaint !== null) this.#problem(complaint);
    for (const member of members) {
      const hasEnded = async (): Promise<true | null> =>
        this.#events.latest(member.id)?.lastType === "NodeStopped" ? true : null;
      await poll(
        hasEnded,
        AbortSignal.timeout(STOP_TIMEOUT_MS),
        `the events of node ${member.id} to end with NodeStopped`,
      ).catch((error: unknown) => {
        this.#problem(`${shortMessageOf(error)}; the last was ${JSON.stringify(this.#events.latest(member.id))}`);
      });
    }
    for (const problem of this.#events.problems) this.#problem(problem);
  }

  async #close(): Promise<void> {
    await this.#clients.stop();
    await this.#remotes.close();
    this.#events.close();
    // The end of a process ends its draws.
    await Promise.all([this.#store.stop(), this.#database.stop(), this.#cluster.close()]);
    await this.#network.close();
    this.#http.close();
    this.#admin.close();
  }

  #problem(sentence: string): void {
    this.#problems.push(sentence);
    const { terminal } = this.#parts;
    terminal.line(`  ${terminal.style("bad", "problem")}  ${sentence}`);
  }

  #showProgress(): void {
    const { flags } = this.#parts;
    const elapsed = (performance.now() - this.#startedAt) / 1000;
    const whole = flags.minutes === null ? (flags.rounds ?? 0) * flags.faults.length : flags.minutes * 60;
    const share = Math.min(1, (flags.minutes === null ? this.#steps : elapsed) / whole);
    const { load } = this.#clients;
    this.#progress.show(
      share,
      `${elapsed.toFixed(0)} s, ${this.#steps} steps, ${count(load.count("answered"))} calls answered, ${this.#problems.length} problems`,
    );
  }

  #report(): ChaosReport {
    const { flags } = this.#parts;
    const { load } = this.#clients;
    const { histogram } = this.#failovers;
    const events = this.#events;
    return {
      seed: flags.seed,
      nodes: flags.nodes,
      seconds: (performance.now() - this.#startedAt) / 1000,
      isInterrupted: this.#isInterrupted,
      steps: this.#steps,
      capacity: this.#capacity,
      load: {
        callsPerSecond: this.#callsPerSecond,
        answered: load.count("answered"),
        refused: load.count("refused"),
        unknown: load.count("unknown"),
        byOperation: load.counts,
        reasons: load.reasons,
        resent: load.resent,
      },
      remotes: this.#remotes.summary,
      kinds: flags.faults,
      faults: this.#done,
      skipped: this.#skipped,
      means: this.#means,
      failovers: histogram.summary,
      failoversByKind: this.#failovers.byKind,
      failoverBuckets: histogram.buckets,
      events: {
        received: events.received,
        runs: events.runs,
        gaps: events.gaps.length,
        terms: events.terms,
        messagesRejected: events.count("MessageRejected"),
        snapshotsInstalled: events.count("SnapshotInstalled"),
      },
      equalVerdicts: this.#comparisons.equalVerdicts,
      verified: this.#verified,
      problems: this.#problems,
    };
  }
}
