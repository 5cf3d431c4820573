import { type BusyNotices, decodeLabel, type WorkLabel } from "../../base/busy-notice.js";
import { TrialTimeoutError } from "../../base/caller-limit.js";
import { ProposalIndeterminateError } from "../../base/errors.js";
import { fieldsOf, isCount } from "../../base/fields.js";
import type { Clock } from "../../base/ports.js";
import type { NodeId } from "../../core/entry.js";
import { PROBE } from "../entries/effects.js";
import type { Tried } from "./trial/trial.js";
import type { WorkItem } from "./work-queue.js";
import type { WriterLine } from "./writer-line.js";

/** A trial of this length is worth the commit that a reservation costs. */
const SLOW_MS = 250;
/** A trial up to this length is logged even if its caller has allowed less. A pause of the machine may be the cause. */
const HARMLESS_MS = 1_000;
/** Each has blocked this member for over `HARMLESS_MS`, so the copies of an older one have run out of time. */
const MAX_TIMED_OUT = 64;
/** A slow trial is forgotten after one fast trial for each `ms` that it took. So needless reservations cost less than it. */
const FAST_RUNS = { ms: 50, max: 100 };
/** How long a member counts as busy after its latest sign of life. */
const GRACE_MS = 2_000;
/** The label of a call is its session and its sequence number. No session has the number 0. */
const MIGRATION: WorkLabel = [0, 0];

/** Takes the place of a `Bid` in a basis, as a notice does. Unlike a bid, they are no arrays. */
export interface Reservation {
  readonly member: NodeId;
  readonly reservedMs: number;
}

/** The slow trial of a call, whose entry has no verdict yet. */
interface KeptTrial {
  readonly call: string;
  /** The head on which it has run. */
  readonly after: string;
  readonly tried: Tried;
  readonly ms: number;
}

/**
 * Keeps slow work from being done in vain.
 *
 * - Before a migration, or a transaction that was slow recently, a member logs a *reservation*. That entry changes the
 *   head, so the entries that others have under way become stale, and not the slow one. The others then wait.
 * - During any slow trial, the node's thread logs *notices*. They prolong its reservation. They also tell
 *   the others not to try a call whose client has failed over to them. With `isolate: false`, there are no notices.
 * - A call whose trial alone outlasts its caller's whole time limit is not logged, because it would block every member.
 * - If the entry of a slow call is lost, its next attempt proposes the same entry, unless the head has changed.
 */
export class SlowWork {
  /** By the name of an item: how long its latest slow trial took, and after how many fast ones that is forgotten. */
  private readonly slow = new Map<string, { readonly ms: number; fastRunsLeft: number }>();
  /** The calls that other members are trying. */
  private readonly elsewhere = new Map<NodeId, { readonly label: WorkLabel; readonly until: number }>();
  /** A client has sent further copies of such a call while this member was blocked. */
  private readonly timedOut = new Map<string, readonly [trialMs: number, limitMs: number]>();
  private kept: KeptTrial | null = null;

  constructor(
    private readonly self: NodeId,
    private readonly line: WriterLine,
    private readonly notices: BusyNotices,
    private readonly clock: Pick<Clock, "now">,
  ) {}

  start(): void {
    this.notices.prepare((busyWith) => {
      return { type: "plain", command: PROBE, basis: { after: null, turn: { member: this.self, busyWith } } };
    });
  }

  /** Takes the `Basis.turn` of an entry, with its verdict or the forecast of that. */
  note(news: unknown, isStale: boolean): void {
    const { member, reservedMs, busyWith } = fieldsOf(news);
    if (typeof member !== "string") return;
    if (isCount(reservedMs) && !isStale) return this.line.reserve(member, reservedMs);
    const label = decodeLabel(busyWith);
    if (label === null || member === this.self) return;
    if (label[0] === MIGRATION[0]) return this.line.reserve(member, GRACE_MS);
    this.line.prolong(member, GRACE_MS);
    this.elsewhere.set(member, { label, until: this.clock.now() + GRACE_MS });
  }

  /** Says why calls wait, if another member is in a slow trial. */
  diagnose(): string | null {
    for (const [member, { until }] of this.elsewhere)
      if (this.clock.now() < until)
        return `${member} is running a slow transaction; see its warning RXRAFT_SLOW_STATEMENT, or raise timeoutMs`;
    return null;
  }

  /** A reservation for the copy of a call would make the trial of its original stale. */
  needsReservation(item: WorkItem): boolean {
    if (item.isAlone === true) return true;
    return this.slow.has(item.name) && this.memberTrying(labelOf(item)) === null && !this.timedOut.has(idOf(item));
  }

  reservationFor({ name }: WorkItem): Reservation {
    return { member: this.self, reservedMs: Math.ceil(GRACE_MS + 2 * (this.slow.get(name)?.ms ?? 0)) };
  }

  /** The earlier trial of this call, if it is valid on the state that the head `after` names. */
  keptTrial(item: WorkItem, after: string): KeptTrial | null {
    return this.kept?.after === after && this.kept.call === idOf(item) ? this.kept : null;
  }

  /** Call it once an entry has its verdict. */
  forget(entry: unknown): void {
    if (this.kept?.tried.entry === entry) this.kept = null;
  }

  /**
   * Runs the trial of an item on the head `after`.
   * @throws {ProposalIndeterminateError} if another member is trying it. Its client asks again.
   * @throws {TrialTimeoutError} the trial may then have the item's writes, so it must end.
   */
  run(item: WorkItem, after: string, trial: () => Tried | null): Tried | null {
    const [label, startedAt] = [labelOf(item), this.clock.now()];
    const other = this.memberTrying(label);
    if (other !== null)
      throw new ProposalIndeterminateError("timeout", {
        diagnosis: `${other} is still running the transaction, so it needs a longer timeoutMs`,
      });
    this.requireInTime(item);
    this.notices.setWork(label);
    let tried: Tried | null;
    let ms: number;
    try {
      tried = trial();
    } finally {
      this.notices.setWork(null);
      ms = this.clock.now() - startedAt;
      this.noteDuration(item.name, ms);
      if (ms > HARMLESS_MS) this.noteTimeout(item, ms);
    }
    if (ms < SLOW_MS || tried === null || item.envelope.type !== "command") return tried;
    this.requireInTime(item);
    this.kept = { call: idOf(item), after, tried, ms };
    return tried;
  }

  private requireInTime(item: WorkItem): void {
    const times = this.timedOut.size === 0 ? undefined : this.timedOut.get(idOf(item));
    if (times !== undefined) throw new TrialTimeoutError(...times);
  }

  private noteTimeout(item: WorkItem, ms: number): void {
    const { callerLimitMs = Infinity, envelope } = item;
    if (ms <= callerLimitMs || envelope.type !== "command") return;
    this.timedOut.set(idOf(item), [Math.ceil(ms), callerLimitMs]);
    const [oldest = ""] = this.timedOut.keys();
    if (this.timedOut.size > MAX_TIMED_OUT) this.timedOut.delete(oldest);
  }

  private noteDuration(name: string, ms: number): void {
    if (ms >= SLOW_MS)
      return void this.slow.set(name, { ms, fastRunsLeft: Math.min(ms / FAST_RUNS.ms, FAST_RUNS.max) });
    const record = this.slow.get(name);
    if (record === undefined) return;
    record.fastRunsLeft -= 1;
    if (record.fastRunsLeft <= 0) this.slow.delete(name);
  }

  private memberTrying(wanted: WorkLabel | null): NodeId | null {
    for (const [member, { label, until }] of this.elsewhere)
      if (this.clock.now() >= until) this.elsewhere.delete(member);
      else if (label[0] === wanted?.[0] && label[1] === wanted[1]) return member;
    return null;
  }
}

/** Is the same for all attempts at one call. A new call with the same idempotency key has another. */
function idOf({ envelope }: WorkItem): string {
  return envelope.type === "command" ? `${envelope.session} ${envelope.sequence}` : "";
}

function labelOf({ envelope, isAlone }: WorkItem): WorkLabel | null {
  if (envelope.type === "command") return [envelope.session, envelope.sequence];
  return isAlone === true ? MIGRATION : null;
}
