import { systemClock } from "../../../lib/base/ports.js";
import { pause } from "../../../lib/base/waits.js";
import { poll } from "../../../lib/cli/cluster.js";
import { shortMessageOf } from "../../../lib/cli/terminal.js";
import { count } from "../../../lib/events/words.js";
import { Dice } from "../../../lib/testing/simulation/plan.js";
import { type RefusedCall, refusalProblems } from "./overloads.js";
import type { ChaosCluster } from "./cluster.js";
import { type Excuse, type HandOverSummary, judgeHandOvers } from "./hand-overs.js";
import { LockLedger } from "./lock-checks.js";
import { machineTime } from "./machine-time.js";
import { REMOTE_FAULTS, type RemoteFaultKind } from "./remote-faults.js";
import { RemoteProcess } from "./remote-process.js";
import type { RemoteRecord } from "./remote-records.js";
import type { RemoteOptions } from "./remote.js";
import type { ChaosReport } from "./report.js";
import type { TicketLedger } from "./store-checks.js";
import { Uplink } from "./uplink.js";

interface RemotesParts {
  readonly count: number;
  readonly seed: number;
  /** The script that runs a remote store. */
  readonly script: string;
  readonly cluster: ChaosCluster;
  /** Shared with the members' own draws. */
  readonly tickets: TicketLedger;
  /** False if a slow hand-over is only reported. On a busy machine, it shows nothing. */
  readonly failsIfSlow: boolean;
  readonly onProblem: (sentence: string) => void;
}

/** Short TTLs, so that many faults outlast them. */
const LOCKS: RemoteOptions["locks"] = [
  { name: "job", ttlMs: 2000 },
  { name: "short", ttlMs: 1000 },
  { name: "long", ttlMs: 3000 },
];
const CALM_MS = [500, 3000] as const;
/** Most faults outlast a TTL by far, because a loaded cluster ends a claim late. */
const FAULT_MS = [1000, 9000] as const;
const HOLDER_CHANCE = 0.8;

/** Processes that are not members, and use the store over HTTP. Their faults come on top of those of the members. */
export class Remotes {
  readonly #parts: RemotesParts;
  readonly #processes: RemoteProcess[] = [];
  readonly #locks = new LockLedger();
  readonly #calming = new AbortController();
  readonly #faults: Partial<Record<RemoteFaultKind, number>> = {};
  /** The repair of each process that has a fault now. */
  readonly #repairs = new Map<RemoteProcess, Promise<void>>();
  /** The last sighting of each lock. */
  readonly #holders = new Map<string, { readonly remote: RemoteProcess; readonly at: number }>();
  /** When each process has last held a lock, and has last begun a draw that was answered. */
  readonly #heldAt = new Map<RemoteProcess, number>();
  readonly #drewAt = new Map<RemoteProcess, number>();
  readonly #excuses: Excuse[] = [];
  readonly #overloads: Excuse[] = [];
  readonly #refused: RefusedCall[] = [];
  #lost = 0;
  #dispatches = 0;

  constructor(parts: RemotesParts) {
    this.#parts = parts;
  }

  get pids(): number[] {
    return this.#processes.flatMap(({ pid }) => pid ?? []);
  }

  get summary(): ChaosReport["remotes"] {
    const [grants, lost, dispatches] = [this.#locks.count, this.#lost, this.#dispatches];
    return {
      processes: this.#parts.count,
      grants,
      lost,
      dispatches,
      queries: this.#parts.tickets.history.queries,
      queryBatches: this.#processes.reduce((sum, { uplink }) => sum + uplink.queryBatches, 0),
      faults: this.#faults,
      handOvers: this.#handOvers(),
    };
  }

  /** Notes a time in which the members had a fault, or were recovering from it. */
  excuse(from: number, until: number): void {
    this.#excuses.push({ from, until });
  }

  /** Notes a time in which a burst had overloaded the members, or one of them lagged. */
  noteOverload(from: number, until: number): void {
    this.#overloads.push({ from, until });
  }

  async start(): Promise<void> {
    for (let at = 0; at < this.#parts.count; at += 1) await this.#add(at);
    await Promise.all(this.#processes.map((remote) => remote.start()));
  }

  /** Injects faults until `calm` is called. Each round has every kind once. Never rejects. */
  async disturb(): Promise<void> {
    const dice = new Dice(this.#parts.seed, "faults of remote stores");
    const { signal } = this.#calming;
    while (this.#processes.length > 0) {
      for (const kind of dice.shuffled(Object.keys(REMOTE_FAULTS) as RemoteFaultKind[])) {
        await pause(dice.between(CALM_MS), systemClock, signal);
        if (signal.aborted) return;
        const lastsMs = dice.between(FAULT_MS);
        this.#inject(kind, this.#victim(dice), () => pause(lastsMs, systemClock, signal));
      }
    }
  }

  /** Repairs all faults, and injects no more. */
  async calm(): Promise<void> {
    this.#calming.abort();
    await Promise.all(this.#repairs.values());
  }

  /**
   * Waits until each process has held a lock and drawn a ticket, and each lock was held. Then stops the processes, and
   * judges their records. Call it when all faults are repaired.
   */
  async judge(withinMs: number): Promise<{ readonly problems: string[]; readonly verified: string[] }> {
    if (this.#processes.length === 0) return { problems: [], verified: [] };
    const since = machineTime();
    const hasProgress = (): Promise<true | null> => Promise.resolve(this.#stuck(since).length === 0 ? true : null);
    const stuck = await poll(hasProgress, AbortSignal.timeout(withinMs), "the remote stores").then(
      () => [],
      (error: unknown) => [`${shortMessageOf(error)}: since the last fault, ${this.#stuck(since).join(", ")}`],
    );
    await Promise.all(this.#processes.map((remote) => remote.end("SIGTERM")));
    const problems = [...this.#locks.problems(), ...stuck, ...(this.#parts.failsIfSlow ? this.#handOvers().slow : [])];
    const { queries, queryBatches } = this.summary;
    problems.push(...this.#parts.tickets.history.problems(), ...refusalProblems(this.#refused, this.#overloads));
    if (queries === 0 || queryBatches === 0) problems.push("no batch of queries was answered");
    const ofQueries = `${count(queries)} queries and all draws are linearizable; ${count(queryBatches)} requests had several queries`;
    const verified = `${count(this.#locks.count)} grants of ${LOCKS.length} locks never overlapped, their tokens grew, and each of ${this.#processes.length} remote stores got a lock after the last fault`;
    return { problems, verified: problems.length === 0 ? [verified, ofQueries] : [] };
  }

  async close(): Promise<void> {
    await this.calm();
    await Promise.all(this.#processes.map((remote) => remote.end("SIGKILL")));
    await Promise.all(this.#processes.map(({ uplink }) => uplink.close()));
  }

  async #add(at: number): Promise<void> {
    const { seed, script, cluster } = this.#parts;
    const id = `r${at + 1}`;
    const jitter = new Dice(seed, `jitter of ${id}`);
    const remote: RemoteProcess = new RemoteProcess({
      id,
      options: { seed, hasState: at % 2 === 0, locks: LOCKS },
      uplink: new Uplink(() => jitter.between([0, 1])),
      script,
      directory: cluster.plan.directory,
      guard: cluster.guard,
      onRecord: (record) => this.#note(remote, record),
    });
    this.#processes.push(remote);
    for (const [place, founder] of cluster.members.entries())
      await remote.uplink.add(() => (cluster.members[place] ?? founder).storeHttpPort);
  }

  /** Mostly the latest holder of a lock. */
  #victim(dice: Dice): RemoteProcess {
    this.#collect();
    const holder = this.#holders.get(dice.pick(LOCKS).name)?.remote;
    const any = dice.pick(this.#processes);
    return dice.chance(HOLDER_CHANCE) ? (holder ?? any) : any;
  }

  /** If the victim has a fault already, takes another process. */
  #inject(kind: RemoteFaultKind, victim: RemoteProcess, last: () => Promise<void>): void {
    const remote = [victim, ...this.#processes].find((each) => !this.#repairs.has(each));
    if (remote === undefined) return;
    this.#faults[kind] = (this.#faults[kind] ?? 0) + 1;
    const from = machineTime();
    const repair = REMOTE_FAULTS[kind](remote, last)
      .catch((error: unknown) => this.#parts.onProblem(shortMessageOf(error)))
      .finally(() => {
        this.#repairs.delete(remote);
        this.#excuses.push(...excusesOf(kind, remote.id, from, machineTime()));
      });
    this.#repairs.set(remote, repair);
  }

  #handOvers(): HandOverSummary {
    const locks = LOCKS.map((lock) => ({ ...lock, holdings: this.#locks.holdingsOf(lock.name) }));
    return judgeHandOvers(locks, this.#excuses);
  }

  #stuck(since: number): string[] {
    this.#collect();
    const isOld = (at = 0): boolean => at < since;
    const idle = (times: ReadonlyMap<RemoteProcess, number>): RemoteProcess[] =>
      this.#processes.filter((remote) => isOld(times.get(remote)));
    return [
      ...LOCKS.filter(({ name }) => isOld(this.#holders.get(name)?.at)).map(({ name }) => `nobody has held ${name}`),
      ...idle(this.#heldAt).map(({ id }) => `${id} has held no lock`),
      ...idle(this.#drewAt).map(({ id }) => `${id} has drawn no ticket`),
    ];
  }

  #collect(): void {
    for (const remote of this.#processes) remote.collect();
  }

  #note(remote: RemoteProcess, record: RemoteRecord): void {
    const { tickets, onProblem } = this.#parts;
    switch (record.type) {
      case "held": {
        const { lock, before: at } = record;
        this.#locks.noteSighting(record);
        this.#heldAt.set(remote, at);
        if (at > (this.#holders.get(lock)?.at ?? 0)) this.#holders.set(lock, { remote, at });
        return;
      }
      case "lost":
        this.#lost += 1;
        return;
      case "drawer":
        return tickets.noteUnknown(record.drawer);
      case "drawn":
        tickets.noteDrawn(record.drawer, record);
        tickets.history.note("draw", { before: record.at, after: record.answeredAt, count: record.ticket });
        if (record.under) this.#locks.noteTicket(record.under.lock, record.under.token, record.ticket);
        this.#drewAt.set(remote, record.at);
        this.#dispatches += 1;
        return;
      case "queried":
        return tickets.history.note("query", record);
      case "refused":
        this.#refused.push(record);
        return;
      case "problem":
        return onProblem(record.sentence);
    }
  }
}

/**
 * A process that falls silent may leave a claim that lasts for a TTL from then. One whose requests still arrive goes on
 * renewing a claim whose grant it never hears of.
 */
function excusesOf(kind: RemoteFaultKind, of: string, from: number, until: number): Excuse[] {
  if (kind === "lose-answers" || kind === "hold-answers") return [{ from, until }];
  return [
    { from, until: from },
    { from, until, of },
  ];
}
