import type { LogPressure } from "../../base/database-files.js";
import type { FactsByMember, MemberFacts } from "../../base/member-facts.js";
import { type Balance, MIB } from "./account.js";

/** With less room for rows than this, the next writes may be refused. */
const NEXT_WRITES_BYTES = 8 * MIB;
/** A snapshot has freed the log within this many surveys. */
const SURVEYS_TO_FREE = 4;

/** Judges how badly a database needs the space that the log takes. */
export class LogPressureGauge {
  private previous: Balance | null = null;
  private refusal: { readonly bytes: number; surveysLeft: number } | null = null;

  get facts(): MemberFacts {
    return this.refusal === null ? {} : { refusedBytes: this.refusal.bytes };
  }

  /** Called when work that needs this much room is refused. Large work can be, long before the disk is full. */
  noteRefusal(bytes: number): void {
    this.refusal = { bytes, surveysLeft: SURVEYS_TO_FREE };
  }

  /** Call it once in each survey. */
  measure(balance: Balance, peers: FactsByMember): LogPressure {
    const previous = this.previous ?? balance;
    this.previous = balance;
    if (this.refusal !== null && (this.refusal.surveysLeft -= 1) < 0) this.refusal = null;
    const roomBytes = roomOf(balance);
    if (roomBytes === Infinity) return "none";
    // New rows take their size twice, with the log. What other programs have taken says nothing of the next writes.
    const takenBytes = Math.min(roomOf(previous) - roomBytes, 2 * (balance.usedBytes - previous.usedBytes));
    const refused = [this.facts, ...peers.values()].map(({ refusedBytes = 0 }) => refusedBytes);
    if (roomBytes < NEXT_WRITES_BYTES + Math.max(SURVEYS_TO_FREE * takenBytes, ...refused)) return "urgent";
    return balance.spareBytes < 2 * balance.reserveBytes ? "some" : "none";
  }
}

/** Deleted rows leave room in the file, but a write also needs some for its journals. */
function roomOf({ capacityBytes, usedBytes, workBytes }: Balance): number {
  return Math.min(capacityBytes - usedBytes, workBytes);
}
