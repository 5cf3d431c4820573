import type { ByteReader } from "../../base/chunks.js";
import { EncodingError, OutdatedError } from "../../base/errors.js";
import type { MachineNotice } from "../../base/ports.js";
import type { LogIndex, Term } from "../../core/entry.js";
import type { ScheduleProgress } from "./schedule-table.js";
import type { SessionId } from "./session-command.js";

/**
 * The limits of client sessions. Nodes may be configured with different limits. To keep the replicas consistent, the
 * node that opens a session writes its own limits into the log entry, and all nodes apply the entry with these limits.
 * The entry's `sessionTimeoutMs` and `maxResultsPerSession` then hold for the whole life of the session.
 */
export interface SessionLimits {
  /**
   * A session expires after being idle for this long. Must be much larger than the clock skew between nodes.
   * Default 300 000.
   */
  readonly sessionTimeoutMs: number;
  /**
   * The maximum number of open sessions in the cluster. Opening a session evicts the least recently used sessions until
   * the new session fits. Default 10 000.
   */
  readonly maxSessions: number;
  /**
   * The maximum number of results that the cluster stores for each session. A session can't have more pending commands
   * than this. Default 1 000.
   */
  readonly maxResultsPerSession: number;
}

/** The stored result of a session's command. Retries of the command return it. */
export interface CachedResult {
  readonly index: LogIndex;
  readonly term: Term;
  /** The encoded result. Null until the command is applied. Stays null if the result can't be encoded. */
  bytes: Uint8Array | null;
}

interface Session extends Omit<SessionLimits, "maxSessions"> {
  readonly id: SessionId;
  /** When the session was last used, in ms since 1970. The time comes from the log (see `SessionTable.time`). */
  lastActiveAt: number;
  /** Results up to and including this sequence number were deleted. */
  ackedThrough: number;
  /** The stored results by sequence number. All these numbers are above `ackedThrough`. */
  readonly results: Map<number, CachedResult>;
  /**
   * The table's `generation` when this object was created. Each snapshot starts a new generation. An object from an
   * older generation may be shared with a snapshot, so `touch` copies the object before changing it.
   */
  readonly generation: number;
}

/** The state of the table at one moment, for a snapshot. */
interface TableView {
  readonly neededVersion: number;
  /** Default 0. */
  readonly format?: number;
  readonly time: number;
  /** Least recently used first. */
  readonly sessions: readonly Session[];
  readonly skippedFrom: LogIndex;
  readonly entriesWithoutEffect: readonly LogIndex[];
  readonly schedules: readonly (readonly [name: string, progress: ScheduleProgress])[];
}

/**
 * How to handle a session's command:
 * - `first`: the command is new. `result` is filled in once the command has been applied.
 * - `again`: the command is a retry. `result` belongs to the original command.
 * - The other kinds are refusals; see `SessionRefusal`.
 */
type CommandAdmission =
  | { readonly kind: "first" | "again"; readonly result: CachedResult }
  | { readonly kind: "noSession" | "acknowledged" | "beyondWindow" };

/**
 * The open sessions and their cached results (thesis §6.3). The table is part of the replicated state, so
 * only log entries may change it.
 */
export class SessionTable {
  readonly skipped: SkippedEntries;
  /** The progress of each schedule, by name. */
  readonly schedules: Map<string, ScheduleProgress>;
  /** The highest state machine version required by any command so far. */
  neededVersion: number;
  /**
   * The highest format of rxraft that any command has used. It also holds for a later command of a lower format, whose
   * proposer had not heard of the agreement yet: the state may already contain what only the higher format allows.
   */
  format: number;
  /** Replicated time, ms since 1970: the greatest `wallTime` in the log so far. */
  private time: number;
  /** Least recently used first: `touch` moves a session to the end. */
  private readonly sessions: Map<SessionId, Session>;
  /** The last of `sessions`, if `touch` has put it there. A session that is used again and again need not move. */
  private newest: Session | null = null;
  /** The number of `view` calls so far. */
  private generation = 0;
  /** No session can expire before this time, so until then `advanceTime` does not look for expired sessions. */
  private nextExpiryAt = 0;

  constructor(
    private readonly notify: (notice: MachineNotice) => void,
    from: TableView = {
      neededVersion: 0,
      time: 0,
      sessions: [],
      skippedFrom: 0,
      entriesWithoutEffect: [],
      schedules: [],
    },
  ) {
    this.neededVersion = from.neededVersion;
    this.format = from.format ?? 0;
    this.time = from.time;
    this.schedules = new Map(from.schedules);
    this.sessions = new Map(from.sessions.map((session) => [session.id, session]));
    this.skipped = new SkippedEntries(from.skippedFrom, from.entriesWithoutEffect);
  }

  /** Sets replicated time to an entry's `wallTime`, if that is later. Sessions that were idle for too long expire. */
  advanceTime(wallTime: number, index: LogIndex): void {
    if (wallTime <= this.time) return;
    this.time = wallTime;
    if (wallTime <= this.nextExpiryAt) return;
    this.nextExpiryAt = Infinity;
    for (const session of this.sessions.values()) {
      const expiresAt = session.lastActiveAt + session.sessionTimeoutMs;
      if (wallTime > expiresAt) this.expire(session, index, "idle");
      else this.nextExpiryAt = Math.min(this.nextExpiryAt, expiresAt);
    }
  }

  /** Opens a session for the entry at `index`. First evicts the least recently used sessions to make room. */
  open(index: LogIndex, { sessionTimeoutMs, maxSessions, maxResultsPerSession }: SessionLimits): SessionId {
    for (const session of this.sessions.values()) {
      if (this.sessions.size < maxSessions) break;
      this.expire(session, index, "evicted");
    }
    this.nextExpiryAt = Math.min(this.nextExpiryAt, this.time + sessionTimeoutMs);
    this.sessions.set(index, {
      id: index,
      sessionTimeoutMs,
      maxResultsPerSession,
      lastActiveAt: this.time,
      ackedThrough: 0,
      results: new Map(),
      generation: this.generation,
    });
    this.newest = null;
    this.notify({ type: "SessionOpened", session: index });
    return index;
  }

  /** Decides whether the command of the entry at `index` is new. Also keeps the session alive, like `keepAlive`. */
  admit(id: SessionId, sequence: number, ackedThrough: number, index: LogIndex, term: Term): CommandAdmission {
    const session = this.touch(id, ackedThrough);
    if (session === null) return { kind: "noSession" };
    if (sequence <= session.ackedThrough) return { kind: "acknowledged" };
    const known = session.results.get(sequence);
    if (known !== undefined) return { kind: "again", result: known };
    if (sequence > session.ackedThrough + session.maxResultsPerSession) return { kind: "beyondWindow" };
    const result: CachedResult = { index, term, bytes: null };
    session.results.set(sequence, result);
    return { kind: "first", result };
  }

  /** Keeps a session alive and deletes its acknowledged results. Returns false if the session does not exist. */
  keepAlive(id: SessionId, ackedThrough: number): boolean {
    return this.touch(id, ackedThrough) !== null;
  }

  /** Closes a session, if it exists. */
  close(id: SessionId, index: LogIndex): void {
    if (this.sessions.delete(id)) this.notify({ type: "SessionClosed", session: id, index });
  }

  /**
   * Returns the current state of the table. The view shares its `Session` objects with the table. `touch` copies a
   * shared session before changing it, so the view never changes.
   */
  view(): TableView {
    this.generation += 1;
    return {
      neededVersion: this.neededVersion,
      format: this.format,
      time: this.time,
      sessions: [...this.sessions.values()],
      skippedFrom: this.skipped.knownFrom,
      entriesWithoutEffect: this.skipped.toArray(),
      schedules: [...this.schedules],
    };
  }

  private touch(id: SessionId, ackedThrough: number): Session | null {
    const found = this.sessions.get(id);
    if (found === undefined) return null;
    const session =
      found.generation === this.generation
        ? found
        : { ...found, results: new Map(found.results), generation: this.generation };
    session.lastActiveAt = this.time;
    if (ackedThrough > session.ackedThrough) acknowledge(session, ackedThrough);
    if (session !== this.newest) {
      this.sessions.delete(id);
      this.sessions.set(id, session);
      this.newest = session;
    }
    return session;
  }

  private expire(session: Session, index: LogIndex, reason: "idle" | "evicted"): void {
    this.sessions.delete(session.id);
    this.notify({
      type: "SessionExpired",
      session: session.id,
      index,
      reason,
      idleMs: this.time - session.lastActiveAt,
    });
  }
}

/**
 * Deletes the results up to and including `through`. For speed, loops over either the newly acknowledged sequence
 * numbers or the stored results, whichever are fewer.
 */
function acknowledge(session: Session, through: number): void {
  const { results, ackedThrough } = session;
  session.ackedThrough = through;
  if (through - ackedThrough <= results.size) {
    for (let sequence = ackedThrough + 1; sequence <= through; sequence += 1) results.delete(sequence);
  } else {
    for (const sequence of results.keys()) if (sequence <= through) results.delete(sequence);
  }
}

/** `SkippedEntries` grows to `2 * REMEMBERED` indexes, then drops the older half. */
const REMEMBERED = 4096;

/**
 * The log indexes of commands that were skipped because they were retries or were refused.
 * `ReplicatedStore.actions` leaves these commands out when it replays the log. The list is part of the replicated
 * state. To limit its size, the oldest indexes are deleted.
 */
class SkippedEntries {
  private readonly indexes: LogIndex[];
  private readonly known: Set<LogIndex>;

  /**
   * @param knownFrom every skipped entry at or after this index is listed in `indexes`.
   * @param indexes in ascending order.
   */
  constructor(
    public knownFrom: LogIndex = 0,
    indexes: readonly LogIndex[] = [],
  ) {
    this.indexes = [...indexes];
    this.known = new Set(indexes);
  }

  has(index: LogIndex): boolean {
    return this.known.has(index);
  }

  add(index: LogIndex): void {
    this.indexes.push(index);
    this.known.add(index);
    if (this.indexes.length < 2 * REMEMBERED) return;
    for (const forgotten of this.indexes.splice(0, REMEMBERED)) {
      this.known.delete(forgotten);
      this.knownFrom = forgotten + 1;
    }
  }

  toArray(): readonly LogIndex[] {
    return [...this.indexes];
  }
}

/*
 * A session table as bytes, big-endian. All f64 values except the times are whole numbers below 2^53. A row marked
 * "× n" is repeated n times. Each session is followed by its own results. Sessions and schedules are sorted with the
 * least recently used first.
 *
 *   header   'RXSE' u32  version u32  neededVersion f64  time f64  skippedFrom f64  skipped u32  sessions u32
 *   skipped  index f64                                                      × skipped
 *   session  id f64  sessionTimeoutMs f64  maxResultsPerSession f64
 *            lastActiveAt f64  ackedThrough f64  results u32                × sessions
 *   result   sequence f64  index f64  term f64  length u32  bytes           × results
 *
 * Version 3 adds the schedules. A table without schedules is written as version 2, which older builds can read:
 *
 *   count    schedules u32
 *   schedule slot f64  attempt f64  term f64  length u32  name in UTF-8     × schedules
 *
 * Version 4 has the layout of version 3, and says that a command has used format 1 of rxraft.
 *
 * In a `result` row, a length of 2^32 − 1 means that the result could not be encoded. The table has no checksum,
 * because the storage adds one. Two nodes in the same state write the same bytes.
 */
const MAGIC = 0x52585345;
const VERSION = 4;
const VERSION_OF_FORMAT_0 = 3;
const VERSION_WITHOUT_SCHEDULES = 2;
const HEADER_BYTES = 40;
const SESSION_BYTES = 44;
const RESULT_BYTES = 28;
const SCHEDULE_BYTES = 28;
const NO_RESULT = 0xffffffff;
const CHUNK_BYTES = 64 * 1024;

/**
 * Encodes a `TableView` in chunks of at most 64 KiB. If a result does not fit into such a chunk, it gets a larger chunk
 * of its own.
 */
export function* encodeTable({
  neededVersion,
  format = 0,
  time,
  sessions,
  skippedFrom,
  entriesWithoutEffect: skipped,
  schedules,
}: TableView): IterableIterator<Uint8Array> {
  const chunk = new Chunk();
  const version = format > 0 ? VERSION : schedules.length > 0 ? VERSION_OF_FORMAT_0 : VERSION_WITHOUT_SCHEDULES;
  chunk.u32(MAGIC).u32(version).f64(neededVersion).f64(time).f64(skippedFrom).u32(skipped.length).u32(sessions.length);
  for (const index of skipped) {
    if (!chunk.hasRoomFor(8)) yield chunk.take();
    chunk.f64(index);
  }
  for (const { id, sessionTimeoutMs, maxResultsPerSession, lastActiveAt, ackedThrough, results } of sessions) {
    if (!chunk.hasRoomFor(SESSION_BYTES)) yield chunk.take();
    chunk.f64(id).f64(sessionTimeoutMs).f64(maxResultsPerSession);
    chunk.f64(lastActiveAt).f64(ackedThrough).u32(results.size);
    for (const [sequence, { index, term, bytes }] of results) {
      const isLarge = bytes !== null && bytes.length > CHUNK_BYTES - RESULT_BYTES;
      if (!chunk.hasRoomFor(RESULT_BYTES + (isLarge ? 0 : (bytes?.length ?? 0)))) yield chunk.take();
      chunk
        .f64(sequence)
        .f64(index)
        .f64(term)
        .u32(bytes?.length ?? NO_RESULT);
      if (isLarge) {
        yield chunk.take();
        yield bytes;
      } else if (bytes !== null) {
        chunk.bytes(bytes);
      }
    }
  }
  yield chunk.take();
  if (version > VERSION_WITHOUT_SCHEDULES) yield* encodeSchedules(schedules);
}

function* encodeSchedules(schedules: TableView["schedules"]): IterableIterator<Uint8Array> {
  const chunk = new Chunk().u32(schedules.length);
  for (const [name, { slot, attempt, term }] of schedules) {
    const bytes = new TextEncoder().encode(name);
    if (!chunk.hasRoomFor(SCHEDULE_BYTES + bytes.length)) yield chunk.take();
    chunk.f64(slot).f64(attempt).f64(term).u32(bytes.length).bytes(bytes);
  }
  yield chunk.take();
}

/**
 * Reads the bytes that `encodeTable` has written. The bytes after the table stay in `reader`.
 * @throws {Error} if the bytes are not a table of a known version.
 */
export async function decodeTable(reader: ByteReader): Promise<TableView> {
  await reader.need(8);
  if (reader.u32() !== MAGIC)
    throw new EncodingError("the snapshot has no session table: it was taken by a state machine without sessions");
  const version = reader.u32();
  if (version > VERSION) throw new OutdatedError(VERSION, version, null, "the session table of the snapshot");
  if (version < VERSION_WITHOUT_SCHEDULES)
    throw new EncodingError(
      `the session table of the snapshot has format version ${version}; this build reads version ${VERSION_WITHOUT_SCHEDULES} to ${VERSION}`,
    );
  await reader.need(HEADER_BYTES - 8);
  const neededVersion = reader.count();
  const time = reader.f64();
  const skippedFrom = reader.count();
  const skippedCount = reader.u32();
  const sessionCount = reader.u32();
  const skipped: number[] = [];
  for (let i = 0; i < skippedCount; i += 1) {
    await reader.need(8);
    skipped.push(reader.count());
  }
  const sessions: Session[] = [];
  for (let i = 0; i < sessionCount; i += 1) sessions.push(await decodeSession(reader));
  const schedules = version > VERSION_WITHOUT_SCHEDULES ? await decodeSchedules(reader) : [];
  const format = version === VERSION ? 1 : 0;
  return { neededVersion, format, time, sessions, skippedFrom, entriesWithoutEffect: skipped, schedules };
}

async function decodeSchedules(reader: ByteReader): Promise<TableView["schedules"]> {
  const schedules: [string, ScheduleProgress][] = [];
  await reader.need(4);
  for (let left = reader.u32(); left > 0; left -= 1) {
    await reader.need(SCHEDULE_BYTES);
    const progress = { slot: reader.count(), attempt: reader.count(), term: reader.count() };
    const length = reader.u32();
    await reader.need(length);
    schedules.push([new TextDecoder().decode(reader.bytes(length)), progress]);
  }
  return schedules;
}

async function decodeSession(reader: ByteReader): Promise<Session> {
  await reader.need(SESSION_BYTES);
  const id = reader.count();
  const sessionTimeoutMs = reader.count();
  const maxResultsPerSession = reader.count();
  const lastActiveAt = reader.f64();
  const ackedThrough = reader.count();
  const resultCount = reader.u32();
  const results = new Map<number, CachedResult>();
  for (let i = 0; i < resultCount; i += 1) {
    await reader.need(RESULT_BYTES);
    const sequence = reader.count();
    const index = reader.count();
    const term = reader.count();
    const length = reader.u32();
    if (length !== NO_RESULT) await reader.need(length);
    results.set(sequence, { index, term, bytes: length === NO_RESULT ? null : reader.bytes(length) });
  }
  return { id, sessionTimeoutMs, maxResultsPerSession, lastActiveAt, ackedThrough, results, generation: 0 };
}

/** A chunk that is being filled. */
class Chunk {
  private buffer = new Uint8Array(CHUNK_BYTES);
  private view = new DataView(this.buffer.buffer);
  private at = 0;

  hasRoomFor(length: number): boolean {
    return this.at + length <= CHUNK_BYTES;
  }

  u32(value: number): this {
    this.view.setUint32(this.at, value);
    this.at += 4;
    return this;
  }

  f64(value: number): this {
    this.view.setFloat64(this.at, value);
    this.at += 8;
    return this;
  }

  bytes(bytes: Uint8Array): void {
    this.buffer.set(bytes, this.at);
    this.at += bytes.length;
  }

  /** Returns the bytes so far and begins a new chunk. */
  take(): Uint8Array {
    const full = this.buffer.subarray(0, this.at);
    this.buffer = new Uint8Array(CHUNK_BYTES);
    this.view = new DataView(this.buffer.buffer);
    this.at = 0;
    return full;
  }
}
