/** What a database of rxraft itself adds to the contract of `DiskMachine`. */
import type { ClusterFacts, DatabaseFiles, DiskSurvey, Shrunk } from "../../../base/database-files.js";
import type { CallSignal, Clock, Committed } from "../../../base/ports.js";
import type { LogId } from "../../../core/entry.js";

export interface OwnDatabase<C, R> {
  /** True if the command needs a batch and a mark of its own. */
  isAlone(command: C): boolean;
  /** Takes the place of `results`, for a database that stores no result which the entry itself holds. */
  resultOf(entry: Committed<C>): R;
  readonly clock: Pick<Clock, "now" | "yield">;
  /** Only while the database is open. */
  readonly disk: OwnDisk;
}

/**
 * See `DatabaseFiles`, but here a copy has only the file. `beginCopy`, `adopt` and `shrink` never overlap with `apply` or
 * `sync`.
 */
export interface OwnDisk extends Pick<DatabaseFiles, "beginCopy" | "readCopy"> {
  /** Counts as progress of a reader that is still busy with the bytes before the copy. Throws if it was given up. */
  renewCopy(id: number): void;
  endCopy(id: number): void;
  receive(chunks: AsyncIterable<Uint8Array>, last: LogId, bytes: number, mark: string): AsyncIterable<Uint8Array>;
  keepReceived(last: LogId | null): boolean;
  /** Takes the place of `restore`, for a database that `receive` has stored. */
  adopt(last: LogId): Promise<void>;
  survey(cluster: ClusterFacts): DiskSurvey;
  /** Resolves once no copy needs the file to stand still. */
  whenThawed(signal: CallSignal): Promise<void>;
  /** Resolves with null if a copy needs the file. */
  shrink(signal: CallSignal): Promise<Shrunk | null>;
  /** True if `apply` or `sync` has failed for lack of room. It has then had no effect, and may be called again. */
  isOutOfRoom(error: unknown): boolean;
  /** Resolves when another attempt is worthwhile. Takes and returns the time that the entry has waited so far. */
  whenRoomier(waitedMs: number): Promise<number>;
  /** Ends all waits, because `close` is about to come. */
  expectClose(): void;
}
