import { existsSync, fstatSync, statfsSync, statSync } from "node:fs";
import { describeBytes } from "../../events/words.js";
import { type Volume, volumeFrom } from "../../node/storage/file/volume.js";
import type { DatabaseFile } from "../file/file.js";

export const MIB = 1 << 20;

/** The reserve is `bytes` and a share of the database, but at most a share of the disk. */
const RESERVE = { bytes: 32 * MIB, ofDatabase: 1 / 50, ofDisk: 1 / 5 };
/** The idempotency keys add to that: once for the next checkpoint, and once for the log that makes it due. */
const KEY_COPIES = 2;
/** The write-ahead log grows to this size between two checkpoints. */
export const USUAL_WAL_BYTES = 4 * MIB;
/** The warning comes when the free space is less than this many databases, beside the reserve. */
const WARNING_FACTOR = 1.25;
/** A small database is warned this long before its growth is refused: `bytes`, but at most a share of the disk. */
const HEADROOM = { bytes: 256 * MIB, ofDisk: 1 / 10 };
/** SQLite writes far less than the reserve in this time, so a measurement of the disk stays good. */
export const FRESH_MS = 2;
const UNKNOWN: Volume = { freeBytes: Infinity, totalBytes: Infinity };

/**
 * How a member's disk is shared out:
 *
 *     rows · free pages │ journals and copies │ room for growth │ pipes │ reserve │ the log, and other programs' files
 *     ─────────────────────── capacity ────────────────────────
 *
 * Journals and copies give way to rows. Rows never take the reserve: it is for the journals of deletes and for the log,
 * which takes its snapshots earlier as the free space runs out (`snapshots/policy.ts`).
 */
export interface Balance {
  readonly databaseBytes: number;
  readonly usedBytes: number;
  /** Infinity if the file system doesn't tell. */
  readonly freeBytes: number;
  /** By how much the file has yet to grow. Those pages go through the write-ahead log. */
  readonly pendingBytes: number;
  /** What stays free once the file has taken in its write-ahead log. May be negative. */
  readonly spareBytes: number;
  /** The write-ahead log, and the compacted files of backups. */
  readonly reclaimableBytes: number;
  readonly reserveBytes: number;
  /** By how much the backlog of the pipes may still grow. No trial admits it, so rows must leave that room. */
  readonly pipeBytes: number;
  /** With less room for growth than this, the disk is low, however small the database is. */
  readonly headroomBytes: number;
  /** See `MemberFacts`. */
  readonly capacityBytes: number;
  readonly workBytes: number;
}

/** The one place that measures the disk of a database. */
export class DiskAccount {
  private volume = UNKNOWN;
  /** The free space of `otherVolume`. */
  private otherFreeBytes = 0;
  private measuredAt = -Infinity;
  /** Where SQLite keeps its temporary files; null if they are on the disk of the database. */
  private readonly otherVolume: string | null;

  constructor(
    private readonly file: DatabaseFile,
    private readonly draftBytes: () => number,
    private readonly pipeBytes: () => number,
    private readonly keyBytes: () => number,
  ) {
    const temporary = process.env["SQLITE_TMPDIR"] ?? "";
    const exists = temporary !== "" && existsSync(temporary); // the permission model would refuse the empty path
    this.otherVolume = exists && statSync(temporary).dev !== fstatSync(file.descriptor).dev ? temporary : null;
  }

  /** Cheap enough for each transaction. The time is the machine's, like the disk. */
  get freeBytes(): number {
    if (performance.now() - this.measuredAt > FRESH_MS) this.measureVolume();
    return this.volume.freeBytes;
  }

  /** Falls by what a transaction writes, on whichever disk. */
  get freeForJournals(): number {
    return this.freeBytes + this.otherFreeBytes;
  }

  balance(): Balance {
    const { file } = this;
    this.measureVolume();
    const { freeBytes, totalBytes } = this.volume;
    const { bytes: databaseBytes, usedBytes } = file.size;
    const fileBytes = fstatSync(file.descriptor).size;
    const reserveBytes = Math.floor(
      Math.min(RESERVE.bytes + RESERVE.ofDatabase * databaseBytes, RESERVE.ofDisk * totalBytes) +
        KEY_COPIES * this.keyBytes(),
    );
    const draftBytes = this.draftBytes();
    const reclaimableBytes = file.walBytes + draftBytes;
    const pendingBytes = Math.max(0, databaseBytes - fileBytes);
    const spareBytes = freeBytes - pendingBytes;
    const pipeBytes = this.pipeBytes();
    const growthBytes = Math.max(0, spareBytes + reclaimableBytes - reserveBytes);
    const capacityBytes = Math.max(0, databaseBytes + growthBytes - pipeBytes);
    // The write-ahead log doesn't count, because the file must grow before it can be given back.
    const workBytes = Math.max(0, spareBytes + draftBytes);
    return {
      databaseBytes,
      usedBytes,
      freeBytes,
      pendingBytes,
      spareBytes,
      reclaimableBytes,
      reserveBytes,
      pipeBytes,
      headroomBytes: Math.min(HEADROOM.bytes, HEADROOM.ofDisk * totalBytes),
      capacityBytes,
      workBytes,
    };
  }

  private measureVolume(): void {
    this.measuredAt = performance.now();
    this.volume = volumeOf(this.file.directory);
    if (this.otherVolume !== null) this.otherFreeBytes = volumeOf(this.otherVolume).freeBytes;
  }
}

function volumeOf(directory: string): Volume {
  try {
    return volumeFrom(statfsSync(directory)) ?? UNKNOWN;
  } catch {
    return UNKNOWN; // the runtime, its permissions or the file system don't tell; the member acts once the disk is full
  }
}

/** The size of the largest further file that leaves the log and the journals the least that they need. May be negative. */
export function roomForFile({ spareBytes, reserveBytes }: Balance): number {
  return spareBytes - reserveBytes / 4;
}

/** How much the disk has beyond the room for a second database, or beyond `headroomBytes` if that is more. */
export function marginOf(balance: Balance, headroomBytes = 0): number {
  const { databaseBytes, spareBytes, reclaimableBytes, reserveBytes, pipeBytes } = balance;
  const wantedBytes = Math.max(WARNING_FACTOR * databaseBytes, headroomBytes);
  return spareBytes + reclaimableBytes - reserveBytes - pipeBytes - wantedBytes;
}

export function describeBalance({ databaseBytes, freeBytes, pipeBytes }: Balance): string {
  const ofPipes = pipeBytes === 0 ? "" : `, and the backlog of the pipes may need ${describeBytes(pipeBytes)} more`;
  return `the database has ${describeBytes(databaseBytes)}, and its disk has ${describeBytes(freeBytes)} free${ofPipes}`;
}
