import { renameSync, statSync, truncateSync } from "node:fs";
import { open } from "node:fs/promises";
import { listen } from "../../base/call.js";
import type { ClusterFacts, CopyPurpose, DiskSurvey, Shrunk } from "../../base/database-files.js";
import { StoppedError, StorageError, StorageFullError } from "../../base/errors.js";
import type { FactsByMember } from "../../base/member-facts.js";
import type { CallSignal } from "../../base/ports.js";
import { pause } from "../../base/waits.js";
import type { LogId } from "../../core/entry.js";
import { describeBytes } from "../../events/words.js";
import type { OwnDisk } from "../../node/engine/databases/own-database.js";
import { syncHandle, withFile } from "../../node/storage/file/disk.js";
import { findDamage } from "../file/damage.js";
import { type Database, isOutOfRoom, reasonOf } from "../base/driver.js";
import { connect, syncDirectory } from "../file/file.js";
import { SMALL_BYTES } from "../file/other-process.js";
import type { VersionWatch } from "../file/version-watch.js";
import { describeBalance, MIB, roomForFile } from "./account.js";
import { compactElsewhere, compactHere, completerOf } from "./compaction.js";
import { OpenCopies } from "./copies.js";
import type { CopyContext, StallLimit } from "./copy.js";
import { checkpointFrom, writeIncoming } from "./incoming.js";
import { createDraft, keepReceived, receivedPath, removeDraft, removeDrafts } from "./side-files.js";
import { Upkeep, type UpkeepContext } from "./upkeep.js";

const POLL_MS = 250;
/** An entry that waits for room is tried again after this time, even if the free space has not grown. */
const RETRY_MS = 30_000;
/** A shorter wait for room only delays the calls. It may end by itself, for example when a copy is given up. */
const GRACE_MS = 1_000;
/** For how long the reader of a frozen file may pause. A backup gets that time again while it is in nobody's way. */
const MAX_STALL_MS = { usual: 60_000, backupWithRoom: 3_600_000 };

/** What the disk needs of the state machine. */
interface DiskContext
  extends Omit<CopyContext, "onReleased">, Pick<UpkeepContext, "reopen" | "warn" | "reservedForPipes" | "keyBytes"> {
  readonly versions: VersionWatch;
  readonly rules: () => "example" | "strict" | "effects";
  /** Leaves no transaction open. */
  readonly commit: () => void;
  /** Is called before anything else can use the new file. */
  readonly onShrunk: () => void;
  /** Reads a database that is about to replace this one. Resolves with the function that takes it into use. */
  readonly prepareAdoption: (incoming: Database) => Promise<() => void>;
  readonly onApplyBlocked: () => void;
  /** Returns the error to throw for one of SQLite. */
  readonly noted: (error: unknown) => unknown;
}

/** Copies, receives and shrinks the file of an open database, as far as the `DiskAccount` has room. */
export class DatabaseDisk implements OwnDisk {
  readonly upkeep: Upkeep;
  readonly copies: OpenCopies;
  /** For how long a committed entry has waited for room, and with it all later ones; null if none does. */
  waitedMs: number | null = null;
  /** What the other members had told at the latest survey. */
  peers: FactsByMember = new Map();
  private readonly closing = new AbortController();
  /** The room that files which are being written may take. */
  private promisedBytes = 0;
  private waitingShrinks = 0;
  /** False during the start. */
  private isRunning = false;

  constructor(private readonly context: DiskContext) {
    removeDrafts(context.file.directory);
    this.copies = new OpenCopies(context);
    this.upkeep = new Upkeep({ ...context, copies: this.copies });
  }

  get isApplyBlocked(): boolean {
    return (this.waitedMs ?? 0) >= GRACE_MS;
  }

  survey(cluster: ClusterFacts): DiskSurvey {
    const { versions } = this.context;
    const { balance, isFull, isMajorityFull } = this.upkeep.survey(cluster);
    const { databaseBytes, freeBytes, capacityBytes, workBytes } = balance;
    if (this.promisedBytes === 0) this.upkeep.updateMargin(balance);
    const isWaiting = this.waitedMs !== null;
    const room = isWaiting ? { capacityBytes: 0, workBytes: 0 } : { capacityBytes, workBytes };
    const shortage = isFull || this.isApplyBlocked ? describeBalance(balance) : null;
    this.peers = cluster.peers;
    const versionConflict = versions.compareWith(cluster);
    const { pressure } = this.upkeep;
    const logPressure = pressure.measure({ ...balance, ...room }, cluster.peers);
    const { loss } = this.context.file;
    this.isRunning = true;
    return {
      facts: { runsOpenDatabase: true, ...versions.facts, ...room, ...pressure.facts },
      databaseBytes,
      freeBytes,
      marginBytes: this.upkeep.marginBytes,
      // Only trials refuse growth. A member that has stopped applying doesn't know the current size of the rows.
      isGrowthRefused: isMajorityFull && this.context.rules() === "effects" && !isWaiting,
      isApplyBlocked: this.isApplyBlocked,
      logPressure,
      shortage,
      versionConflict,
      ...(loss !== null && { loss }),
    };
  }

  async beginCopy(id: number, purpose: CopyPurpose): Promise<number> {
    const { commit, file, rules } = this.context;
    try {
      commit();
      const { isInPlace } = file;
      // Without its path, the write-ahead log can't be read. So a checkpoint must come first.
      if (!isInPlace) this.copies.giveUp("frozen");
      if (purpose === "transfer") return await this.copies.begin(id, "plain", { ms: MAX_STALL_MS.usual });
      const hasRoom = this.hasRoomForBackup;
      const stallLimit: StallLimit = {
        ms: MAX_STALL_MS[hasRoom ? "backupWithRoom" : "usual"],
        isExtended: () => this.waitingShrinks === 0 && this.hasRoomForBackup,
      };
      // The example's transactions may read `last_insert_rowid()`, which `VACUUM` changes.
      return await (hasRoom && isInPlace && rules() !== "example"
        ? this.promising(file.size.usedBytes, () => this.copies.begin(id, "compacted", stallLimit))
        : this.copies.begin(id, "zeroed", stallLimit));
    } catch (error) {
      throw this.context.noted(asShortage(error, "the latest writes"));
    }
  }

  readCopy(id: number, offset: number): AsyncIterable<Uint8Array> {
    return this.copies.get(id).read(offset);
  }

  renewCopy(id: number): void {
    this.copies.get(id).renew();
  }

  endCopy(id: number): void {
    this.copies.end(id);
  }

  receive(chunks: AsyncIterable<Uint8Array>, last: LogId, bytes: number, mark: string): AsyncIterable<Uint8Array> {
    const { driver, directory } = this.context.file;
    const advice = "this member keeps its own until then, so it needs less if it starts with an empty directory";
    const requireRoom = (leftBytes = bytes): void => this.requireRoom(leftBytes, "the leader's database", advice);
    return checkpointFrom(chunks, requireRoom, (database, tableBytes) => {
      requireRoom(bytes - tableBytes); // the table may have taken minutes
      return this.withDraft(bytes - tableBytes, async (draft) => {
        await writeIncoming(driver, draft, database, mark, this.closing.signal);
        renameSync(draft, receivedPath(directory, last));
        syncDirectory(directory);
      });
    });
  }

  keepReceived(last: LogId | null): boolean {
    return keepReceived(this.context.file.directory, last);
  }

  adopt(last: LogId): Promise<void> {
    return this.takeIncoming(receivedPath(this.context.file.directory, last));
  }

  /** For a copy that the storage holds, as after `rxraft restore`. */
  restore(chunks: AsyncIterable<Uint8Array>, mark: string): Promise<void> {
    return this.withDraft(0, async (draft) => {
      await writeIncoming(this.context.file.driver, draft, chunks, mark, this.closing.signal);
      await this.takeIncoming(draft);
    });
  }

  async whenThawed(signal: CallSignal): Promise<void> {
    this.waitingShrinks += 1;
    while (this.copies.isFrozen && !signal.aborted) await pause(POLL_MS, this.context.clock, signal);
    this.waitingShrinks -= 1;
    signal.throwIfAborted();
  }

  async shrink(signal: CallSignal): Promise<Shrunk | null> {
    signal.throwIfAborted();
    if (this.copies.isFrozen) return null;
    // The example's transactions may depend on what earlier ones have left in the connection.
    if (this.context.rules() === "example")
      throw new StorageError("shrink", "the cluster has logged no migration yet; add one, or change to openDatabase");
    const { file, commit, noted, reopen } = this.context;
    file.requireInPlace("shrink");
    const ended = new AbortController();
    const listeners = [signal, this.closing.signal].map((each) => listen(each, () => ended.abort(each.reason)));
    try {
      commit();
      reopen();
      file.db.pragma("wal_checkpoint(TRUNCATE)");
      const { bytes: beforeBytes, usedBytes } = file.size;
      this.requireRoom(usedBytes, "the shrunk database", "it needs less after more rows are deleted");
      this.upkeep.isShrinking = true;
      await this.withDraft(usedBytes, async (draft) => {
        await this.compactInto(draft, ended.signal);
        this.replaceWith(draft, this.context.onShrunk);
      });
      return { beforeBytes, afterBytes: file.size.bytes };
    } catch (error) {
      throw noted(asShortage(error, "the latest writes"));
    } finally {
      this.upkeep.isShrinking = false;
      for (const stopListening of listeners) stopListening();
    }
  }

  /** With `openSqlite`, the cause may be a transaction that no trial has kept out. */
  isOutOfRoom(error: unknown): boolean {
    return this.context.rules() === "effects" && isOutOfRoom(error);
  }

  async whenRoomier(earlierMs: number): Promise<number> {
    const { account } = this.upkeep;
    const { signal } = this.closing;
    if (!this.isRunning)
      throw new StorageFullError(`the start can't apply the log: ${describeBalance(account.balance())}`);
    const wantedBytes = account.balance().freeBytes + MIB;
    let waitedMs = earlierMs;
    while (waitedMs < earlierMs + RETRY_MS && !signal.aborted) {
      this.waitedMs = waitedMs;
      if (this.isApplyBlocked) this.context.onApplyBlocked();
      await pause(POLL_MS, this.context.clock, signal);
      waitedMs += POLL_MS;
      if (account.freeBytes >= wantedBytes) break;
    }
    this.waitedMs = null;
    return waitedMs;
  }

  expectClose(): void {
    this.closing.abort(new StoppedError("stopped"));
    this.copies.giveUp("all");
  }

  private get hasRoomForBackup(): boolean {
    const { usedBytes, spareBytes, reserveBytes } = this.upkeep.account.balance();
    return usedBytes + this.promisedBytes <= spareBytes - reserveBytes;
  }

  /** No batch is applied meanwhile, so the file stands still. */
  private async compactInto(draft: string, signal: AbortSignal): Promise<void> {
    const { file, damaged } = this.context;
    const complete = completerOf(file);
    const problem = await findDamage(file.db, file.driver, signal);
    if (problem !== null) throw damaged(problem);
    if (file.size.usedBytes <= SMALL_BYTES || !(await compactElsewhere(file, draft, signal))) {
      truncateSync(draft);
      compactHere(file, draft);
    }
    if (!complete(draft))
      throw new StorageError("shrink", "SQLite would change the schema, so the file stays as it is");
    await withFile(open(draft, "r+"), syncHandle);
    signal.throwIfAborted();
  }

  private async takeIncoming(path: string): Promise<void> {
    statSync(path); // throws if the file is gone, where SQLite would create an empty one
    const db = connect(this.context.file.driver, path);
    this.replaceWith(path, await this.context.prepareAdoption(db).finally(() => db.close()));
  }

  private replaceWith(path: string, onReplaced: () => void): void {
    const { file, commit } = this.context;
    this.copies.giveUp("frozen");
    commit();
    file.replaceWith(path);
    onReplaced();
  }

  private requireRoom(bytes: number, what: string, advice: string): void {
    const balance = this.upkeep.account.balance();
    const missingBytes = bytes + this.promisedBytes - roomForFile(balance);
    if (missingBytes <= 0) return;
    this.upkeep.pressure.noteRefusal(bytes);
    const remedy = balance.databaseBytes > missingBytes ? `; ${advice}` : "";
    throw new StorageFullError(
      `${what} needs ${describeBytes(bytes)}, which is ${describeBytes(missingBytes)} more than the disk can spare (${describeBalance(balance)})${remedy}`,
    );
  }

  private async withDraft(bytes: number, fill: (draft: string) => Promise<void>): Promise<void> {
    try {
      const draft = createDraft(this.context.file.directory);
      await this.promising(bytes, () => fill(draft)).finally(() => removeDraft(draft));
    } catch (error) {
      throw asShortage(error, "a second database");
    }
  }

  private promising<T>(bytes: number, write: () => Promise<T>): Promise<T> {
    this.promisedBytes += bytes;
    return write().finally(() => (this.promisedBytes -= bytes));
  }
}

function asShortage(cause: unknown, what: string): unknown {
  if (cause instanceof StorageFullError || !isOutOfRoom(cause)) return cause;
  return new StorageFullError(`there is no room for ${what} (${reasonOf(cause)})`, { cause });
}
