/** A server's name within its cluster: 1–64 characters from `A–Z a–z 0–9 . _ -`, beginning with a letter or a digit. */
export type NodeId = string;

/** An election term (§5.1). A server's term only grows. It is 0 until the server joins a cluster. */
export type Term = number;

/** A position in the log. The first entry has index 1; 0 is the position before it. */
export type LogIndex = number;

/**
 * Identifies the data of one server. Storage chooses a new random number, at least 1, whenever the server starts
 * without data. 0 means unknown.
 */
export type Incarnation = number;

/** Identifies an entry: two entries with the same index and term are the same entry (§5.3). */
export interface LogId {
  readonly index: LogIndex;
  readonly term: Term;
}

/** The position before the first entry. */
export const ORIGIN: LogId = Object.freeze({ index: 0, term: 0 });

/**
 * True if the candidate's log is at least as up to date as this server's (§5.4.1). Compares the last entry of both
 * logs: the later term wins, and at equal terms the longer log.
 */
export function isAtLeastAsUpToDate(candidate: LogId, own: LogId): boolean {
  return candidate.term > own.term || (candidate.term === own.term && candidate.index >= own.index);
}

/** True if the text is a valid node id or cluster id. */
export function isValidId(text: string): boolean {
  return /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/.test(text);
}

/**
 * `command`: a command of the application. `noop`: an empty entry with which each leader begins its term (§8).
 * `configuration`: a new membership of the cluster (§6).
 */
export type EntryKind = "command" | "noop" | "configuration";

/** One entry of the replicated log. Entries never change, so nodes in one process may share them. */
export interface Entry {
  readonly index: LogIndex;
  readonly term: Term;
  readonly kind: EntryKind;
  /** The encoded command or configuration; empty for a noop. */
  readonly payload: Uint8Array;
}

/** The payload of a noop. */
export const EMPTY_PAYLOAD: Uint8Array = new Uint8Array(0);

/** Added to the payload length to give an entry's size, because even an empty entry takes up memory. */
export const ENTRY_OVERHEAD_BYTES = 32;

/** The size of an entry in bytes, including `ENTRY_OVERHEAD_BYTES`. */
export function entryBytes(entry: Entry): number {
  return entry.payload.length + ENTRY_OVERHEAD_BYTES;
}

/** The total size of several entries in bytes, including `ENTRY_OVERHEAD_BYTES` for each entry. */
export function entriesBytes(entries: readonly Entry[]): number {
  return entries.reduce((bytes, entry) => bytes + entryBytes(entry), 0);
}

/** Returns a table's value for a node. Ignores inherited properties, because an id may be a word like "constructor". */
export function ofNode<T>(table: Readonly<Record<NodeId, T>> | undefined, id: NodeId): T | undefined {
  return table !== undefined && Object.hasOwn(table, id) ? table[id] : undefined;
}
