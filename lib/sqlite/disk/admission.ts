import type { ClusterFacts } from "../../base/database-files.js";
import { StorageFullError } from "../../base/errors.js";
import { quorumReached } from "../../core/configuration.js";
import { describeBytes } from "../../events/words.js";
import type { DatabaseFile, Size } from "../file/file.js";
import { type Balance, type DiskAccount, FRESH_MS, MIB } from "./account.js";

/** SQLite keeps this much of a trial's changed pages in memory. A commit writes them too. */
const CACHE_BYTES = 16 * MIB;
/** What any write may need. */
const MIN_WORK_BYTES = MIB / 4;
/** Far more than SQLite can write in `FRESH_MS`. */
const FAR_BYTES = 256 * MIB;

export type Room = Pick<Balance, "capacityBytes" | "workBytes">;

/** By how much the rows of a majority can grow, and what it has for the journals. */
export interface Leeway {
  readonly growthBytes: number;
  readonly workBytes: number;
}

/** True if work that was refused with the leeway `before` is worth another trial. The journals' room varies by some MiB. */
export function isRoomier(now: Leeway, before: Leeway): boolean {
  return now.growthBytes > 1.25 * before.growthBytes + MIB || now.workBytes > 1.25 * before.workBytes + 8 * MIB;
}

/** The room that a majority of the voters has. A voter that has not told its room counts like the one with the least. */
export function roomOfMajority(own: Room, cluster: ClusterFacts | null): Room {
  if (cluster === null || cluster.configuration.voters.length === 0) return own;
  const { self, configuration, peers } = cluster;
  const reached = (fact: keyof Room): number => {
    const told = (id: string): number | undefined => (id === self ? own : peers.get(id))?.[fact];
    const least = Math.min(own[fact], ...configuration.voters.map((id) => told(id) ?? Infinity));
    return quorumReached(configuration, (id) => told(id) ?? least);
  };
  return { capacityBytes: reached("capacityBytes"), workBytes: reached("workBytes") };
}

/** False on a member that has just started or is cut off. It knows too little of the other disks. */
export function knowsMajority({ self, configuration, peers }: ClusterFacts): boolean {
  const hasTold = (id: string): number => Number(id === self || peers.has(id));
  return configuration.voters.length > 0 && quorumReached(configuration, hasTold) > 0;
}

/** Keeps the transactions of one trial out of the log if no majority could apply them. */
export class Admission {
  /** True once the trial has taken so much that a further transaction might be refused only because of the earlier ones. */
  isSpent = false;
  private readonly atStart: Size & { readonly freeBytes: number };
  /** Before the running transaction. Far from the limits, it may lack the last few transactions. */
  private size: Size;
  private measuredAt = performance.now();

  /** @param onRefused gets the room that was needed, and for what. */
  constructor(
    private readonly file: DatabaseFile,
    private readonly account: DiskAccount,
    readonly room: Room,
    private readonly onRefused: (bytes: number, purpose: "growth" | "journals") => void,
  ) {
    this.size = file.size;
    this.atStart = { ...this.size, freeBytes: account.freeForJournals };
  }

  /** What the trial has taken of the disk. The journals have no names, so only the free space shows them. */
  get journalBytes(): number {
    const { freeBytes } = this.atStart;
    return freeBytes === Infinity ? 0 : Math.max(0, freeBytes - this.account.freeForJournals);
  }

  /** True if even a sort of all rows is known to fit. A sort that has filled the disk leaves no trace of that. */
  get isDiskAmple(): boolean {
    const { spareBytes, databaseBytes, reserveBytes } = this.account.balance();
    return spareBytes < Infinity && spareBytes > reserveBytes + 2 * databaseBytes;
  }

  /** True if only a huge transaction could be refused, so that the size need not be exact. */
  get isFarFromLimits(): boolean {
    return Math.min(this.room.capacityBytes - this.size.bytes, this.room.workBytes) > FAR_BYTES;
  }

  /** Call it after the savepoint of a transaction, at which a full-text index stores what earlier ones have added. */
  begin(): void {
    if (this.size.usedBytes + CACHE_BYTES > this.room.capacityBytes) this.size = this.file.size;
  }

  /**
   * Call it after each transaction that has written.
   * @throws {StorageFullError} if that must be rolled back.
   */
  admit(transaction?: { readonly onlyDeletes: boolean }): void {
    // SQLite compiles `PRAGMA page_count` anew for each measurement.
    if (this.isFarFromLimits && performance.now() - this.measuredAt <= FRESH_MS) return;
    const { room, journalBytes } = this;
    const { size } = this.file;
    // A table that is rebuilt leaves as many rows, but a larger file. A delete may add a few pages to an index.
    const takenBytes =
      size.bytes - this.size.bytes > MIB ? size.bytes : size.usedBytes > this.size.usedBytes ? size.usedBytes : 0;
    if (takenBytes > room.capacityBytes && !(transaction?.onlyDeletes === true && this.fitsReserve(size))) {
      this.onRefused(growthOf(this.size, size), "growth");
      throw new StorageFullError(
        `the database would take ${describeBytes(takenBytes)}, and no majority of the members has room for more than ${describeBytes(room.capacityBytes)}; deleting rows makes room`,
      );
    }
    const changedBytes = journalBytes + growthOf(this.atStart, size);
    const workBytes = MIN_WORK_BYTES + changedBytes + Math.min(CACHE_BYTES, changedBytes);
    if (workBytes > room.workBytes) {
      this.onRefused(workBytes, "journals");
      throw new StorageFullError(
        `the transaction needs ${describeBytes(workBytes)} while it runs, and no majority of the members has more than ${describeBytes(room.workBytes)}${changedBytes > MIB ? "; change fewer rows at a time" : ""}`,
      );
    }
    this.size = size;
    this.measuredAt = performance.now();
    this.isSpent = workBytes > room.workBytes / 8;
  }

  /** A full-text index grows with each delete, until it merges. So deletes may take half of the reserve. */
  private fitsReserve({ bytes }: Size): boolean {
    const { reserveBytes } = this.account.balance();
    return this.room.workBytes - (bytes - this.atStart.bytes) >= reserveBytes / 2;
  }
}

function growthOf(before: Size, after: Size): number {
  return Math.max(0, after.usedBytes - before.usedBytes, after.bytes - before.bytes);
}
