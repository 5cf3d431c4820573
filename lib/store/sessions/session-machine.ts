import { type Observable, Subject } from "rxjs";
import { hasMethod } from "../../base/abilities.js";
import { refuseUnknownOptions, refuseWithout } from "../../base/check.js";
import { ByteReader } from "../../base/chunks.js";
import { attachCompanion, type CommandGate, type CommandPath, OWN_MACHINE } from "../../base/companion.js";
import { passComparable } from "../../base/comparable.js";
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
import { isOwnCodec } from "../../codec/index.js";
import { PROTOTYPE_FORMAT } from "../../codec/prototypes.js";
import type { DeskNode } from "../../coordination/desk.js";
import { COORDINATION_FORMAT, isCount } from "../../coordination/fields.js";
import type { LogIndex } from "../../core/entry.js";
import { EVOLUTION_FORMAT, type StateChange } from "../evolution/changes.js";
import { Evolution } from "../evolution/evolution.js";
import { type StewardedNode, StoreSteward } from "../evolution/steward.js";
import type { Evolving, StoreEntry } from "../replicated-machine.js";
import { asProposed } from "./command-view.js";
import { commandVersions } from "./command-versions.js";
import { ResultEncoder } from "./result-encoder.js";
import {
  isCoordinated,
  isSessionCommand,
  LIMITS,
  type LoggedCommand,
  type LoggedResult,
  type NumberedCommand,
  type SessionCommand,
  type SessionResult,
  termsOf,
} from "./session-command.js";
import { TableWatch } from "./table-watch.js";
import { type CachedResult, type SessionLimits, SessionTable } from "./session-table.js";
import { decodeTable, encodeTable } from "./table-codec.js";
import type { Terms } from "./terms.js";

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
 * The state machine stays deterministic, because only entries end a session. Clients open a session with
 * `openSession`. The returned state machine also stores locks, and the progress of `onSchedule` jobs.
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
  passComparable(machine, wrapped);
  // If `machine` has no `query` method, the new state machine must have no `query` method either.
  return machine.query === undefined ? wrapped : Object.assign(wrapped, { query: machine.query.bind(machine) });
}

/**
 * Says where the result of a log entry comes from. `judge` decides this before the inner (wrapped) state machine
 * applies the batch. The verdict is already the `SessionResult`, except for a new command and for a retry.
 */
type Verdict<R> =
  | LoggedResult<R>
  | typeof FIRST
  /** The command is a retry, or its key is known. `record` holds the result of the original command. */
  | { readonly type: "again"; readonly record: CachedResult; readonly hasKey: boolean };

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
  private readonly watch = new TableWatch(() => this.table);
  private table: SessionTable;
  /** The inner machine, if it is that of a store. */
  private readonly store: Evolving | null;

  constructor(
    private readonly machine: StateMachine<C, R, Q, A>,
    private readonly resultCodec: Codec<R>,
    private readonly limits: SessionLimits,
    private readonly version: number,
    private readonly stampOf: ((command: C) => number) | null,
  ) {
    this.store =
      (machine as Partial<Evolving>).evolution instanceof Evolution ? (machine as unknown as Evolving) : null;
    this.versioning = { version, neededFor: (command) => this.neededFor(command) };
    this.resultEncoder = new ResultEncoder(resultCodec);
    this.notices = this.noticed.asObservable();
    lendPrepare<SessionCommand<C>>(this.notices, (command) =>
      isSessionCommand(command) && command.type === "openSession" ? this.prepare(command) : command,
    );
    attachCompanion(this.notices, (node: DeskNode & StewardedNode, path) => {
      this.watch.openDesk(node, this.isWrappedIn(path));
      return { commandView: asProposed, gate: this.gateOf(node, path) };
    });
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
    this.watch.publish();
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
      this.store?.evolution.expectSnapshot(view.neededVersion);
      await this.machine.restore(reader.rest());
      this.table = new SessionTable((notice) => this.noticed.next(notice), view);
      this.watch.publishAll();
    } finally {
      await reader.close();
    }
  }

  reset(): void | Promise<void> {
    this.table = this.emptyTable();
    return this.machine.reset();
  }

  /** True if code of the application sees the session commands: a wrapper, a replaced method, or a codec. */
  private isWrappedIn({ stateMachine, commandCodec }: CommandPath): boolean {
    const isBare = stateMachine === this && !Object.hasOwn(this, "apply") && !Object.hasOwn(this, "prepare");
    return !(isBare || OWN_MACHINE in stateMachine) || !isOwnCodec(commandCodec);
  }

  /** Gives the node of a store its steward. Sessions wait for `initial` too, so that their actions keep their order. */
  private gateOf(node: StewardedNode, { commandCodec }: CommandPath): CommandGate | null {
    if (this.store?.evolution.isLogged !== true) return null;
    const steward = new StoreSteward(node, this.store, commandCodec);
    const neededBy = (command: unknown): number | null => {
      if (!isSessionCommand(command)) return null;
      if (!("command" in command)) return command.type === "openSession" ? 0 : null;
      return this.stampOf?.(command.command as C) ?? this.version;
    };
    return {
      holds(command) {
        const version = steward.mayHold ? neededBy(command) : null;
        return version !== null && steward.holds(version);
      },
      whenOpen: (command, limits) => steward.whenAllowed(neededBy(command) ?? 0, limits),
      afterUpgrade: (limits) => steward.whenLogged(limits),
    };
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
    const { table, watch } = this;
    const { index, term } = entry;
    const command = entry.command as LoggedCommand<C>;
    if (!isSessionCommand(command)) return this.refuse(index, "malformed"); // a client may have sent anything
    table.neededVersion = Math.max(table.neededVersion, versionOf(command));
    if (formatOf(command) > table.format) {
      table.format = formatOf(command);
      watch.haveSessionsChanged = true;
    }
    if (hasTime(command)) table.advanceTime(command.wallTime, index);
    switch (command.type) {
      case "command":
        return this.judgeNumbered(entry, command, inner);
      case "plain":
        return this.pass(entry, command, null, inner);
      case "openSession":
        watch.haveSessionsChanged = true;
        return this.open(index, checkedLimits(command), termsOf(command));
      case "keepAlive":
        return table.keepAlive(command.session, command.ackedThrough, index)
          ? { type: "kept" }
          : { type: "refused", reason: "noSession" };
      case "closeSession":
        table.close(command.session, index, termsOf(command)?.secret, watch.isWrapped);
        return { type: "closed" };
      case "expire":
        for (const [session, activeIndex] of command.sessions) table.expireIdle(session, activeIndex, index);
        if (command.minute !== undefined) table.keys.endMinute(command.minute);
        return { type: "expired" };
      case "locks":
      case "slots":
        watch.haveLocksChanged ||= command.type === "locks";
        return table.coordination.apply(command, index);
      case "openSchedule":
      case "startSlot":
      case "finishSlot":
        return { type: "schedule", ...table.coordination.applyOfLeader(command, term) };
      case "initial":
      case "migrate":
        return this.passChange(entry, command, inner);
      default:
        return command satisfies never;
    }
  }

  private open(index: LogIndex, limits: SessionLimits, { secret, user = "" }: Terms = {}): LoggedResult<R> {
    const { table } = this;
    const opened = secret === undefined ? table.open(index, limits) : table.openRemote(index, limits, { secret, user });
    if (typeof opened === "string")
      return { type: "refused", reason: opened === "all" ? "sessions" : "sessionsOfUser" };
    const { id: session, sessionTimeoutMs, maxResultsPerSession } = opened;
    return { type: "opened", session, sessionTimeoutMs, maxResultsPerSession };
  }

  private judgeNumbered(entry: Committed<unknown>, command: NumberedCommand<C>, inner: InnerBatch<C>): Verdict<R> {
    const { table } = this;
    const { index, term } = entry;
    const terms = termsOf(command);
    const admission = table.admit(command.session, command.sequence, command.ackedThrough, index, term, terms?.secret);
    if (admission.kind !== "first" && admission.kind !== "again") return this.refuse(index, admission.kind);
    let record = admission.result;
    if (admission.kind === "first") {
      const instead = terms === undefined ? null : this.weigh(terms, record);
      if (instead === null) return this.pass(entry, command, record, inner);
      table.replaceResult(command.session, command.sequence, (record = instead));
    }
    table.skipped.add(index);
    return { type: "again", record, hasKey: terms?.key !== undefined };
  }

  /**
   * Returns the result that a new command gets instead of being applied; null if its terms are met. A known key comes
   * first: its action has taken effect, even if the lock has been lost since.
   */
  private weigh({ user = "", key, lock }: Terms, record: CachedResult): CachedResult | null {
    const { keys, coordination } = this.table;
    const known = key && keys.find(user, key.name);
    if (known !== undefined) return known.hash === key?.hash ? known.result : { ...record, refusal: "keyReused" };
    if (lock !== undefined && !coordination.locks.isHeldBy(lock)) return { ...record, refusal: "lockLost" };
    if (key === undefined) return null;
    this.watch.haveSessionsChanged = true;
    const exceeded = keys.add(user, key, record);
    return exceeded === null ? null : { ...record, refusal: exceeded === "all" ? "keys" : "keysOfUser" };
  }

  private pass(
    { index, term }: Committed<unknown>,
    logged: Extract<SessionCommand<C>, { type: "command" | "plain" }>,
    record: CachedResult | null,
    inner: InnerBatch<C>,
  ): typeof FIRST {
    // Only the machine of a store has rules that depend on the format.
    const { command, isUnchecked, version = 0 } = logged;
    const isNewest = logged.type === "command" && logged.format === PROTOTYPE_FORMAT;
    const ofStore = isNewest ? PROTOTYPE_FORMAT : Math.min(this.table.format, PROTOTYPE_FORMAT - 1);
    const format = hasMethod(this.machine, "shortenedForKey") ? ofStore : 0;
    const entry = format === 0 ? { index, term, command } : { index, term, command, format };
    const versioned = version === 0 || this.store === null ? entry : { index, term, command, format, version };
    inner.entries.push(isUnchecked === true ? { ...versioned, isUnchecked } : versioned);
    inner.records.push(record);
    return FIRST;
  }

  private passChange({ index, term }: Committed<unknown>, change: StateChange, inner: InnerBatch<C>): Verdict<R> {
    if (this.store === null) return this.refuse(index, "malformed");
    const entry: StoreEntry<C> = { index, term, command: undefined as C, change };
    inner.entries.push(entry);
    inner.records.push(null);
    return FIRST;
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
    const logged = verdicts.map((verdict): LoggedResult<R> => {
      if (verdict.type === "again") return this.repeat(verdict.record, verdict.hasKey);
      if (verdict.type !== "first") return verdict;
      const { index, term } = entries[position] as Committed<C>;
      const record = records[position];
      const value = results[position] as R; // there is one result for each command, as checked above
      position += 1;
      if (record) {
        record.bytes = this.resultEncoder.encode(value);
        if (this.table.keys.awaits(record)) this.table.keys.noteResult(record, this.bytesForKey(value));
      }
      return { type: "applied", index, term, value };
    });
    return logged as SessionResult<R>[]; // only rxraft's own commands have other results
  }

  /** Only a store has keys. Its machine may shorten a result, so that it can be kept. */
  private bytesForKey(result: R): Uint8Array | null {
    const { shortenedForKey } = this.machine as { readonly shortenedForKey?: (result: R) => R };
    return this.resultEncoder.encode(shortenedForKey?.(result) ?? result);
  }

  /**
   * Returns the stored result of a command that was applied before. The table stores results as bytes, so that no
   * caller can change them.
   */
  private repeat({ index, term, bytes, refusal }: CachedResult, hasKey: boolean): LoggedResult<R> {
    if (refusal !== undefined) return { type: "refused", reason: refusal };
    try {
      if (bytes !== null) return { type: "applied", index, term, value: this.resultCodec.decode(bytes) };
    } catch {
      // The codec can't decode its own output, so the result is lost. The replicas stay consistent, because decoding
      // fails on all of them.
    }
    return hasKey ? { type: "forgotten", index, term } : { type: "refused", reason: "resultLost" };
  }

  private emptyTable(): SessionTable {
    return new SessionTable((notice) => this.noticed.next(notice));
  }
}

/** The format that a command gives the table. A `command` of format 3 has no rule for the table. */
function formatOf(command: LoggedCommand<unknown>): number {
  if (command.type === "locks" || command.type === "slots") return command.format;
  if (isCoordinated(command)) return COORDINATION_FORMAT;
  if (command.type === "initial" || command.type === "migrate") return EVOLUTION_FORMAT;
  return command.type === "command" && command.format === 1 ? 1 : 0;
}

function hasTime<C>(command: LoggedCommand<C>): command is Extract<SessionCommand<C>, { wallTime: number }> {
  const { type } = command;
  return type === "command" || type === "keepAlive" || type === "openSession" || type === "closeSession";
}

/** The version that a command claims to need. The command may be malformed. */
function versionOf(command: unknown): number {
  const { type, version } = (command ?? {}) as { readonly type?: unknown; readonly version?: unknown };
  const hasVersion = type === "command" || type === "plain" || type === "initial" || type === "migrate";
  return typeof version === "number" && hasVersion ? version : 0;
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
