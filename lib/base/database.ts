/** How a node reaches the database of `onDisk`, through any wrappers of the state machine and across threads. */
import type { Incarnation, LogId, LogIndex } from "../core/entry.js";
import { MACHINE_PACE_BYTES, PACE_BYTES } from "./chunks.js";
import type { DatabaseFiles, Shrunk } from "./database-files.js";
import { ConfigError } from "./errors.js";
import type { CallSignal, StateMachine, StorageIdentity } from "./ports.js";

export const DATABASE = Symbol.for("rxraft.database");

/** The storage that a database belongs to. */
export interface Owner extends StorageIdentity {
  readonly incarnation: Incarnation;
}

/** What a database says about itself: whose it is, and the last entry that its state includes. */
export interface Mark extends Owner, LogId {}

/** What the database adds to the next snapshot. `checkpoint`: nothing. `copy`: its whole state. */
export type SnapshotKind = "checkpoint" | "copy";

/**
 * The node still calls `reset`, `snapshot` and `restore` of the outermost state machine, because a wrapper may have
 * state in memory, as `withSessions` has. Beforehand, it tells the database what its part in that call is. So a wrapper
 * has nothing to do but to pass on this object.
 */
export interface Database {
  /** Missing in a database of the application. */
  readonly files?: DatabaseFiles | undefined;
  /** From now on, `apply` leaves out the commands that the returned mark covers. */
  open(owner: Owner): Promise<Mark | null>;
  expectSnapshot(kind: SnapshotKind): Promise<void>;
  /** Ends the latest copy. A wrapper's stream that is closed early may never have touched the database's. */
  endCopy(): Promise<void>;
  /**
   * @param last the last entry of the snapshot; null if the database has that state, and must stay as it is.
   * @param isReceived true if `files.receive` has the state, and the snapshot is only a checkpoint.
   */
  expectRestore(last: LogId | null, isReceived?: boolean): Promise<void>;
  /** Makes the state durable. It must include the entry `last`, and may be further. */
  sync(last: LogId, keepResultsAfter: LogIndex): Promise<void>;
  /** Waits for the running call, and refuses all later ones. Does nothing unless the database is open. */
  close(): Promise<void>;
}

export type Wrapper = Pick<StateMachine<never, unknown>, "snapshot">;

/** A database in the thread of its state machine. */
export interface LocalDatabase extends Database {
  readonly hasResults: boolean;
  /** The outermost wrapper, which sees each batch first; null if there is none. */
  wrapper: Wrapper | null;
  /** Gives the free pages of the file back to the disk. Only for a database with `files`. */
  shrink(signal: CallSignal): Promise<Shrunk>;
}

/** Null unless the state machine keeps its state on disk. */
export function databaseOf(machine: object | undefined): Database | null {
  return (machine as { readonly [DATABASE]?: Database } | undefined)?.[DATABASE] ?? null;
}

export function hasFiles<D extends Database>(database: D | null): database is D & { readonly files: DatabaseFiles } {
  return database?.files !== undefined;
}

/**
 * Gives a wrapper the database of the machine that it wraps, if there is one. After a restart, the wrapper rebuilds its
 * state from the log, and needs the results of the commands for that.
 * @throws {ConfigError} if the database keeps no results.
 */
export function passDatabase(machine: object, wrapper: Wrapper): void {
  const database = databaseOf(machine) as LocalDatabase | null;
  if (database === null) return;
  if (!database.hasResults) {
    const allowed = "a method that returns stored results, because sessions answer retries with them after a restart";
    throw new ConfigError([{ option: "machine.results", value: undefined, allowed }]);
  }
  database.wrapper = wrapper;
  Object.assign(wrapper, { [DATABASE]: database });
}

/** How many bytes of a snapshot a machine gets without a pause. A database only copies them into a file. */
export function paceBytesOf(machine: object): number {
  return databaseOf(machine) === null ? MACHINE_PACE_BYTES : PACE_BYTES;
}
