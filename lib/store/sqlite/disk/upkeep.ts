import type { ClusterFacts } from "../../../base/database-files.js";
import { StorageFullError } from "../../../base/errors.js";
import type { Warn } from "../../../base/warning.js";
import type { DatabaseFile } from "../file.js";
import { type Balance, describeBalance, DiskAccount, marginOf, MIB, roomForFile, USUAL_WAL_BYTES } from "./account.js";
import { Admission, type Leeway, type Room, roomOfMajority } from "./admission.js";
import type { OpenCopies } from "./copies.js";
import { LogPressureGauge } from "./log-pressure.js";

/** Work whose journals are larger than this is followed by a new connection. */
const LARGE_BYTES = 2 * USUAL_WAL_BYTES;
/** A new connection has an empty cache. So while there is room, it waits for this many surveys. */
const REOPEN_AFTER_SURVEYS = 10;
/** A database counts as full with less room than this, and until it has twice as much. */
const FULL_BYTES = MIB / 2;
/** While the disk has this much to spare, and its free space has not moved, a trial uses the previous balance. */
const ROOMY_BYTES = 256 * MIB;
const TIGHT_BYTES = 48 * MIB;

export interface UpkeepContext {
  readonly file: DatabaseFile;
  readonly copies: OpenCopies;
  /** Replaces the connection, and loses no applied batch. */
  readonly reopen: () => void;
  readonly warn: Warn;
  /** See `Balance.pipeBytes`. */
  readonly reservedForPipes: () => number;
}

/**
 * Acts on the `DiskAccount`: warns early, refuses growth, and gives space back. In exclusive locking mode, SQLite keeps
 * the journal of its savepoints at its largest size, so only a new connection frees it.
 */
export class Upkeep {
  readonly account: DiskAccount;
  readonly pressure = new LogPressureGauge();
  /** True while another process reads the file to shrink it. */
  isShrinking = false;
  /** As of the latest measurement. */
  leeway: Leeway = { growthBytes: 0, workBytes: 0 };
  /** True if the pages in SQLite's cache might not fit on the disk. Writes must then not wait for their commit. */
  isTight = false;
  private cluster: ClusterFacts | null = null;
  private latest: { readonly balance: Balance; readonly room: Room } | null = null;
  /** The number of surveys since large work; null if the connection has done none. */
  private bloatedFor: number | null = null;
  /** The room that ends the shortage; null if there is none. */
  private wantedBytes: number | null = null;
  /** Null unless the file had no room for its write-ahead log. With the same free space, it still has none. */
  private freeAfterReopening: number | null = null;
  private isWarned = false;

  constructor(private readonly context: UpkeepContext) {
    this.account = new DiskAccount(context.file, () => context.copies.draftBytes, context.reservedForPipes);
  }

  /** Called regularly, and never during a trial. */
  survey(cluster: ClusterFacts): { readonly balance: Balance; readonly isFull: boolean } {
    this.cluster = cluster;
    this.keepRoom();
    if (this.bloatedFor !== null) this.bloatedFor += 1;
    if (this.bloatedFor !== null || this.isWalLarge) this.afterLargeWork();
    const { balance } = this.measure();
    const roomBytes = balance.workBytes < FULL_BYTES ? 0 : balance.capacityBytes - balance.usedBytes;
    if (roomBytes < FULL_BYTES) this.wantedBytes ??= 2 * FULL_BYTES;
    if (roomBytes >= (this.wantedBytes ?? 0)) this.wantedBytes = null;
    return { balance, isFull: this.wantedBytes !== null };
  }

  /** Warns once, and again after the disk has had enough space. */
  warnIfLow(balance: Balance): void {
    const margin = marginOf(balance);
    if (margin > balance.reserveBytes + balance.databaseBytes / 4) this.isWarned = false;
    if (margin >= 0 || this.isWarned) return;
    this.isWarned = true;
    this.context.warn(
      "RXRAFT_DISK_LOW",
      `${describeBalance(balance)}. A member that falls far behind needs room for a second database; enlarge the volume, or delete rows and run \`rxraft snapshot --shrink\``,
    );
  }

  /** Frees what a trial or a batch may need, and returns the room that a majority then has. */
  makeRoom(): Room {
    const { latest } = this;
    this.keepRoom();
    const isRoomy =
      latest !== null &&
      latest.balance.spareBytes > latest.balance.reserveBytes + this.context.reservedForPipes() + ROOMY_BYTES;
    if (isRoomy && this.account.freeBytes >= latest.balance.freeBytes - LARGE_BYTES) return latest.room;
    if (this.isWalLarge) this.afterLargeWork();
    return this.measure().room;
  }

  beginTrial(room: Room): Admission {
    return new Admission(this.context.file, this.account, room, (bytes, purpose) => {
      this.pressure.noteRefusal(bytes);
      // A disk is not full only because one transaction is huge.
      if (purpose === "growth" && bytes <= LARGE_BYTES) this.wantedBytes = Math.max(bytes, 2 * FULL_BYTES);
    });
  }

  /** @param hasFilledDisk true if SQLite has run out of room. */
  endTrial({ journalBytes, room }: Admission, hasFilledDisk: boolean): void {
    if (hasFilledDisk) {
      this.freeRoom();
      this.pressure.noteRefusal(this.account.balance().workBytes);
    } else if (journalBytes > Math.min(LARGE_BYTES, room.workBytes / 8)) this.afterLargeWork();
  }

  /** A copy is optional work, and must not take the room that a write needs. */
  private keepRoom(): void {
    if (this.context.copies.isEmpty) return;
    const balance = this.account.balance();
    // If the file can't take in its write-ahead log, giving up a backup gains nothing.
    if (balance.reclaimableBytes > USUAL_WAL_BYTES && balance.workBytes > 0 && roomForFile(balance) < 0)
      this.freeRoom();
  }

  /** Gives up the copies, and frees all journals. */
  freeRoom(): void {
    const reason = "a copy of the database was given up, because the writes meanwhile need the room";
    this.context.copies.giveUp("all", new StorageFullError(reason));
    this.reopen();
  }

  /** On a very small disk, even the usual size would take the room that deletes need. */
  private get isWalLarge(): boolean {
    const { pendingBytes, spareBytes, reserveBytes } = this.account.balance();
    return (
      Math.max(this.context.file.walBytes, pendingBytes) >
      Math.min(LARGE_BYTES, Math.max(reserveBytes / 4, spareBytes / 2))
    );
  }

  private afterLargeWork(): void {
    this.bloatedFor ??= 0;
    const balance = this.account.balance();
    if (this.context.copies.isFrozen) return this.keepRoom();
    const isUrgent = marginOf(balance) < ROOMY_BYTES && balance.freeBytes !== this.freeAfterReopening;
    if (isUrgent || this.bloatedFor >= REOPEN_AFTER_SURVEYS) this.reopen();
  }

  private reopen(): void {
    if (this.isShrinking) return; // that ends with a new connection
    this.bloatedFor = null;
    this.latest = null;
    this.context.reopen();
    const { spareBytes, freeBytes } = this.account.balance();
    this.freeAfterReopening = spareBytes < 0 ? freeBytes : null;
  }

  private measure(): NonNullable<Upkeep["latest"]> {
    const balance = this.account.balance();
    const room = roomOfMajority(balance, this.cluster);
    this.leeway = { growthBytes: Math.max(0, room.capacityBytes - balance.usedBytes), workBytes: room.workBytes };
    this.isTight = balance.spareBytes < TIGHT_BYTES;
    return (this.latest = { balance, room });
  }
}
