import { MIB } from "./account.js";
import type { Room } from "./admission.js";

/** A database counts as full with less room than this, and until it has twice as much. */
const FULL_BYTES = MIB / 2;

/** Follows whether the rows lack room to grow: on one member's disk, or on those of a majority. */
export class Shortage {
  /** The number of surveys in a row that have found it; 0 if there is room. */
  surveys = 0;
  /** The room that ends the shortage; null if there is none. */
  private wantedBytes: number | null = null;

  noteRefusal(bytes: number): void {
    this.wantedBytes = Math.max(bytes, 2 * FULL_BYTES);
  }

  /** @param room null if it is unknown. */
  survey(room: Room | null, usedBytes: number): void {
    const roomBytes = room === null ? Infinity : room.workBytes < FULL_BYTES ? 0 : room.capacityBytes - usedBytes;
    if (roomBytes < FULL_BYTES) this.wantedBytes ??= 2 * FULL_BYTES;
    if (roomBytes >= (this.wantedBytes ?? 0)) this.wantedBytes = null;
    this.surveys = this.wantedBytes === null ? 0 : this.surveys + 1;
  }
}
