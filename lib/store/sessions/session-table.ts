import { COORDINATION_FORMAT } from "../../base/formats.js";
import type { MachineNotice } from "../../base/ports.js";
import type { Expirable } from "../coordination/countdown.js";
import type { OtherSizes } from "../coordination/coordination-events.js";
import { CoordinationTables, type CoordinationView } from "../coordination/tables.js";
import { type Capacity, UserCounts } from "../coordination/user-counts.js";
import type { LogIndex, Term } from "../../core/entry.js";
import { invariant } from "../../core/invariant.js";
import { NO_HEAD } from "./basis.js";
import { keyLimitOf } from "./keys/key-limits.js";
import { KeyTable, type KeysHead, type KeysView } from "./keys/key-table.js";
import type { PackedKeys } from "./keys/packed-keys.js";
import { ResultBudget } from "./result-budget.js";
import { isBounded, type LoggedResult, type NumberedCommand, type SessionId, metaOf } from "./session-command.js";
import type { SessionLimits } from "./session-limits.js";
import { SkippedEntries } from "./skipped-entries.js";
import { MAX_REMOTE_SESSIONS, type MetaRefusal } from "./command-meta.js";

/** The stored result of a session's command. Retries of the command return it. */
export interface CachedResult {
  readonly index: LogIndex;
  readonly term: Term;
  /** The encoded result. Null until the command is applied. Stays null if it can't be encoded, or finds no room. */
  bytes: Uint8Array | null;
  /** Why the command had no effect. A late copy of the command must be refused too, even if the reason has gone. */
  readonly refusal?: MetaRefusal;
}

/** The client of a remote session. Only a command with the `secret` can use the session. */
export interface RemoteOwner {
  readonly secret: string;
  readonly user: string;
}

export interface Session extends Omit<SessionLimits, "maxSessions"> {
  readonly id: SessionId;
  /** When the session was last used, in ms since 1970. The time comes from the log (see `SessionTable.time`). */
  lastActiveAt: number;
  /** The entry that has used the session last. Before format 2 it is 0, because older snapshots don't have it. */
  activeIndex: LogIndex;
  /** The last entry that has found the session silent, and has fired its wills; 0 for none. */
  readonly lapsedAt: LogIndex;
  /** Null for a session of a member. */
  readonly remote: RemoteOwner | null;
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

export interface ExpirableSession extends Expirable {
  readonly id: SessionId;
  readonly isRemote: boolean;
}

/** The state of the table at one moment, for a snapshot. */
export interface TableView<Keys = KeysHead> {
  readonly neededVersion: number;
  /** Default 0. */
  readonly format?: number;
  readonly time: number;
  /** Least recently used first. */
  readonly sessions: readonly Session[];
  readonly skippedFrom: LogIndex;
  readonly entriesWithoutEffect: readonly LogIndex[];
  readonly schedules: CoordinationView["schedules"];
  /** These two exist from format 3 on. */
  readonly released?: CoordinationView["released"];
  readonly now?: number;
  /** Exists from format 4 on. */
  readonly head?: string;
  /** Exists from format 5 on. */
  readonly hasJournal?: true;
  /** These two exist from format 2 on. */
  readonly claims?: CoordinationView["claims"];
  readonly keys?: Keys;
}

/**
 * How to handle a session's command:
 * - `first`: the command is new. `result` is filled in once the command has been applied.
 * - `again`: the command is a retry. `result` belongs to the original command.
 * - The other kinds are refusals; see `SessionRefusal`.
 */
type CommandAdmission =
  | { readonly kind: "first"; readonly result: CachedResult; readonly remote: RemoteOwner | null }
  | { readonly kind: "again"; readonly result: CachedResult }
  | { readonly kind: "noSession" | "acknowledged" | "beyondWindow" };

/** A remote session has a smaller window, because a cluster has many more clients than members. */
const MAX_REMOTE_RESULTS = 256;
/** From format 3 on: the bytes of the results of remote sessions. See `ResultBudget`. */
const REMOTE_RESULT_BYTES: Capacity = { all: 64 << 20, ofUser: 8 << 20 };
/** From format 3 on: while remote sessions have this many results, each has only the `CROWDED_WINDOW`. */
const REMOTE_RESULTS: Capacity = { all: 100_000, ofUser: 10_000 };
export const CROWDED_WINDOW = 8;

/**
 * The open sessions and their cached results (thesis §6.3). The table is part of the replicated state, so
 * only log entries may change it.
 */
export class SessionTable {
  readonly skipped: SkippedEntries;
  readonly coordination: CoordinationTables;
  readonly keys: KeyTable;
  readonly remoteBytes = new ResultBudget(REMOTE_RESULT_BYTES);
  /** The highest state machine version required by any command so far. */
  neededVersion: number;
  /**
   * The highest format of rxraft that any command has used. It also holds for a later command of a lower format, whose
   * proposer had not heard of the agreement yet: the state may already contain what only the higher format allows. From
   * format 2 on, only `expireIdle` ends idle sessions.
   */
  format: number;
  /** The greatest `Stamp` in the log so far; 0 for none. */
  now: number;
  /** See `Basis`. */
  head: string;
  /** True from the first entry of a pipe on. The state may then have a journal, which no older build may drop. */
  hasJournal: boolean;
  /** Replicated time, ms since 1970: the greatest `wallTime` in the log so far. */
  private time: number;
  /** Least recently used first: `touch` moves a session to the end. */
  private readonly sessions: Map<SessionId, Session>;
  private readonly remoteSessions = new UserCounts(MAX_REMOTE_SESSIONS);
  private readonly remoteResults = new UserCounts(REMOTE_RESULTS);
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
    keys?: PackedKeys,
  ) {
    this.neededVersion = from.neededVersion;
    this.format = from.format ?? 0;
    this.time = from.time;
    this.now = from.now ?? 0;
    this.head = from.head ?? NO_HEAD;
    this.hasJournal = from.hasJournal === true;
    this.coordination = new CoordinationTables({ ...from, claims: from.claims ?? [] });
    this.keys = new KeyTable(from.keys, keys);
    for (const { remote, results } of from.sessions) {
      if (remote === null) continue;
      this.remoteSessions.add(remote.user);
      this.remoteResults.add(remote.user, results.size);
      for (const record of results.values()) this.remoteBytes.count(record, remote.user);
    }
    this.sessions = new Map(from.sessions.map((session) => [session.id, session]));
    invariant(this.sessions.size === from.sessions.length, () => "two sessions of the snapshot have one id");
    this.skipped = new SkippedEntries(from.skippedFrom, from.entriesWithoutEffect);
  }

  /** Sets replicated time to an entry's `wallTime`, if that is later. Sessions that were idle for too long expire. */
  advanceTime(wallTime: number, index: LogIndex): void {
    if (wallTime <= this.time) return;
    this.time = wallTime;
    if (wallTime <= this.nextExpiryAt || this.format >= COORDINATION_FORMAT) return;
    this.nextExpiryAt = Infinity;
    for (const session of this.sessions.values()) {
      const expiresAt = session.lastActiveAt + session.sessionTimeoutMs;
      if (wallTime > expiresAt) this.expire(session, index, "idle");
      else this.nextExpiryAt = Math.min(this.nextExpiryAt, expiresAt);
    }
  }

  sizes(): OtherSizes {
    const { usage } = this.keys;
    const fullness = Math.max(this.remoteSessions.size / MAX_REMOTE_SESSIONS.all, this.keys.fullnessOf(usage));
    return { sessions: this.sessions.size, keys: usage.keys, fullness };
  }

  /** The sessions that a `Countdown` watches. */
  *expirables(): IterableIterator<ExpirableSession> {
    if (this.format < COORDINATION_FORMAT) return;
    for (const { id, activeIndex, sessionTimeoutMs, remote } of this.sessions.values())
      yield { id, index: activeIndex, ttlMs: sessionTimeoutMs, isRemote: remote !== null };
  }

  /** Ends a session with the entry at `index`, unless it was used after the entry at `activeIndex`. */
  expireIdle(id: SessionId, activeIndex: LogIndex, index: LogIndex): void {
    const session = this.sessions.get(id);
    if (session?.activeIndex === activeIndex) this.expire(session, index, "idle", session.sessionTimeoutMs);
  }

  /** Notes that the entry at `index` has found a session silent since `activeIndex`. Returns false if it was not. */
  lapse(id: SessionId, activeIndex: LogIndex, index: LogIndex): boolean {
    const session = this.sessions.get(id);
    if (session?.activeIndex === activeIndex) this.sessions.set(id, { ...session, lapsedAt: index });
    return this.activeIndexOf(id) === activeIndex;
  }

  /** The entry that has used a session last; 0 if there is no such session. */
  activeIndexOf(id: SessionId): LogIndex {
    return this.sessions.get(id)?.activeIndex ?? 0;
  }

  /** @param secret undefined for a session of a member. */
  find(id: SessionId, secret: string | undefined): Session | undefined {
    const session = this.sessions.get(id);
    return session?.remote?.secret === secret ? session : undefined;
  }

  /** The result of the entry that has opened a client's session; undefined if there is no such session. */
  openingOf({ secret, user }: RemoteOwner): LoggedResult<never> | undefined {
    for (const { id, remote, sessionTimeoutMs, maxResultsPerSession } of this.sessions.values())
      if (remote?.secret === secret && remote.user === user)
        return { type: "opened", session: id, sessionTimeoutMs, maxResultsPerSession };
    return undefined;
  }

  /** Opens a member's session for the entry at `index`. First evicts the least recently used ones to make room. */
  open(index: LogIndex, limits: SessionLimits): Session {
    for (const session of this.sessions.values()) {
      if (this.sessions.size - this.remoteSessions.size < limits.maxSessions) break;
      if (session.remote === null) this.expire(session, index, "evicted");
    }
    return this.add(index, limits, null);
  }

  /** Opens a client's session, or names the limit that it would exceed. A client must not end the session of another. */
  openRemote(index: LogIndex, limits: SessionLimits, remote: RemoteOwner): Session | keyof Capacity {
    const exceeded = this.remoteSessions.exceeded(remote.user);
    if (exceeded !== null) return exceeded;
    this.remoteSessions.add(remote.user);
    const maxResultsPerSession = Math.min(limits.maxResultsPerSession, MAX_REMOTE_RESULTS);
    return this.add(index, { ...limits, maxResultsPerSession }, remote);
  }

  /** True if the remote sessions of this user, or of all, have too many results. */
  isCrowdedFor(user: string): boolean {
    return this.remoteResults.exceeded(user) !== null;
  }

  /** True only if the table would answer the command itself, so that the inner machine never gets it. Changes nothing. */
  hasAnswerFor(command: NumberedCommand<unknown>): boolean {
    const { secret, user = "", key, lock } = metaOf(command) ?? {};
    const session = this.find(command.session, secret);
    if (session === undefined) return true;
    if (command.sequence <= session.ackedThrough || session.results.has(command.sequence)) return true;
    if (key !== undefined && this.keys.find(user, key.name) !== undefined) return true;
    if (key !== undefined && this.keys.exceeded(user, key.name, keyLimitOf(command)) !== null) return true;
    return lock !== undefined && !this.coordination.locks.isHeldBy(lock);
  }

  /** Decides whether the command of the entry at `index` is new. Also keeps the session alive, like `keepAlive`. */
  admit(command: NumberedCommand<unknown>, index: LogIndex, term: Term): CommandAdmission {
    const { sequence } = command;
    const session = this.touch(command.session, command.ackedThrough, index, metaOf(command)?.secret);
    if (session === null) return { kind: "noSession" };
    if (sequence <= session.ackedThrough) return { kind: "acknowledged" };
    const known = session.results.get(sequence);
    if (known !== undefined) return { kind: "again", result: known };
    if (sequence > session.ackedThrough + session.maxResultsPerSession) return { kind: "beyondWindow" };
    const { remote } = session;
    if (remote !== null) {
      const isFarAhead = sequence > session.ackedThrough + CROWDED_WINDOW;
      if (isFarAhead && isBounded(command) && this.isCrowdedFor(remote.user)) return { kind: "beyondWindow" };
      this.remoteResults.add(remote.user);
    }
    const result: CachedResult = { index, term, bytes: null };
    session.results.set(sequence, result);
    return { kind: "first", result, remote };
  }

  /** Gives the command that `admit` has just found to be new another result, because it will not be applied. */
  replaceResult(id: SessionId, sequence: number, result: CachedResult): void {
    const session = this.sessions.get(id);
    invariant(
      session?.generation === this.generation && session.results.get(sequence)?.bytes === null,
      () => `command ${sequence} of session ${id} is not new`,
    );
    session.results.set(sequence, result);
  }

  /** Keeps a session alive and deletes its acknowledged results. Returns false if the session does not exist. */
  keepAlive(id: SessionId, ackedThrough: number, index: LogIndex, secret?: string): boolean {
    return this.touch(id, ackedThrough, index, secret) !== null;
  }

  /**
   * Closes a session, if it exists.
   * @param mayBeExpiry true if the leader ends idle sessions in this way (see `TableWatch`). Changes only the event.
   */
  close(id: SessionId, index: LogIndex, secret?: string, mayBeExpiry = false): void {
    const session = this.find(id, secret);
    if (session === undefined) return;
    if (mayBeExpiry && this.time - session.lastActiveAt >= session.sessionTimeoutMs)
      return this.expire(session, index, "idle");
    this.remove(session);
    this.notify({ type: "SessionClosed", session: id, index });
  }

  /**
   * Returns the current state of the table. The view shares its `Session` objects with the table. `touch` copies a
   * shared session before changing it, so the view never changes.
   */
  view(): TableView<KeysView> {
    invariant(this.remoteBytes.isSettled, () => "a snapshot was taken in the middle of a batch");
    this.generation += 1;
    return {
      neededVersion: this.neededVersion,
      format: this.format,
      time: this.time,
      now: this.now,
      ...(this.head !== NO_HEAD && { head: this.head }),
      ...(this.hasJournal && { hasJournal: true }),
      sessions: [...this.sessions.values()],
      skippedFrom: this.skipped.knownFrom,
      entriesWithoutEffect: this.skipped.toArray(),
      ...this.coordination.view(),
      keys: this.keys.view(),
    };
  }

  private add(index: LogIndex, limits: SessionLimits, remote: RemoteOwner | null): Session {
    const { sessionTimeoutMs, maxResultsPerSession } = limits;
    const session: Session = {
      id: index,
      sessionTimeoutMs,
      maxResultsPerSession,
      lastActiveAt: this.time,
      activeIndex: this.format >= COORDINATION_FORMAT ? index : 0,
      lapsedAt: 0,
      remote,
      ackedThrough: 0,
      results: new Map(),
      generation: this.generation,
    };
    this.nextExpiryAt = Math.min(this.nextExpiryAt, this.time + sessionTimeoutMs);
    this.sessions.set(index, session);
    this.newest = null;
    this.notify({ type: "SessionOpened", session: index });
    return session;
  }

  private touch(id: SessionId, ackedThrough: number, index: LogIndex, secret: string | undefined): Session | null {
    const found = this.find(id, secret);
    if (found === undefined) return null;
    const session =
      found.generation === this.generation
        ? found
        : { ...found, results: new Map(found.results), generation: this.generation };
    session.lastActiveAt = this.time;
    if (this.format >= COORDINATION_FORMAT) session.activeIndex = index;
    if (ackedThrough > session.ackedThrough) this.acknowledge(session, ackedThrough);
    if (session !== this.newest) {
      this.sessions.delete(id);
      this.sessions.set(id, session);
      this.newest = session;
    }
    return session;
  }

  /**
   * Deletes the results up to and including `through`. For speed, loops over either the newly acknowledged sequence
   * numbers or the stored results, whichever are fewer.
   */
  private acknowledge(session: Session, through: number): void {
    const { results, ackedThrough } = session;
    session.ackedThrough = through;
    if (through - ackedThrough <= results.size) {
      for (let sequence = ackedThrough + 1; sequence <= through; sequence += 1) this.deleteResult(session, sequence);
    } else {
      for (const sequence of results.keys()) if (sequence <= through) this.deleteResult(session, sequence);
    }
  }

  private deleteResult({ results, remote }: Session, sequence: number): void {
    if (remote !== null) this.free(results.get(sequence), remote);
    results.delete(sequence);
  }

  private free(record: CachedResult | undefined, { user }: RemoteOwner): void {
    if (record === undefined) return;
    this.remoteResults.remove(user);
    this.remoteBytes.free(record, user);
  }

  private expire(
    session: Session,
    index: LogIndex,
    reason: "idle" | "evicted",
    idleMs = this.time - session.lastActiveAt,
  ): void {
    this.remove(session);
    this.notify({ type: "SessionExpired", session: session.id, index, reason, idleMs });
  }

  private remove({ id, remote, results }: Session): void {
    invariant(this.sessions.delete(id), () => `session ${id} has ended twice`);
    if (remote === null) return;
    this.remoteSessions.remove(remote.user);
    for (const record of results.values()) this.free(record, remote);
  }
}
