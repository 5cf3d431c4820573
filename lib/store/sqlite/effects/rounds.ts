import { randomBytes } from "node:crypto";
import { type Applied, Deadlines } from "../../../base/call.js";
import { RaftError } from "../../../base/errors.js";
import type { Clock } from "../../../base/ports.js";
import { pause } from "../../../base/waits.js";
import type { LogIndex } from "../../../core/entry.js";
import { diagnoseMetrics } from "../../../events/diagnosis.js";
import { type Basis, isStale } from "../../sessions/basis.js";
import type { Host } from "../../sessions/hosting.js";
import type { SqliteMachine } from "../machine.js";
import { type EffectEntry, PROBE } from "./entries.js";
import { type Job, JobQueue, type Pending, type QueueBounds } from "./job-queue.js";
import { SlowWork } from "./slow-work.js";
import type { Trial } from "./trial.js";
import { type Turn, Turns } from "./turns.js";

/** A round takes no further job once it has so many, or has blocked the thread for so long. */
const FULL_ROUND = { jobs: 512, ms: 20 };
/** How long the others wait for this member's commit, beside the time of its trial. */
const PATIENCE_MS = { min: 50, max: 2_000 };
/** How long a round waits for its entries: `max` once they are in the log, and until then what its jobs ask for. */
const ENTRY_MS = { min: 1_000, max: 10_000 };

interface Proposal {
  readonly pending: Pending;
  readonly entry: EffectEntry;
  readonly error?: unknown;
  basis: Basis;
}

type Table = NonNullable<ReturnType<Host["table"]>>;

/**
 * Runs the jobs of this member in rounds, one at a time: it tries all that wait, rolls back, and proposes what each has
 * written. If another member has written meanwhile, the entries are stale (see `Basis`), and their jobs run again.
 */
export class Rounds {
  private readonly queue: JobQueue;
  private readonly turns: Turns;
  private readonly slowWork: SlowWork;
  private readonly turnTimeouts: Deadlines;
  /** With a counter, it makes the names of heads. */
  private readonly run = randomBytes(9).toString("base64");
  private heads = 0;
  /** True from a reservation until the step after it. */
  private hasReserved = false;
  private phase: "idle" | "due" | "proposing" = "idle";
  /** Null while the node runs. */
  private ending: Error | null = null;
  /** How long the latest round has taken. `endedAt` is Infinity while it is under way. */
  private last = { trialMs: 0, commitMs: 0, endedAt: -Infinity };

  constructor(
    private readonly host: Host,
    private readonly machine: Pick<SqliteMachine, "rehearse" | "exceptions" | "bugs" | "noted">,
    private readonly clock: Clock,
    private readonly hasLeader: () => boolean,
    private readonly bounds: QueueBounds & { readonly maxCommandBytes: number },
  ) {
    this.queue = new JobQueue({
      ...bounds,
      clock,
      isBusySince: (time) => this.last.endedAt > time && hasLeader(),
      diagnose: () => diagnoseMetrics(host.node.metrics.value),
    });
    this.turns = new Turns(host.node.id, clock);
    this.slowWork = new SlowWork(host.node.id, this.turns, host.busyNotices, clock);
    this.turnTimeouts = new Deadlines(clock, () => {
      this.wake();
      return Infinity;
    });
  }

  /** Call it once the node runs. */
  start(): void {
    this.slowWork.start();
  }

  /** Resolves with the result of the job's entry; null if it needed none. Throws like `propose`, or what the job throws. */
  add(job: Job): Promise<Applied<unknown> | null> {
    const applied = this.queue.add(job);
    this.wake();
    return applied;
  }

  /** Called for each applied entry. */
  noteBasis({ turn }: Basis, wasStale: boolean): void {
    if (turn === undefined) return;
    this.turns.note(turn, wasStale);
    this.slowWork.note(turn, wasStale);
    this.host.awaitEntries(this.turns.isInLine);
    this.wake();
  }

  /** Call it whenever the database has applied or restored something. */
  wake(): void {
    if (this.phase === "proposing") return;
    if (this.ending !== null) return this.queue.rejectAll(this.ending);
    if (this.phase === "due" || (this.queue.first === undefined && !this.turns.isInLine)) return;
    this.phase = "due";
    this.clock.yield(() => void this.work()); // the calls of one turn of the event loop share a round
  }

  end(error: Error): void {
    this.ending = error;
    this.queue.close();
    this.turnTimeouts.close();
    this.wake();
  }

  private async work(): Promise<void> {
    this.phase = "proposing";
    try {
      const step = this.ending === null ? this.nextStep() : null;
      if (step === null) return;
      await step;
    } catch (error) {
      this.queue.rejectAll(error); // the database takes nothing at the moment
    } finally {
      this.phase = "idle";
    }
    this.wake();
  }

  /** Returns null if this member must wait. */
  private nextStep(): Promise<unknown> | null {
    const { turns, hasReserved } = this;
    this.hasReserved = false;
    const table = this.hasLeader() ? this.host.table() : null;
    const job = this.queue.first?.job;
    const waitsUntil = table === null ? this.clock.now() + PATIENCE_MS.min : turns.waitsUntil();
    if (table !== null && waitsUntil === null) {
      if (job === undefined) return this.passTurn();
      const mustReserve = !hasReserved && this.slowWork.needsReservation(job) && !isAnswered(job, table, new Set());
      return mustReserve ? this.reserve(job, table) : this.playRound(table);
    }
    if (table !== null && job !== undefined && !turns.isInLine) return this.announce("always");
    this.turnTimeouts.watch(waitsUntil as number);
    return null;
  }

  private passTurn(): Promise<unknown> | null {
    if (!this.turns.isInLine) return null;
    this.turns.leave();
    // The next in the line waits for this entry, so it is still urgent.
    return this.announce("never").finally(() => this.host.awaitEntries(this.turns.isInLine));
  }

  /** If another member was quicker, this one lines up, and reserves again in its turn. */
  private async reserve(job: Job, { head: after }: Table): Promise<void> {
    const sentAt = this.clock.now();
    const basis = { after, head: this.newHead(), turn: this.slowWork.reservationFor(job) };
    const applied = await this.probe(basis, ENTRY_MS.max);
    this.last.commitMs = this.clock.now() - sentAt;
    this.hasReserved = applied === null || !isStale(applied.value);
    if (!this.hasReserved) await this.announce("always");
  }

  private announce(wanted: Turn[2]): Promise<unknown> {
    return this.probe({ after: null, turn: this.turnOf(wanted) }, ENTRY_MS.min);
  }

  /** Resolves with null if the entry may be lost. The patience of the others then ends, and the next round meets the cause. */
  private async probe(basis: Basis, commitTimeoutMs: number): Promise<Applied<unknown> | null> {
    const options = { timeoutMs: ENTRY_MS.min, commitTimeoutMs, traceparent: null };
    try {
      return await this.host.submit({ type: "plain", command: PROBE, basis }, options);
    } catch (error) {
      if (!(error instanceof RaftError)) throw error;
      await pause(PATIENCE_MS.min, this.clock);
      return null;
    }
  }

  private async playRound(table: Table): Promise<void> {
    const { clock } = this;
    const startedAt = clock.now();
    const round = this.machine.rehearse(this.host.stamps.next().clusterTime, this.bounds.maxCommandBytes, (trial) =>
      this.tryJobs(trial, table),
    );
    const [last, sentAt] = [round.at(-1), clock.now()];
    if (last === undefined) return;
    this.last.trialMs = sentAt - startedAt;
    // While others write too, the next call will likely come before the next turn. That saves the entry that asks for it.
    const stays = this.turns.areOthersInLine && this.last.trialMs < 2 * FULL_ROUND.ms;
    last.basis = { ...last.basis, turn: this.turnOf(stays ? "always" : "ifStale") };
    // Only proposals with equal time limits share a message. The queue keeps the limit of each caller.
    const timeoutMs = Math.min(
      ENTRY_MS.max,
      Math.max(ENTRY_MS.min, ...round.map(({ pending: { job } }) => job.attemptMs ?? job.limits.timeoutMs)),
    );
    this.last.endedAt = Infinity;
    const stale = await Promise.all(round.map((proposal) => this.propose(proposal, timeoutMs)));
    this.last.endedAt = clock.now();
    this.last.commitMs = this.last.endedAt - sentAt;
    const again = stale.filter((pending) => pending !== null);
    if (again.length === 0) this.last.trialMs = Math.min(this.last.trialMs, FULL_ROUND.ms); // the slow job is done
    this.queue.putBack(again);
    // The answered callers get one turn of the event loop to call again. Otherwise they would just miss the next round,
    // and two groups of callers would wait for each other's commit from then on.
    if (this.queue.first !== undefined) await new Promise<void>((resolve) => clock.yield(resolve));
  }

  private tryJobs(trial: Trial, table: Table): Proposal[] {
    const { clock, queue } = this;
    const endAt = clock.now() + FULL_ROUND.ms;
    const round: Proposal[] = [];
    const seen = new Set<string>();
    let after = table.head;
    for (let pending = queue.first; pending !== undefined; pending = queue.first) {
      const { job } = pending;
      if (round.length > 0 && this.slowWork.needsReservation(job)) break;
      queue.take(pending);
      try {
        if (isAnswered(job, table, seen)) round.push({ pending, entry: PROBE, basis: { after: null } });
        else after = this.tryJob(pending, trial, after, round);
      } catch (error) {
        pending.reject(this.machine.noted(error));
        break;
      }
      if (!trial.takesMore || round.length === FULL_ROUND.jobs || clock.now() >= endAt) break;
    }
    return round;
  }

  /** Adds the job's entry to the round, and returns the head after it. */
  private tryJob(pending: Pending, trial: Trial, after: string, round: Proposal[]): string {
    const tried = this.slowWork.run(pending.job, () => pending.job.run(trial));
    if (tried === null) {
      pending.resolve(null);
      return after;
    }
    const { entry, error } = tried;
    const hasWritten = entry.kind !== "effect" || entry.writes.length > 0;
    const basis: Basis = hasWritten ? { after, head: this.newHead() } : { after };
    round.push({ pending, entry, error, basis });
    return basis.head ?? after;
  }

  /** Settles the job, or resolves with it if its entry is stale. */
  private propose({ pending, entry, error, basis }: Proposal, timeoutMs: number): Promise<Pending | null> {
    const { envelope, limits, traceparent } = pending.job;
    const options = {
      timeoutMs,
      commitTimeoutMs: ENTRY_MS.max,
      traceparent,
      ...(limits.signal && { signal: limits.signal }),
    };
    // An earlier release looks for the format only here. It must stop, rather than apply the entry by its own rules.
    const format = "format" in entry ? { format: entry.format } : null;
    return this.host.submit(Object.assign({}, envelope, { command: entry, basis }, format), options).then(
      (applied) => {
        if (isStale(applied.value)) return pending;
        if (error !== undefined) this.noteException(error, entry, applied.index);
        pending.resolve(applied);
        return null;
      },
      (failure: unknown) => {
        pending.reject(failure);
        return null;
      },
    );
  }

  /** Only an applied entry counts: a stale trial may have thrown for lack of a row that was still on its way. */
  private noteException(error: unknown, entry: EffectEntry, index: LogIndex): void {
    const { exceptions, bugs } = this.machine;
    if (entry.kind !== "effect") return;
    const [name] = entry.action;
    const isTimer = entry.timer !== undefined;
    if (!isTimer) exceptions.set(index, error);
    // Without a name, no code of the application has run.
    if (typeof name === "string") bugs.note(error, `the transaction ${name}`, isTimer ? "timer" : "action", index);
  }

  private newHead(): string {
    return `${this.run}${(this.heads += 1)}`;
  }

  private turnOf(wanted: Turn[2]): Turn {
    const { trialMs, commitMs } = this.last;
    const patienceMs = 2 * trialMs + Math.min(PATIENCE_MS.max, Math.max(PATIENCE_MS.min, 4 * commitMs));
    return [this.host.node.id, Math.ceil(patienceMs), wanted];
  }
}

/**
 * True if the job needs no code, because the session table has its answer, or will have it from this round.
 * @param seen the calls and keys of this round. It gets those of the job.
 */
function isAnswered({ envelope }: Job, table: Table, seen: Set<string>): boolean {
  if (envelope.type !== "command") return false;
  const { session, sequence, terms } = envelope;
  const name = terms?.key ? JSON.stringify([terms.user ?? "", terms.key.name]) : `${session} ${sequence}`;
  if (table.hasAnswerFor(envelope) || seen.has(name)) return true;
  seen.add(name);
  return false;
}
