import type { ClusterFacts } from "../../base/database-files.js";
import { StorageFullError } from "../../base/errors.js";
import type { Warn } from "../../base/warning.js";
import type { DatabaseFile } from "../file/file.js";
import { type Balance, describeBalance, DiskAccount, marginOf, MIB, roomForFile, USUAL_WAL_BYTES } from "./account.js";
import { Admission, knowsMajority, type Leeway, type Room, roomOfMajority } from "./admission.js";
import type { OpenCopies } from "./copies.js";
import { LogPressureGauge } from "./log-pressure.js";
import { Shortage } from "./shortage.js";

/** Work whose journals are larger than this is followed by a new connection. */
const LARGE_BYTES = 2 * USUAL_WAL_BYTES;
/** A new connection has an empty cache. So while there is room, it waits for this many surveys. */
const REOPEN_AFTER_SURVEYS = 10;
/** A shorter shortage of the majority may end by itself, because a snapshot frees the log or another member connects. */
const LASTING_SURVEYS = 4;
/** By default, the log grows by this much between two snapshots. */
const LOG_CYCLE_BYTES = 64 * MIB;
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
  readonly keyBytes: () => number;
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
  /** See the event `StorageMeasured`. */
  marginBytes = Infinity;
  private cluster: ClusterFacts | null = null;
  private latest: { readonly balance: Balance; readonly room: Room } | null = null;
  /** The number of surveys since large work; null if the connection has done none. */
  private bloatedFor: number | null = null;
  private readonly shortages = { own: new Shortage(), ofMajority: new Shortage() };
  /** Null unless the file had no room for its write-ahead log. With the same free space, it still has none. */
  private freeAfterReopening: number | null = null;

  constructor(private readonly context: UpkeepContext) {
    this.account = new DiskAccount(
      context.file,
      () => context.copies.draftBytes,
      context.reservedForPipes,
      context.keyBytes,
    );
  }

  /** Called regularly, and never during a trial. */
  survey(cluster: ClusterFacts): {
    readonly balance: Balance;
    readonly isFull: boolean;
    readonly isMajorityFull: boolean;
  } {
    this.cluster = cluster;
    this.keepRoom();
    if (this.bloatedFor !== null) this.bloatedFor += 1;
    if (this.bloatedFor !== null || this.isWalLarge) this.afterLargeWork();
    const { balance, room } = this.measure();
    const { own, ofMajority } = this.shortages;
    own.survey(balance, balance.usedBytes);
    ofMajority.survey(knowsMajority(cluster) ? room : null, balance.usedBytes);
    return { balance, isFull: own.surveys > 0, isMajorityFull: ofMajority.surveys >= LASTING_SURVEYS };
  }

  /** Warns when the margin turns negative. A low disk must then gain some more, so that the warning doesn't flap. */
  updateMargin(balance: Balance): void {
    const { headroomBytes } = balance;
    const wasLow = this.marginBytes < 0;
    const bytes = marginOf(balance, headroomBytes);
    const untilRecovered = bytes - Math.min(headroomBytes, LOG_CYCLE_BYTES);
    const isLow = (wasLow ? untilRecovered : bytes) < 0;
    this.marginBytes = Math.floor(isLow ? untilRecovered : bytes);
    if (wasLow || !isLow) return;
    this.context.warn(
      "RXRAFT_DISK_LOW",
      `${describeBalance(balance)}. A member needs room to grow, and for a second database if it falls far behind; enlarge the volume, or delete rows and run \`rxraft snapshot --shrink\``,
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
      if (purpose === "growth" && bytes <= LARGE_BYTES)
        for (const shortage of Object.values(this.shortages)) shortage.noteRefusal(bytes);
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
