import { systemClock } from "../../../lib/base/ports.js";
import { pause } from "../../../lib/base/waits.js";
import { poll } from "../../../lib/cli/cluster.js";
import { count } from "../../../lib/events/words.js";
import { Dice } from "../../../lib/testing/simulation/plan.js";
import type { ChaosCluster } from "./cluster.js";
import { machineTime } from "./machine-time.js";
import { Pace } from "./pace.js";
import { jobProblems, type JobRecord, TicketLedger, type Tickets, timerProblems } from "./store-checks.js";
import type { StoreAnswer } from "./store-host.js";
import { keepDrawing, PAUSE_AFTER_FAILURE_MS, untilAnswer } from "./ticket-calls.js";

const DRAWERS = 4;

/** Draws tickets from the store in the nodes' processes, and collects what its job and schedule do. */
export class StoreClients {
  readonly ledger = new TicketLedger();
  readonly pace = new Pace(systemClock);
  readonly #records: JobRecord[] = [];
  readonly #stopping = new AbortController();
  #drawers: readonly Promise<void>[] = [];

  constructor(
    private readonly cluster: ChaosCluster,
    private readonly seed: number,
  ) {}

  record(record: JobRecord): void {
    this.#records.push(record);
  }

  start(): void {
    this.#drawers = Array.from({ length: DRAWERS }, (_, at) => this.#keepDrawing(at));
  }

  async stop(): Promise<void> {
    this.#stopping.abort();
    await Promise.all(this.#drawers);
  }

  /** Gives the store the cluster's current members, and returns the state of each once it answers. */
  async settle(withinMs: number): Promise<Map<string, Tickets>> {
    const { cluster } = this;
    const signal = AbortSignal.timeout(withinMs);
    const members = Object.fromEntries(cluster.members.map(({ id, storeAddress }) => [id, storeAddress]));
    const states = new Map<string, Tickets>();
    // A new member comes last, so it is asked only when the others have added it.
    for (const member of cluster.members) {
      const ask = (): Promise<StoreAnswer> => cluster.askStore(member, { type: "settle", members });
      const { state } = await untilAnswer("settled", ask, signal, `the store of node ${member.id}`);
      states.set(member.id, state);
    }
    return states;
  }

  /** Call it after `stop`, when all faults are repaired. */
  async judge(withinMs: number): Promise<{ readonly problems: string[]; readonly verified: string[] }> {
    const states = await this.#afterTimers(withinMs);
    const [tickets, timers] = [this.ledger.problems(states), timerProblems(states)];
    if (this.ledger.count === 0) tickets.push("no dispatch to the store was answered");
    const since = machineTime();
    for (const type of ["jobWrote", "slotStarted", "slotFinished"]) {
      const next = (): Promise<JobRecord | null> =>
        Promise.resolve(this.#records.findLast((each) => each.type === type && each.at > since) ?? null);
      await poll(next, AbortSignal.timeout(withinMs), `the store's next record of the kind ${type}`);
    }
    const jobs = jobProblems(this.#records);
    const distinct = (values: readonly number[]): string => count(new Set(values).size);
    const tokens = distinct(this.#records.flatMap((each) => (each.type === "jobStarted" ? [each.token] : [])));
    const slots = distinct(this.#records.flatMap((each) => (each.type === "slotFinished" ? [each.slot] : [])));
    const verified = [];
    if (tickets.length === 0)
      verified.push(`each of ${count(this.ledger.count)} dispatches took effect once and got its own result`);
    if (timers.length === 0)
      verified.push(`each of ${count([...states.values()][0]?.count ?? 0)} timers fired once, and none early`);
    if (jobs.length === 0)
      verified.push(`${tokens} fencing tokens never went back, and none of ${slots} finished slots started again`);
    return { problems: [...tickets, ...timers, ...jobs], verified };
  }

  /** The states once no timer waits, or after `withinMs`. */
  async #afterTimers(withinMs: number): Promise<Map<string, Tickets>> {
    for (const deadline = machineTime() + withinMs; ; await pause(PAUSE_AFTER_FAILURE_MS, systemClock)) {
      const states = await this.settle(withinMs);
      const isDone = [...states.values()].every(({ waiting }) => Object.keys(waiting).length === 0);
      if (isDone || machineTime() > deadline) return states;
    }
  }

  #keepDrawing(at: number): Promise<void> {
    const dice = new Dice(this.seed, `drawer ${at}`);
    const draw = (drawer: string): Promise<StoreAnswer> =>
      this.cluster.askStore(dice.pick(this.cluster.members), { type: "draw", drawer });
    return keepDrawing(`d${at + 1}`, draw, this.ledger, this.pace, this.#stopping.signal);
  }
}
