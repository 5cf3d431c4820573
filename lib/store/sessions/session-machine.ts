import { type Observable, Subject } from "rxjs";
import { refuseUnknownOptions, refuseWithout } from "../../base/check.js";
import { ByteReader } from "../../base/chunks.js";
import { passDatabase } from "../../base/database.js";
import { lendPrepare } from "../../base/deprecated.js";
import { ConfigError, type ConfigProblem, EncodingError, OutdatedError } from "../../base/errors.js";
import { checkCommandFormat, hasNewerFormat } from "../../base/formats.js";
import {
  type Codec,
  type Committed,
  isPromise,
  type MachineNotice,
  prepareCommand,
  type StateMachine,
  type Versioning,
} from "../../base/ports.js";
import type { LogIndex } from "../../core/entry.js";
import { commandVersions } from "./command-versions.js";
import { ResultEncoder } from "./result-encoder.js";
import { applyToSchedules } from "./schedule-table.js";
import { isCount, isSessionCommand, LIMITS, type SessionCommand, type SessionResult } from "./session-command.js";
import { type CachedResult, decodeTable, encodeTable, type SessionLimits, SessionTable } from "./session-table.js";

export const DEFAULT_SESSION_LIMITS: SessionLimits = Object.freeze({
  sessionTimeoutMs: 300_000,
  maxSessions: 10_000,
  maxResultsPerSession: 1_000,
});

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
  passDatabase(machine, wrapped);
  // If `machine` has no `query` method, the new state machine must have no `query` method either.
  return machine.query === undefined ? wrapped : Object.assign(wrapped, { query: machine.query.bind(machine) });
}

/**
 * Says where the result of a log entry comes from. `judge` decides this before the inner (wrapped) state machine
 * applies the batch. The verdict is already the `SessionResult`, except for a new command and for a retry.
 */
type Verdict<R> =
  | SessionResult<R>
  | typeof FIRST
  /** The command is a retry. `record` holds the result of the original command. */
  | { readonly type: "again"; readonly record: CachedResult };

/** The command is new, and is the next one in the inner machine's batch. */
const FIRST = { type: "first" } as const;

/** The new commands of a batch, and for each the record that saves its result for retries; null without a session. */
interface InnerBatch<C> {
  readonly entries: Committed<C>[];
  readonly records: (CachedResult | null)[];
}

class MachineWithSessions<C, R, Q, A> implements SessionMachine<C, R, Q, A> {
  readonly notices: Observable<MachineNotice>;
  readonly versioning: Versioning<SessionCommand<C>>;
  private readonly noticed = new Subject<MachineNotice>();
  private readonly resultEncoder: ResultEncoder<R>;
  private table: SessionTable;

  constructor(
    private readonly machine: StateMachine<C, R, Q, A>,
    private readonly resultCodec: Codec<R>,
    private readonly limits: SessionLimits,
    private readonly version: number,
    private readonly stampOf: ((command: C) => number) | null,
  ) {
    this.versioning = { version, neededFor: (command) => this.neededFor(command) };
    this.resultEncoder = new ResultEncoder(resultCodec);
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
    const inner = prepareCommand(machine, command.command);
    const prepared = Object.is(inner, command.command) ? command : { ...command, command: inner };
    return version === versionOf(prepared) ? prepared : { ...prepared, version };
  }

  apply(
    batch: readonly Committed<SessionCommand<C>>[],
  ): readonly SessionResult<R>[] | Promise<readonly SessionResult<R>[]> {
    for (const { index, command } of batch) {
      checkCommandFormat(command, index);
      // The version of a malformed command does not count. Testing that last spares the usual command a second check.
      if (versionOf(command) > this.version && isSessionCommand(command))
        throw new OutdatedError(this.version, versionOf(command), index);
    }
    const inner: InnerBatch<C> = { entries: [], records: [] };
    const verdicts = batch.map((entry) => this.judge(entry, inner));
    if (inner.entries.length === 0) return this.conclude(verdicts, inner, []);
    const results = this.machine.apply(inner.entries);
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
  private judge(entry: Committed<SessionCommand<C>>, inner: InnerBatch<C>): Verdict<R> {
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
        inner.entries.push(innerEntry(entry, command, table.format));
        inner.records.push(null);
        return FIRST;
      case "command": {
        const admission = table.admit(command.session, command.sequence, command.ackedThrough, index, term);
        if (admission.kind === "first") {
          inner.entries.push(innerEntry(entry, command, table.format));
          inner.records.push(admission.result);
          return FIRST;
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
    { entries, records }: InnerBatch<C>,
    results: readonly R[],
  ): SessionResult<R>[] {
    if (results.length !== entries.length) {
      throw new Error(
        `the state machine returned ${results.length} results for ${entries.length} commands; \`apply\` must return one result for each command, in order`,
      );
    }
    let position = 0;
    return verdicts.map((verdict): SessionResult<R> => {
      if (verdict.type === "again") return this.repeat(verdict.record);
      if (verdict.type !== "first") return verdict;
      const { index, term } = entries[position] as Committed<C>;
      const record = records[position];
      const value = results[position] as R; // there is one result for each command, as checked above
      position += 1;
      if (record) record.bytes = this.resultEncoder.encode(value);
      return { type: "applied", index, term, value };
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
  const { type } = command;
  return type === "command" || type === "keepAlive" || type === "openSession" || type === "closeSession";
}

/** The version that a command claims to need. The command may be malformed. */
function versionOf(command: unknown): number {
  const { type, version } = (command ?? {}) as { readonly type?: unknown; readonly version?: unknown };
  return typeof version === "number" && (type === "command" || type === "plain") ? version : 0;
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
