import { isCount } from "../../base/fields.js";
import type { Clock } from "../../base/ports.js";
import type { NodeId } from "../../core/entry.js";

/**
 * What the last entry of a round says of its member: how long the others should wait for its next round, and when it
 * wants one. `trialMs` tells what it would cost to repeat the round.
 * The log has it in the field `Basis.turn`.
 */
export type Bid = readonly [
  member: NodeId,
  patienceMs: number,
  wanted: "always" | "ifStale" | "never",
  trialMs?: number,
];

export function isBid(bid: unknown): bid is Bid {
  return Array.isArray(bid) && isCount(bid[1]);
}

/**
 * The line of the members that want to write. Of two rounds that are tried at once, one is stale, so a slow member would
 * never succeed without it. Every member reads the line from the log. Only speed depends on it.
 */
export class WriterLine {
  /** In their order, with the patience that each has asked for. */
  private readonly members = new Map<NodeId, number>();
  private firstSince = 0;
  /** Goes before the line, until the next `Bid` of its member. See `SlowWork`. */
  private reserved: { readonly member: NodeId; readonly until: number } | null = null;

  constructor(
    private readonly self: NodeId,
    private readonly clock: Pick<Clock, "now">,
  ) {}

  get isInLine(): boolean {
    return this.members.has(this.self) || this.reserved?.member === this.self;
  }

  get areOthersInLine(): boolean {
    return this.members.size > Number(this.members.has(this.self));
  }

  /** When the others stop waiting for this member, if it is the first in the line. */
  get endOfPatience(): number {
    return this.reserved?.member === this.self
      ? this.reserved.until
      : this.firstSince + (this.members.get(this.self) ?? 0);
  }

  /** Takes the `Basis.turn` of an entry, with its verdict or the forecast of that. */
  note(bid: unknown, isStale: boolean): void {
    if (!isBid(bid)) return;
    const [member, patienceMs, wanted] = bid;
    if (this.reserved?.member === member) this.endReservation();
    const [first = member] = this.members.keys();
    if (first === member) this.firstSince = this.clock.now();
    this.members.delete(member);
    if (wanted === "always" || (wanted === "ifStale" && isStale)) this.members.set(member, patienceMs);
  }

  reserve(member: NodeId, ms: number): void {
    this.reserved = { member, until: this.clock.now() + ms };
  }

  /** If the member has the reservation, it keeps it for at least this long. */
  prolong(member: NodeId, ms: number): void {
    if (this.reserved?.member === member && this.reserved.until < this.clock.now() + ms) this.reserve(member, ms);
  }

  /** Leaves the line as this member sees it. */
  leave(): void {
    this.note([this.self, 0, "never"], false);
  }

  /** Until when this member should wait for the first in the line; null if it may write. Drops members that are late. */
  waitsUntil(): number | null {
    const now = this.clock.now();
    if (this.reserved !== null) {
      const { member, until } = this.reserved;
      if (member === this.self) return null;
      if (now < until) return until;
      this.members.delete(member);
      this.endReservation();
    }
    for (const [member, patienceMs] of this.members) {
      if (member === this.self) break;
      if (now < this.firstSince + patienceMs) return this.firstSince + patienceMs;
      this.members.delete(member);
      this.firstSince = now;
    }
    return null;
  }

  private endReservation(): void {
    this.reserved = null;
    this.firstSince = this.clock.now();
  }
}
