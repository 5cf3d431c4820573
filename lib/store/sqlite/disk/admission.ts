import type { ClusterFacts } from "../../../base/database-files.js";
import { StorageFullError } from "../../../base/errors.js";
import { quorumReached } from "../../../core/configuration.js";
import { describeBytes } from "../../../events/words.js";
import type { DatabaseFile } from "../file.js";
import { type Balance, type DiskAccount, MIB } from "./account.js";

/** SQLite keeps this much of a trial's changed pages in memory. A commit writes them too. */
const CACHE_BYTES = 16 * MIB;
/** What any write may need. */
const MIN_WORK_BYTES = MIB / 4;

export type Room = Pick<Balance, "capacityBytes" | "workBytes">;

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

/** Keeps the transactions of one trial out of the log if no majority could apply them. */
export class Admission {
  private readonly atStart: { readonly usedBytes: number; readonly freeBytes: number };
  private usedBytes: number;

  /** @param onRefused gets the growth that was refused. */
  constructor(
    private readonly file: DatabaseFile,
    private readonly account: DiskAccount,
    readonly room: Room,
    private readonly onRefused: (growthBytes: number) => void,
  ) {
    this.usedBytes = file.size.usedBytes;
    this.atStart = { usedBytes: this.usedBytes, freeBytes: account.freeBytes };
  }

  /** What the trial has taken of the disk. The journals have no names, so only the free space shows them. */
  get journalBytes(): number {
    const { freeBytes } = this.atStart;
    return freeBytes === Infinity ? 0 : Math.max(0, freeBytes - this.account.freeBytes);
  }

  /** True if even a sort of all rows is known to fit. A sort that has filled the disk leaves no trace of that. */
  get isDiskAmple(): boolean {
    const { spareBytes, databaseBytes, reserveBytes } = this.account.balance();
    return spareBytes < Infinity && spareBytes > reserveBytes + 2 * databaseBytes;
  }

  /** Call it after each transaction that has written. @throws {StorageFullError} if that must be rolled back. */
  admit(): void {
    const { room, journalBytes } = this;
    const { usedBytes } = this.file.size;
    if (usedBytes > this.usedBytes && usedBytes > room.capacityBytes) {
      this.onRefused(usedBytes - this.usedBytes);
      throw new StorageFullError(
        `the rows would take ${describeBytes(usedBytes)}, and no majority of the members has room for more than ${describeBytes(room.capacityBytes)}; deleting rows makes room`,
      );
    }
    const growthBytes = Math.max(0, usedBytes - this.atStart.usedBytes);
    const changedBytes = journalBytes + growthBytes;
    const workBytes = MIN_WORK_BYTES + changedBytes + Math.min(CACHE_BYTES, changedBytes);
    if (workBytes > room.workBytes)
      throw new StorageFullError(
        `the transaction needs ${describeBytes(workBytes)} while it runs, and no majority of the members has more than ${describeBytes(room.workBytes)}; change fewer rows at a time`,
      );
    this.usedBytes = usedBytes;
  }
}
