import { type Observable, Subject } from "rxjs";
import { refuseUnknownOptions, refuseWithout } from "../../base/check.js";
import { ByteReader } from "../../base/chunks.js";
import { lendPrepare } from "../../base/deprecated.js";
import { ConfigError, type ConfigProblem, EncodingError, OutdatedError } from "../../base/errors.js";
import { checkCommandFormat, hasNewerFormat } from "../../base/formats.js";
import {
  type Codec,
  type Committed,
  encodeToBytes,
  isPromise,
  type MachineNotice,
  prepareCommand,
  type StateMachine,
  type Versioning,
} from "../../base/ports.js";
import type { LogIndex, Term } from "../../core/entry.js";
import { FORMAT } from "../../core/versions.js";
import { commandVersions } from "./command-versions.js";
import { applyToSchedules, isScheduleName, type ScheduleCommand, type ScheduleProgress } from "./schedule-table.js";
import { type CachedResult, decodeTable, encodeTable, type SessionLimits, SessionTable } from "./session-table.js";

export const DEFAULT_SESSION_LIMITS: SessionLimits = Object.freeze({
  sessionTimeoutMs: 300_000,
  maxSessions: 10_000,
  maxResultsPerSession: 1_000,
});

const LIMITS = ["sessionTimeoutMs", "maxSessions", "maxResultsPerSession"] as const;

export interface SessionMachineOptions<R, C = never> extends Partial<SessionLimits> {
  /**
   * Turns the results of commands into bytes and back. The cluster stores each result in case its command is retried.
   * Snapshots contain the stored results.
   */
  readonly resultCodec: Codec<R>;
  /**
   * The version of the state machine, a whole number. When a node reaches a command with a higher version than its own,
   * it stops applying entries and reports an `OutdatedError`. Default 0.
   */
  readonly version?: number;
  /**
   * Returns the lowest `version` that applies a command correctly. `propose` waits until every member has that version.
   * Without this function, every command gets this node's `version`, and nothing waits.
   */
  readonly versionOf?: ((command: C) => number) | undefined;
}

/** A state machine that `withSessions` has extended with client sessions. */
export interface SessionMachine<C, R, Q = never, A = never> extends StateMachine<
  SessionCommand<C>,
  SessionResult<R>,
  Q,
  A
> {
  readonly notices: Observable<MachineNotice>;
  /** If you wrap this machine, your wrapper must forward this, too. Otherwise nothing waits for a new version. */
  readonly versioning?: Versioning<SessionCommand<C>>;
  /**
   * Adds this node's session limits to an `openSession` command, and this node's `version` to a `command` or `plain`
   * command. If you wrap this machine, your wrapper must forward calls to `prepare`.
   */
  prepare(command: SessionCommand<C>): SessionCommand<C>;
  /**
   * The lowest index for which `hasEffect` is reliable. The machine remembers only the latest retries and refused
   * commands. For a lower index, `hasEffect` always returns true.
   */
  readonly effectsKnownFrom: LogIndex;
  /**
   * True if the command of the entry at `index` was passed to the wrapped state machine. False if the command was a
   * retry or was refused. Call this only for applied entries whose command has the type `command` or `plain`.
   */
  hasEffect(index: LogIndex): boolean;
}

/**
 * Adds client sessions with exactly-once semantics to a state machine (thesis §6.3). A client that gets no answer
 * proposes its command again, so the log may contain the command several times. Only the first of these entries is
 * applied. The later entries return the stored result of the first. Sessions and results are part of the replicated
 * state, so they survive restarts and are included in snapshots.
 *
 * The state machine stays deterministic, because it takes the time from the commands and not from a clock. Clients open
 * a session with `openSession`. The returned state machine also stores the progress of `onSchedule` jobs.
 *
 * @throws {ConfigError} if a limit is out of range.
 * @example
 * const stateMachine = withSessions(bank, { resultCodec: msgpackCodec() });
 * const node = createRaftNode({ ...options, stateMachine });
 * await node.start();
 * const session = await openSession(node);
 * await session.propose({ type: 'transfer', amount: 5 }); // applied once, however often the leader fails
 */
export function withSessions<C, R, Q = never, A = never>(
  machine: StateMachine<C, R, Q, A>,
  options: SessionMachineOptions<R, C>,
): SessionMachine<C, R, Q, A> {
  refuseWithout("apply", "machine", machine, "a state machine");
  refuseUnknownOptions(options, ["resultCodec", "version", "versionOf", ...Object.keys(DEFAULT_SESSION_LIMITS)]);
  const { resultCodec, version = 0 } = options;
  if (!isCount(version))
    throw new ConfigError([{ option: "version", value: version, allowed: "a whole number from 0" }]);
  const stampOf = commandVersions(version, options.versionOf);
  const wrapped = new MachineWithSessions(machine, resultCodec, checkedLimits(options), version, stampOf);
  // If `machine` has no `query` method, the new state machine must have no `query` method either.
  return machine.query === undefined ? wrapped : Object.assign(wrapped, { query: machine.query.bind(machine) });
}

/**
 * Says where the result of a log entry comes from. `judge` decides this before the inner (wrapped) state machine
 * applies the batch. The verdict is already the `SessionResult`, except for a new command and for a retry.
 */
type Verdict<R> =
  | SessionResult<R>
  /**
   * The command is new, and is at `position` in the inner machine's batch. Its result will be saved in `record` for
   * retries. A command without a session has a null `record`.
   */
  | {
      readonly type: "first";
      readonly entry: Committed<unknown>;
      readonly record: CachedResult | null;
      readonly position: number;
    }
  /** The command is a retry. `record` holds the result of the original command. */
  | { readonly type: "again"; readonly record: CachedResult };

class MachineWithSessions<C, R, Q, A> implements SessionMachine<C, R, Q, A> {
  readonly notices: Observable<MachineNotice>;
  readonly versioning: Versioning<SessionCommand<C>>;
  private readonly noticed = new Subject<MachineNotice>();
  private table: SessionTable;

  constructor(
    private readonly machine: StateMachine<C, R, Q, A>,
    private readonly resultCodec: Codec<R>,
    private readonly limits: SessionLimits,
    private readonly version: number,
    private readonly stampOf: ((command: C) => number) | null,
  ) {
    this.versioning = { version, neededFor: (command) => this.neededFor(command) };
    this.notices = this.noticed.asObservable();
    lendPrepare<SessionCommand<C>>(this.notices, (command) =>
      isSessionCommand(command) && command.type === "openSession" ? this.prepare(command) : command,
    );
    this.table = this.emptyTable();
  }

  get effectsKnownFrom(): LogIndex {
    return this.table.skipped.knownFrom;
  }

  hasEffect(index: LogIndex): boolean {
    return !this.table.skipped.has(index);
  }

  prepare(command: SessionCommand<C>): SessionCommand<C> {
    const { limits, machine } = this;
    if (hasNewerFormat(command))
      throw new EncodingError("the command has a `format` that would stop every node; leave this field to rxraft");
    if (!isSessionCommand(command)) return command;
    if (command.type === "openSession") return { ...command, ...limits };
    if (!("command" in command)) return command;
    const version = this.stampOf?.(command.command) ?? this.version;
    const prepared = { ...command, command: prepareCommand(machine, command.command) };
    return version === versionOf(prepared) ? prepared : { ...prepared, version };
  }

  apply(
    batch: readonly Committed<SessionCommand<C>>[],
  ): readonly SessionResult<R>[] | Promise<readonly SessionResult<R>[]> {
    for (const { index, command } of batch) {
      checkCommandFormat(command, index);
      if (versionOf(command) > this.version) throw new OutdatedError(this.version, versionOf(command), index);
    }
    const inner: Committed<C>[] = [];
    const verdicts = batch.map((entry) => this.judge(entry, inner));
    if (inner.length === 0) return this.conclude(verdicts, inner, []);
    const results = this.machine.apply(inner);
    if (isPromise(results)) return results.then((late) => this.conclude(verdicts, inner, late));
    return this.conclude(verdicts, inner, results);
  }

  snapshot(): AsyncIterable<Uint8Array> {
    // The session table and the inner machine's state are captured now, not when the first chunk is read, because later
    // commands must not change the snapshot.
    const view = this.table.view();
    const machine = this.machine.snapshot();
    return (async function* () {
      yield* encodeTable(view);
      yield* machine;
    })();
  }

  /**
   * @throws {Error} if the chunks are not a snapshot of a state machine with sessions. The sessions then stay
   * unchanged.
   */
  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const reader = new ByteReader(chunks);
    try {
      const view = await decodeTable(reader);
      if (view.neededVersion > this.version) throw new OutdatedError(this.version, view.neededVersion, null);
      await this.machine.restore(reader.rest());
      this.table = new SessionTable((notice) => this.noticed.next(notice), view);
    } finally {
      await reader.close();
    }
  }

  reset(): void | Promise<void> {
    this.table = this.emptyTable();
    return this.machine.reset();
  }

  /** A version that an applied command has used needs no agreement: an older member has stopped at that command. */
  private neededFor(command: SessionCommand<C>): number {
    if (this.stampOf === null || !isSessionCommand(command) || !("command" in command)) return 0;
    const version = this.stampOf(command.command);
    return version > this.table.neededVersion ? version : 0;
  }

  /**
   * Applies the next entry of the log to the sessions. If the entry has a new command for the inner machine, adds the
   * command to `inner`, the batch that the inner machine will apply.
   */
  private judge(entry: Committed<SessionCommand<C>>, inner: Committed<C>[]): Verdict<R> {
    const { table } = this;
    const { index, term, command } = entry;
    if (!isSessionCommand(command)) return this.refuse(index, "malformed"); // a client may have sent anything
    table.neededVersion = Math.max(table.neededVersion, versionOf(command));
    if (command.type === "command" && command.format === 1) table.format = 1;
    if (hasTime(command)) table.advanceTime(command.wallTime, index);
    switch (command.type) {
      case "openSession": {
        const limits = checkedLimits(command);
        const { sessionTimeoutMs, maxResultsPerSession } = limits;
        return { type: "opened", session: table.open(index, limits), sessionTimeoutMs, maxResultsPerSession };
      }
      case "keepAlive":
        return table.keepAlive(command.session, command.ackedThrough)
          ? { type: "kept" }
          : { type: "refused", reason: "noSession" };
      case "closeSession":
        table.close(command.session, index);
        return { type: "closed" };
      case "plain":
        inner.push(innerEntry(entry, command, table.format));
        return { type: "first", entry, record: null, position: inner.length - 1 };
      case "command": {
        const admission = table.admit(command.session, command.sequence, command.ackedThrough, index, term);
        if (admission.kind === "first") {
          inner.push(innerEntry(entry, command, table.format));
          return { type: "first", entry, record: admission.result, position: inner.length - 1 };
        }
        if (admission.kind !== "again") return this.refuse(index, admission.kind);
        table.skipped.add(index);
        return { type: "again", record: admission.result };
      }
      case "openSchedule":
      case "startSlot":
      case "finishSlot":
        return { type: "schedule", ...applyToSchedules(table.schedules, command, term) };
      default:
        return command satisfies never;
    }
  }

  private refuse(
    index: LogIndex,
    reason: "noSession" | "acknowledged" | "beyondWindow" | "malformed",
  ): SessionResult<R> {
    this.table.skipped.add(index);
    return { type: "refused", reason };
  }

  /** Turns every verdict into a result, after the inner machine has applied its batch. */
  private conclude(
    verdicts: readonly Verdict<R>[],
    inner: readonly Committed<C>[],
    results: readonly R[],
  ): SessionResult<R>[] {
    if (results.length !== inner.length) {
      throw new Error(
        `the state machine returned ${results.length} results for ${inner.length} commands; \`apply\` must return one result for each command, in order`,
      );
    }
    return verdicts.map((verdict): SessionResult<R> => {
      if (verdict.type === "again") return this.repeat(verdict.record);
      if (verdict.type !== "first") return verdict;
      const { record, entry, position } = verdict;
      const value = results[position] as R; // there is one result for each command, as checked above
      if (record !== null) record.bytes = this.encode(value);
      return { type: "applied", index: entry.index, term: entry.term, value };
    });
  }

  /**
   * Returns the stored result of a command that was applied before. The table stores results as bytes, so that no
   * caller can change them.
   */
  private repeat({ index, term, bytes }: CachedResult): SessionResult<R> {
    try {
      if (bytes !== null) return { type: "applied", index, term, value: this.resultCodec.decode(bytes) };
    } catch {
      // The codec can't decode its own output, so the result is lost. The replicas stay consistent, because decoding
      // fails on all of them.
    }
    return { type: "refused", reason: "resultLost" };
  }

  /**
   * Encodes a result for the table. Returns null if encoding fails. The replicas stay consistent, because encoding
   * fails on all of them. Copies the bytes, because the codec may return a view that would keep a large buffer alive.
   */
  private encode(value: R): Uint8Array | null {
    try {
      return new Uint8Array(encodeToBytes(this.resultCodec, value));
    } catch {
      return null;
    }
  }

  private emptyTable(): SessionTable {
    return new SessionTable((notice) => this.noticed.next(notice));
  }
}

function innerEntry<C>(
  { index, term }: Committed<unknown>,
  { command, isUnchecked }: Extract<SessionCommand<C>, { type: "command" | "plain" }>,
  format: number,
): Committed<C> {
  const entry = format === 0 ? { index, term, command } : { index, term, command, format };
  return isUnchecked === true ? { ...entry, isUnchecked } : entry;
}

function hasTime<C>(command: SessionCommand<C>): command is Extract<SessionCommand<C>, { wallTime: number }> {
  return FIELDS[command.type][0] === "wallTime";
}

function versionOf(command: unknown): number {
  return isSessionCommand(command) && (command.type === "command" || command.type === "plain")
    ? (command.version ?? 0)
    : 0;
}

function checkedLimits(options: Partial<SessionLimits>): SessionLimits {
  const limits = { ...DEFAULT_SESSION_LIMITS };
  const problems: ConfigProblem[] = [];
  for (const option of LIMITS) {
    const value: unknown = options[option];
    if (value === undefined) continue;
    if (Number.isSafeInteger(value) && (value as number) >= 1) Object.assign(limits, { [option]: value });
    else problems.push({ option, value, allowed: "a whole number of at least 1" });
  }
  if (problems.length > 0) throw new ConfigError(problems);
  return limits;
}

/** The log index of the entry that opened the session. It is unique in the cluster. */
export type SessionId = LogIndex;

/**
 * A command of a state machine with sessions. `wallTime` is the proposer's time, ms since 1970. To decide when sessions
 * expire, the state machine treats the highest `wallTime` in the log as the current time. The proposing node fills in
 * the `SessionLimits` and the `version` (see `prepare`).
 */
export type SessionCommand<C> =
  | ({ readonly type: "openSession"; readonly wallTime: number } & Partial<SessionLimits>)
  | {
      readonly type: "command";
      readonly session: SessionId;
      /** The client numbers the commands of a session from 1. A retry has the same number as the first attempt. */
      readonly sequence: number;
      /**
       * The client no longer needs the results up to and including this sequence number, so the cluster deletes them.
       */
      readonly ackedThrough: number;
      readonly wallTime: number;
      readonly version?: number;
      /**
       * The format of rxraft by whose rules this command and all later ones are applied.
       * @internal
       */
      readonly format?: 1;
      /** @internal */
      readonly isUnchecked?: true;
      readonly command: C;
    }
  | {
      readonly type: "keepAlive";
      readonly session: SessionId;
      readonly ackedThrough: number;
      readonly wallTime: number;
    }
  | { readonly type: "closeSession"; readonly session: SessionId; readonly wallTime: number }
  /** A command without a session. If the log contains the command twice, it is applied twice. */
  | {
      readonly type: "plain";
      readonly version?: number;
      /** @internal */
      readonly isUnchecked?: true;
      readonly command: C;
    }
  | ScheduleCommand;

/** The result of a session command. */
export type SessionResult<R> =
  | {
      readonly type: "opened";
      readonly session: SessionId;
      readonly sessionTimeoutMs: number;
      /** A command is refused if its `sequence` exceeds `ackedThrough` by more than this number. */
      readonly maxResultsPerSession: number;
    }
  /** The command was applied. A retry returns the index, term and result of the first entry with this command. */
  | { readonly type: "applied"; readonly index: LogIndex; readonly term: Term; readonly value: R }
  | ({ readonly type: "schedule" } & ScheduleProgress)
  | { readonly type: "kept" }
  | { readonly type: "closed" }
  | { readonly type: "refused"; readonly reason: SessionRefusal };

/**
 * Why a command was refused:
 * - `noSession`: the session has expired, was closed or was never opened.
 * - `acknowledged`: the client has reported with `ackedThrough` that it no longer needs this command's result, so the
 *   result was deleted.
 * - `beyondWindow`: `sequence` is greater than `ackedThrough` by more than `maxResultsPerSession`.
 * - `malformed`: the command is not a valid `SessionCommand`.
 * - `resultLost`: the command was applied, but `resultCodec` can't encode or decode its result, so a retry can't return
 *   the result.
 */
export type SessionRefusal = "noSession" | "acknowledged" | "beyondWindow" | "malformed" | "resultLost";

/**
 * True if a decoded value is a session command. The check is deterministic, so all nodes agree.
 */
export function isSessionCommand(value: unknown): value is SessionCommand<unknown> {
  if (typeof value !== "object" || value === null) return false;
  const command = value as Readonly<Record<string, unknown>>;
  switch (command["type"] as SessionCommand<unknown>["type"]) {
    case "openSession":
      return (
        isTime(command["wallTime"]) && LIMITS.every((name) => isOptionalCount(command[name]) && command[name] !== 0)
      );
    case "command":
      return (
        isCount(command["session"]) &&
        isCount(command["sequence"]) &&
        command["sequence"] !== 0 &&
        isCount(command["ackedThrough"]) &&
        isTime(command["wallTime"]) &&
        isOptionalCount(command["version"]) &&
        "command" in command
      );
    case "keepAlive":
      return isCount(command["session"]) && isCount(command["ackedThrough"]) && isTime(command["wallTime"]);
    case "closeSession":
      return isCount(command["session"]) && isTime(command["wallTime"]);
    case "plain":
      return isOptionalCount(command["version"]) && "command" in command;
    case "openSchedule":
    case "finishSlot":
      return isScheduleName(command["name"]) && isCount(command["slot"]);
    case "startSlot":
      return isScheduleName(command["name"]) && FIELDS.startSlot.every((field) => isCount(command[field]));
    default:
      return false;
  }
}

function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}

function isOptionalCount(value: unknown): boolean {
  return value === undefined || isCount(value);
}

function isTime(value: unknown): value is number {
  return typeof value === "number" && Number.isFinite(value) && value >= 0;
}

/*
 * A session command as bytes, big-endian. The first byte is the type. The other numbers are float64, which is exact for
 * whole numbers up to 2^53. NaN stands for a missing number:
 *
 *   openSession   1  wallTime  sessionTimeoutMs  maxSessions  maxResultsPerSession
 *   command       2  wallTime  session  ackedThrough  sequence  version  command…
 *   keepAlive     3  wallTime  session  ackedThrough
 *   closeSession  4  wallTime  session
 *   plain         5  version  command…
 *   openSchedule  6  slot  name…
 *   startSlot     7  slot  attempt  term  name…
 *   finishSlot    8  slot  name…
 *   command       9  like 2, with `format` 1
 *
 * A `command` or `plain` with `isUnchecked` (see `Committed`) adds 128 to its first byte. A build that doesn't know the
 * mark can't decode such an entry, so it stops instead of applying the action by other rules.
 */
export const UNCHECKED = 128;
const KINDS = [
  "openSession",
  "command",
  "keepAlive",
  "closeSession",
  "plain",
  "openSchedule",
  "startSlot",
  "finishSlot",
  "command",
] as const;
const COMMAND_OF_FORMAT_1 = 9;
const FIELDS = {
  openSession: ["wallTime", ...LIMITS],
  command: ["wallTime", "session", "ackedThrough", "sequence", "version"],
  keepAlive: ["wallTime", "session", "ackedThrough"],
  closeSession: ["wallTime", "session"],
  plain: ["version"],
  openSchedule: ["slot"],
  startSlot: ["slot", "attempt", "term"],
  finishSlot: ["slot"],
} as const;

/**
 * Creates a codec for session commands from the codec of your own commands. Use it as the node's `commandCodec` if the
 * state machine was created with `withSessions`. You don't need `sessionCodec` if your commands use the default codec,
 * because `msgpackCodec` can encode session commands itself.
 * @param version the `version` option of `withSessions`. If a command has a higher version, `inner.decode` may not know
 * its format, so the codec leaves the field `command` undefined. Default: all commands are decoded.
 */
export function sessionCodec<C>(inner: Codec<C>, version = Infinity): Codec<SessionCommand<C>> {
  return {
    encode(command) {
      // Keep invalid commands out of the log. `decode` would throw for an invalid entry and so stop every node. A
      // restart would not help, because the entry stays in the log.
      if (!isSessionCommand(command))
        throw new EncodingError(
          "the value is not a valid session command; pass an action to store.dispatch(), or a command to a session's propose()",
        );
      const fields: readonly string[] = FIELDS[command.type];
      const payload = payloadOf(command, inner);
      const headBytes = 1 + 8 * fields.length;
      const bytes = new Uint8Array(headBytes + (payload?.length ?? 0));
      const view = new DataView(bytes.buffer);
      const isUnchecked = "command" in command && command.isUnchecked === true;
      const hasFormat = command.type === "command" && command.format === 1;
      bytes[0] = (hasFormat ? COMMAND_OF_FORMAT_1 : 1 + KINDS.indexOf(command.type)) + (isUnchecked ? UNCHECKED : 0);
      fields.forEach((field, i) =>
        view.setFloat64(1 + 8 * i, (command as unknown as Readonly<Record<string, number>>)[field] ?? NaN),
      );
      if (payload !== null) bytes.set(payload, headBytes);
      return bytes;
    },
    decode(bytes) {
      const first = bytes[0] ?? 0;
      const type = KINDS[(first % UNCHECKED) - 1];
      if (type === undefined && first > 0) {
        const cause = new OutdatedError(FORMAT, FORMAT + 1, null, "the command");
        throw new EncodingError("the bytes are not a session command that this rxraft knows", { cause });
      }
      const fields: readonly string[] = type === undefined ? [] : FIELDS[type];
      const headBytes = 1 + 8 * fields.length;
      const hasPayload = type === "command" || type === "plain";
      const hasName = fields[0] === "slot";
      if (type === undefined || bytes.length < headBytes || (!hasPayload && !hasName && bytes.length > headBytes))
        throw new EncodingError("the bytes are not a session command");
      const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
      const command: Record<string, unknown> = { type };
      fields.forEach((field, i) => {
        const value = view.getFloat64(1 + 8 * i);
        if (!Number.isNaN(value)) command[field] = value;
      });
      if (first > UNCHECKED && !hasPayload) throw new EncodingError("the bytes are not a session command");
      if (first > UNCHECKED) command["isUnchecked"] = true;
      if (first % UNCHECKED === COMMAND_OF_FORMAT_1) command["format"] = 1;
      if (hasName) command["name"] = new TextDecoder().decode(bytes.subarray(headBytes));
      const isNewer = Number(command["version"]) > version;
      if (hasPayload) command["command"] = isNewer ? undefined : inner.decode(bytes.subarray(headBytes));
      if (!isSessionCommand(command)) throw new EncodingError("a field of this session command is out of range");
      return command as SessionCommand<C>;
    },
  };
}

/** Returns the bytes that follow the numeric fields; null if this type of command has none. */
function payloadOf<C>(command: SessionCommand<C>, inner: Codec<C>): Uint8Array | null {
  switch (command.type) {
    case "command":
    case "plain":
      return encodeToBytes(inner, command.command);
    case "openSchedule":
    case "startSlot":
    case "finishSlot":
      return new TextEncoder().encode(command.name);
    case "openSession":
    case "keepAlive":
    case "closeSession":
      return null;
  }
}
