/**
 * What rxraft's own database offers beyond a `DiskMachine`: it sends and receives its file without a copy in the
 * storage, and accounts for its disk. The node may be in another thread, so arguments and results are plain data.
 */
import type { Configuration } from "../core/configuration.js";
import type { LogId, NodeId } from "../core/entry.js";
import type { FactsByMember, MemberFacts } from "./member-facts.js";

export interface DatabaseFiles {
  /**
   * Holds the snapshot of the whole state machine as it is after the batches so far, until `endCopy`. Resolves with the
   * length of that copy.
   */
  beginCopy(id: number, purpose: CopyPurpose): Promise<number>;
  /** Always the same bytes. Throws before the last of them if the database is damaged, or has given the copy up. */
  readCopy(id: number, offset: number): AsyncIterable<Uint8Array>;
  endCopy(id: number): Promise<void>;
  /**
   * Turns the leader's snapshot into a checkpoint, which ends once the database in it is checked and durable, beside the
   * old one. The restore of that checkpoint then swaps the two. A snapshot of a newer layout is passed on as it is.
   */
  receive(chunks: AsyncIterable<Uint8Array>, last: LogId, bytes: number): AsyncIterable<Uint8Array>;
  /** Deletes every received database but the one that ends with `last`. Resolves with true if that one exists. */
  keepReceived(last: LogId | null): Promise<boolean>;
  /** Measures the disk, and looks after it. */
  survey(cluster: ClusterFacts): Promise<DiskSurvey>;
}

/** A backup shows no deleted rows. */
export type CopyPurpose = "transfer" | "backup";

export interface ClusterFacts {
  readonly self: NodeId;
  readonly configuration: Configuration;
  readonly peers: FactsByMember;
}

/**
 * How badly a database needs the space that the log takes. With `some`, it is close to its reserve. With `urgent`, writes
 * are refused, or are about to be.
 */
export type LogPressure = "none" | "some" | "urgent";

export interface DiskSurvey {
  readonly facts: MemberFacts;
  readonly databaseBytes: number;
  /** Infinity if the file system doesn't tell. */
  readonly freeBytes: number;
  /** For these three, see the event `StorageMeasured`. The margin may be Infinity too. */
  readonly marginBytes: number;
  readonly isGrowthRefused: boolean;
  readonly isApplyBlocked: boolean;
  readonly logPressure: LogPressure;
  /** Why the database can't grow; null if it can. */
  readonly shortage: string | null;
  /** See the event `SqliteVersionsChanged`. */
  readonly versionConflict: string | null;
  /** Says which file of the database was deleted or replaced, if one was. */
  readonly loss?: string;
}

/** The size of a database's file before and after it was shrunk. */
export interface Shrunk {
  readonly beforeBytes: number;
  readonly afterBytes: number;
}
