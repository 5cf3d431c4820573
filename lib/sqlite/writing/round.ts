import type { Applied } from "../../base/call.js";
import { TrialTimeoutError } from "../../base/caller-limit.js";
import { releaseFrames } from "../../base/error-frames.js";
import { CommandTooLargeError, EncodingError, OverloadedError, ProposalIndeterminateError } from "../../base/errors.js";
import { fieldsOf } from "../../base/fields.js";
import type { Clock } from "../../base/ports.js";
import { invariant, InvariantError } from "../../core/invariant.js";
import { type Basis, isStale } from "../../store/sessions/basis.js";
import type { Host } from "../../store/kind.js";
import type { SqliteMachine } from "../machine.js";
import { type EffectEntry, PROBE } from "../entries/effects.js";
import type { WorkQueue, Pending } from "./work-queue.js";
import type { SlowWork } from "./slow-work.js";
import { type Forecast, isAnswered, nameOf, type Table } from "./tail.js";
import type { Trial } from "./trial/trial.js";
import type { Bid } from "./writer-line.js";

/** A round takes no further item once it has so many, or has blocked the thread for so long. */
export const FULL_ROUND = { items: 512, ms: 20 };
/** How long a round waits for its entries: `max` once they are in the log, and until then what its items ask for. */
export const ENTRY_MS = { min: 1_000, max: 10_000 };

/** How many entries of one call may be under way. A further run waits for their verdicts. */
const MAX_ATTEMPTS = 3;

/** What a round builds on. The round keeps none of it, because a snapshot may replace the table while it waits. */
export interface Ground {
  readonly table: Table;
  readonly forecast: Forecast;
  /** Their items run again, before those of the queue. */
  readonly likelyStale: readonly Attempt[];
  /** False if nothing depends on the forecast. */
  readonly isSpeculative: boolean;
}

export interface RoundParts {
  readonly host: Pick<Host, "submit">;
  readonly machine: Pick<SqliteMachine, "exceptions" | "bugs" | "noted">;
  readonly clock: Pick<Clock, "now">;
  readonly queue: WorkQueue;
  readonly slowWork: SlowWork;
  readonly newHead: () => string;
}

/** One run of an item, and its entry. */
export interface Attempt {
  readonly pending: Pending;
  readonly entry: EffectEntry;
  /** What the transaction has thrown. */
  readonly error?: unknown;
  basis: Basis;
  /** The item's previous attempt, if that was only foreseen to be stale. */
  readonly earlier: Attempt | undefined;
  /** Missing until the entry is proposed. */
  outcome?: Promise<Outcome>;
  /** A later attempt settles the item of one that is `repeated`. */
  state: "undecided" | "repeated" | "decided";
}

type Outcome = { readonly applied: Applied<unknown>; readonly attempt: Attempt } | { readonly failure: unknown };

/** The work items of one trial, and their entries. */
export class Round {
  readonly attempts: Attempt[] = [];
  /** Above 0 if the last entry is from an earlier trial, which took so long. This trial lacks its writes, and must end. */
  reusedMs = 0;
  private readonly isSpeculative: boolean;
  /** True if the trial begins with entries of the tail. */
  private readonly assumesEffects: boolean;

  constructor(
    private readonly parts: RoundParts,
    { forecast, isSpeculative }: Ground,
  ) {
    this.isSpeculative = isSpeculative;
    this.assumesEffects = forecast.effects.length > 0;
  }

  /** The trial must have reached the state of the forecast. */
  tryItems(trial: Trial, { table, forecast, likelyStale, isSpeculative }: Ground): void {
    const { clock, queue, slowWork, machine } = this.parts;
    const { attempts } = this;
    const endAt = clock.now() + FULL_ROUND.ms;
    const answered = new Set(forecast.answered);
    let after = forecast.head;
    do {
      const earlier = likelyStale[attempts.length];
      const pending = earlier?.pending ?? queue.first;
      if (pending === undefined || (isSpeculative && pending.needsAppliedState)) return;
      if (attempts.length > 0 && slowWork.needsReservation(pending.item)) return;
      const { envelope } = pending.item;
      queue.take(pending);
      try {
        if (envelope.type === "command" && isAnswered(envelope, table, answered))
          attempts.push({ pending, entry: PROBE, basis: { after: null }, earlier, state: "undecided" });
        else after = this.tryItem(pending, earlier, trial, after);
      } catch (thrown) {
        if (thrown instanceof InvariantError) throw thrown;
        const error = machine.noted(thrown);
        if (!isSpeculative || (error instanceof TrialTimeoutError && earlier === undefined))
          return pending.reject(error);
        // No verdict would confirm this error, and rows that never commit may have caused it.
        pending.needsAppliedState = true;
        if (earlier === undefined) queue.putBack([pending]); // otherwise the earlier attempt still owns the item
        return;
      }
      if (envelope.type === "command") answered.add(nameOf(envelope));
    } while (this.reusedMs === 0 && trial.takesMore && attempts.length < FULL_ROUND.items && clock.now() < endAt);
  }

  /** Settles the items, except those whose entries are stale. Resolves with these. The round must not be empty. */
  async propose(bid: Bid): Promise<Pending[]> {
    const { attempts } = this;
    this.checkAttempts();
    const last = attempts.at(-1) as Attempt;
    last.basis = { ...last.basis, turn: bid };
    // Only proposals with equal time limits share a message. The queue keeps the limit of each caller.
    const timeoutMs = Math.min(
      ENTRY_MS.max,
      Math.max(ENTRY_MS.min, ...attempts.map(({ pending: { item } }) => item.attemptMs ?? item.limits.timeoutMs)),
    );
    const stale = await Promise.all(attempts.map((attempt) => this.decide(attempt, timeoutMs)));
    return stale.filter((pending) => pending !== null);
  }

  /** Adds the item's entry to the round, and returns the head after it. */
  private tryItem(pending: Pending, earlier: Attempt | undefined, trial: Trial, after: string): string {
    const { slowWork } = this.parts;
    const { item } = pending;
    const kept = slowWork.keptTrial(item, after);
    const tried = kept === null ? slowWork.run(item, after, () => item.run(trial)) : item.run(trial, kept.tried);
    this.reusedMs = kept?.ms ?? 0;
    if (tried === null) {
      pending.resolve(null);
      return after;
    }
    const { entry, error } = tried;
    releaseFrames(error);
    const hasWritten = entry.kind !== "effect" || entry.writes.length > 0;
    const basis: Basis = hasWritten ? { after, head: this.parts.newHead() } : { after };
    this.attempts.push({ pending, entry, error, basis, earlier, state: "undecided" });
    return basis.head ?? after;
  }

  /** Comes before the first entry is proposed, so that a bug stops this member, and doesn't reach the log. */
  private checkAttempts(): void {
    const { attempts } = this;
    let previous = 0;
    for (const { pending, entry, earlier } of attempts) {
      invariant(pending.number > previous, () => `work item ${pending.number} has run after item ${previous}`);
      previous = pending.number;
      // Its trial has rolled back all that came before it.
      invariant(
        entry.kind !== "migration" || (attempts.length === 1 && !this.assumesEffects),
        () => "a migration has shared its trial with other entries",
      );
      if (earlier === undefined) continue;
      invariant(earlier.state === "undecided", () => `an attempt that is ${earlier.state} would be repeated`);
      invariant(pending.item.envelope.type === "command", () => "work without a session might take effect twice");
    }
  }

  /**
   * If the forecast was wrong, the earlier attempt takes effect, and the session table takes this one for a retry. So
   * the caller hears of this one, even of its failure, only once the earlier one has certainly had no effect.
   */
  private decide(attempt: Attempt, timeoutMs: number): Promise<Pending | null> {
    const { earlier } = attempt;
    const own = this.submit(attempt, timeoutMs);
    if (earlier !== undefined) earlier.state = "repeated";
    attempt.outcome = earlier?.outcome?.then((first) => (hadNoEffect(first) ? own : first)) ?? own;
    return attempt.outcome.then((outcome) => (attempt.state === "repeated" ? null : this.settle(attempt, outcome)));
  }

  private submit(attempt: Attempt, timeoutMs: number): Promise<Outcome> {
    const { pending, entry, basis } = attempt;
    const { envelope, limits, traceparent } = pending.item;
    const options = {
      timeoutMs,
      commitTimeoutMs: ENTRY_MS.max,
      traceparent,
      isUpkeep: pending.item.isUpkeep,
      isMigration: entry.kind === "migration",
      ...(limits.signal && { signal: limits.signal }),
    };
    // A build with a lower format looks for it only here. It must stop, rather than apply the entry by its own rules.
    const ofEnvelope = "format" in envelope ? envelope.format : 0;
    const format = "format" in entry && entry.format > ofEnvelope ? { format: entry.format } : null;
    return this.parts.host.submit(Object.assign({}, envelope, { command: entry, basis }, format), options).then(
      (applied) => ({ applied, attempt }),
      (failure: unknown) => ({ failure }),
    );
  }

  /** Returns the item if it must run again. */
  private settle(attempt: Attempt, outcome: Outcome): Pending | null {
    const { pending } = attempt;
    attempt.state = "decided";
    if ("applied" in outcome) {
      this.parts.slowWork.forget(attempt.entry);
      if (isStale(outcome.applied.value)) return pending;
      this.noteException(outcome.attempt, outcome.applied);
      pending.resolve(outcome.applied);
    } else if (this.isSpeculative && mayComeFromSpeculation(outcome.failure)) {
      pending.needsAppliedState = true;
      return pending;
    } else pending.reject(outcome.failure);
    return null;
  }

  /** Only an entry that takes effect counts: the trial of another may have thrown for lack of a row that was still on its way. */
  private noteException({ entry, error }: Attempt, { index, value }: Applied<unknown>): void {
    const { exceptions, bugs } = this.parts.machine;
    if (error === undefined || entry.kind !== "effect" || fieldsOf(value)["index"] !== index) return;
    if (entry.timer !== undefined) return; // it was refused on purpose, or its trial would have parked it
    const [name] = entry.action;
    exceptions.set(index, error);
    // Without a name, no code of the application has run.
    if (typeof name === "string") bugs.note(error, `the transaction ${name}`, "action", index);
  }
}

/**
 * The attempts of undecided rounds that the next round must repeat before any other item. Null if it must wait, because
 * it might overtake a call whose verdict can't be foreseen.
 */
export function likelyStaleIn(rounds: Iterable<Round>, forecast: Forecast | null): Attempt[] | null {
  const stale: Attempt[] = [];
  for (const { attempts } of rounds)
    for (const attempt of attempts) {
      const { entry, state } = attempt;
      if (state === "repeated") continue;
      const verdict = entry.kind === "effect" && state === "undecided" ? forecast?.verdicts.get(entry.seed) : undefined;
      if (verdict === "stale" && countOf(attempt) < MAX_ATTEMPTS) stale.push(attempt);
      else if (verdict !== "applies") return null;
    }
  return stale.sort((a, b) => a.pending.number - b.pending.number);
}

function countOf({ earlier }: Attempt): number {
  return earlier === undefined ? 1 : 1 + countOf(earlier);
}

/** The entry may hold rows that never commit, and stale entries count against the node's limits. */
function mayComeFromSpeculation(failure: unknown): boolean {
  return [CommandTooLargeError, EncodingError, OverloadedError].some((kind) => failure instanceof kind);
}

function hadNoEffect(outcome: Outcome): boolean {
  if ("failure" in outcome) return !(outcome.failure instanceof ProposalIndeterminateError);
  return fieldsOf(outcome.applied.value)["type"] === "refused";
}
