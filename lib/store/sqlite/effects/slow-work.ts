import { type BusyNotices, decodeLabel, type WorkLabel } from "../../../base/busy-notice.js";
import { ProposalIndeterminateError } from "../../../base/errors.js";
import { fieldsOf, isCount } from "../../../base/fields.js";
import type { Clock } from "../../../base/ports.js";
import type { NodeId } from "../../../core/entry.js";
import { PROBE } from "./entries.js";
import type { WorkItem } from "./work-queue.js";
import type { WriterLine } from "./writer-line.js";

/** A trial of this length is worth the commit that a reservation costs. */
const SLOW_MS = 250;
/** A slow trial is forgotten after one fast trial for each `ms` that it took. So needless reservations cost less than it. */
const FAST_RUNS = { ms: 50, max: 100 };
/** How long a member counts as busy after its latest sign of life. */
const GRACE_MS = 2_000;
/** The label of a call is its session and its sequence number. No session has the number 0. */
const MIGRATION: WorkLabel = [0, 0];

/** Takes the place of a `Bid` in a basis, as a notice does. Earlier releases ignore both, because they are no arrays. */
export interface Reservation {
  readonly member: NodeId;
  readonly reservedMs: number;
}

/**
 * Keeps slow work from being tried in vain. Only speed depends on it.
 *
 * - Before a migration, or a transaction that was slow recently, a member logs a *reservation*. That entry changes the
 *   head, so the entries that others have under way become stale, and not the slow one. The others then wait.
 * - During any slow trial, the node's thread logs *notices*. They prolong its reservation. They also tell
 *   the others not to try a call whose client has failed over to them. With `isolate: false`, there are no notices.
 */
export class SlowWork {
  /** By the name of an item: how long its latest slow trial took, and after how many fast ones that is forgotten. */
  private readonly slow = new Map<string, { readonly ms: number; fastRunsLeft: number }>();
  /** The calls that other members are trying. */
  private readonly elsewhere = new Map<NodeId, { readonly label: WorkLabel; readonly until: number }>();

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

  /** A reservation for the copy of a call would make the trial of its original stale. */
  needsReservation(item: WorkItem): boolean {
    return item.isAlone === true || (this.slow.has(item.name) && this.memberTrying(labelOf(item)) === null);
  }

  reservationFor({ name }: WorkItem): Reservation {
    return { member: this.self, reservedMs: Math.ceil(GRACE_MS + 2 * (this.slow.get(name)?.ms ?? 0)) };
  }

  /** Runs the trial of an item. @throws {ProposalIndeterminateError} if another member is trying it. Its client asks again. */
  run<T>(item: WorkItem, trial: () => T): T {
    const [label, startedAt] = [labelOf(item), this.clock.now()];
    const other = this.memberTrying(label);
    if (other !== null)
      throw new ProposalIndeterminateError("timeout", { diagnosis: `${other} is still running the transaction` });
    this.notices.setWork(label);
    try {
      return trial();
    } finally {
      this.notices.setWork(null);
      this.noteDuration(item.name, this.clock.now() - startedAt);
    }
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

function labelOf({ envelope, isAlone }: WorkItem): WorkLabel | null {
  if (envelope.type === "command") return [envelope.session, envelope.sequence];
  return isAlone === true ? MIGRATION : null;
}
