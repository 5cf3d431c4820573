import type { Versions } from "./configuration.js";
import type { NodeId } from "./entry.js";

/**
 * The settings of a core. Times are in milliseconds, sizes in bytes. The node checks all settings before it creates a
 * core.
 */
export interface CoreOptions {
  /** This server's name. */
  readonly id: NodeId;
  /** Seeds the randomised timeouts. Two nodes of a cluster must not have the same seed. */
  readonly seed: number;
  /** The versions that this server reads. Default: 0 for both. A node fills them in. */
  readonly versions?: Versions;
  /**
   * True if the state machine outlives a crash. It then gets only entries that are durable on this server, so that it
   * is never ahead of the log (thesis §5.2). Default false. A node fills it in.
   * @internal
   */
  readonly isStateOnDisk?: boolean;
  /**
   * The shortest election timeout (§5.2). After a server has heard from a leader, it refuses to vote for this long,
   * unless the leader itself asked for the election (thesis §4.2.3). A leader steps down if no quorum has answered
   * within this time (thesis §6.2). May differ between servers. Default 500.
   */
  readonly electionTimeoutMinMs: number;
  /** The longest election timeout. A wider range of timeouts makes split votes rarer (§9.3). Default 1000. */
  readonly electionTimeoutMaxMs: number;
  /**
   * The longest time between two heartbeats of a leader. Must be at most half of the shortest election timeout (§5.6),
   * and a node lowers it to two thirds of the lease's duration (see `leaseDriftMargin`). Default 100.
   */
  readonly heartbeatIntervalMs: number;
  /**
   * Followers usually learn of a commit from the next append. If the leader sends no append within this time, it
   * announces the commit in a heartbeat. An urgent commit skips this delay. A commit is urgent if, for example, a
   * caller on another server may be waiting for it. Default 2.
   *
   * It is also urgent if the entry releases a lock, or if several members of `openDatabase` are writing.
   */
  readonly commitNoticeDelayMs: number;
  /**
   * The leader's lease lasts `(1 - leaseDriftMargin)` times the shortest election timeout. The margin allows for clocks
   * that run at different rates (thesis §6.4.1). From 0 to 0.9, default 0.1.
   */
  readonly leaseDriftMargin: number;
  /**
   * The maximum size of one append. An entry that is larger is sent alone. Default 1 MiB, or less if the transport's
   * messages are smaller.
   */
  readonly maxAppendBytes: number;
  /** The maximum number of unacknowledged appends to one peer. Default 64. */
  readonly maxInflightMessages: number;
  /** A peer gets no further entries while this many bytes of entries are unacknowledged. Default 16 MiB. */
  readonly maxInflightBytes: number;
  /**
   * The maximum total size of a leader's pending entries. A new entry is pending until it is both committed and on the
   * leader's disk. The leader refuses proposals that would exceed this size. If no entries are pending, it accepts one
   * command even if that command exceeds this size. Default 64 MiB.
   */
  readonly maxUncommittedBytes: number;
  /**
   * The maximum size of one batch for the state machine. An entry that is larger is a batch of its own. Default 256
   * KiB.
   *
   * A slow state machine gets batches below `maxApplyBytes`, of about 4 ms each.
   */
  readonly maxApplyBytes: number;
  /**
   * How many bytes of recent entries stay in memory for slow peers and a slow state machine. Older entries are read
   * from storage. An entry always stays in memory until it is committed and durable. When the state machine and all
   * peers have caught up, the cache shrinks to about 256 KiB. Default 64 MiB.
   */
  readonly logCacheBytes: number;
}

/** The defaults of every option except `id` and `seed`. The timeouts suit servers in one region. */
export const DEFAULT_CORE_OPTIONS = Object.freeze({
  electionTimeoutMinMs: 500,
  electionTimeoutMaxMs: 1000,
  heartbeatIntervalMs: 100,
  commitNoticeDelayMs: 2,
  leaseDriftMargin: 0.1,
  maxAppendBytes: 1 << 20,
  maxInflightMessages: 64,
  maxInflightBytes: 16 << 20,
  maxUncommittedBytes: 64 << 20,
  maxApplyBytes: 256 << 10,
  logCacheBytes: 64 << 20,
}) satisfies Omit<CoreOptions, "id" | "seed">;
