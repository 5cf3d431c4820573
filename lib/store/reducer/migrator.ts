import { take } from "rxjs";
import { START_AFRESH } from "../../base/development-advice.js";
import { EVOLUTION_FORMAT, STRICT_FORMAT, TIMER_EDITS_FORMAT } from "../../base/formats.js";
import type { CommandGate } from "../../base/node-hook.js";
import type { Comparable } from "../../base/comparable.js";
import { messageOf, RaftError } from "../../base/errors.js";
import { type Limits, limitsOf } from "../../base/limits.js";
import { encodeCommand } from "../../base/codec/index.js";
import { warnOfFailure } from "../../base/warning.js";
import type { Lead, Migrator, TrialFailure } from "../../node/comparison/context.js";
import type { Delay, Verdict } from "../../node/comparison/messages.js";
import type { Timer } from "../coordination/timer-table.js";
import type { LogIndex } from "../../core/entry.js";
import { NO_QUERY } from "../../node/engine/calls/reads.js";
import { diagnoseMetrics } from "../../events/diagnosis.js";
import type { Host } from "../kind.js";
import type { ReducerMachine } from "./replicated-machine.js";
import { renewalPatterns } from "../sessions/session-codec.js";
import { isSessionCommand } from "../sessions/session-command.js";
import { InitialStateWriter } from "./initial-state-writer.js";
import { MAX_WHOLE_STATE_BYTES, type StateChange } from "./changes.js";
import type { Origin } from "./evolution.js";
import { Gate } from "./gate.js";
import { formOf } from "./state-form.js";

/** More than the fields of a `StateChange` take beside its state. */
const FIELD_BYTES = 160;
const CALL_MS = 3_000;

type Contents = Pick<StateChange & { readonly type: "initial" }, "state" | "timers"> & {
  readonly format?: typeof STRICT_FORMAT;
};

/**
 * Writes the entries that change a store's state other than by actions, and holds back the actions that must follow them.
 * A migration is logged only after all members have tried it on the very state that it will change, with equal results.
 * So the log never has one that throws or differs, and a corrected `up` has no past to contradict.
 */
export class ReducerMigrator implements Migrator {
  readonly isOfReducer = true;
  replacedAt = 0;
  /** The version of the state after the replay. */
  private startVersion = Infinity;
  private readonly initialStateWriter: InitialStateWriter;
  private readonly gate: Gate;
  private readonly patterns = renewalPatterns();
  /** The version of the state; null before its first change. Unlike the machine's, it outlasts a `reset`. */
  private version: number | null = null;
  private judged: Origin | null = null;
  private hasWarned = false;
  /** The migration that was pending when `up` threw for this member's own `state`. */
  private threwAt: number | null = null;
  /** The entry that had changed the state last when this leader's trial began. */
  private triedAt: LogIndex | null = null;

  constructor(
    private readonly host: Host,
    private readonly machine: ReducerMachine<unknown, unknown>,
  ) {
    const { node, comparer, clock, warn, ended } = host;
    this.gate = new Gate(clock, host.limits.maxPendingProposals);
    this.initialStateWriter = new InitialStateWriter({
      metrics: node.metrics,
      clock,
      isRequired: this.newestMigration > 0,
      propose: (limits, isLeader) => this.proposeInitial(limits, isLeader),
      onChange: () => this.gate.review(),
      onError: warnOfFailure(warn, `${node.id} has failed to log \`initial\``),
    });
    const lifetime = machine.current.subscribe(({ index }) => index > 0 && this.noteState());
    lifetime.add(
      machine.evolution.changes.subscribe(({ change, index }) => {
        const { type, version } = change;
        if (change.type === "initial" && change.state !== null) this.replacedAt = index;
        if (!comparer.isRunning) return;
        if (type === "migrate") comparer.report({ type: "StateMigrated", version, index });
        else comparer.forgetDigest();
      }),
    );
    lifetime.add(machine.evolution.failures.pipe(take(1)).subscribe((error) => this.reportStaleState(error)));
    lifetime.add(() => this.gate.close(node.metrics.value.runningState));
    ended.subscribe({ error: () => lifetime.unsubscribe(), complete: () => lifetime.unsubscribe() });
    comparer.setMigrator(this);
  }

  get newestMigration(): number {
    return this.machine.evolution.newest;
  }

  get timelessAt(): LogIndex {
    return this.machine.held.contexts.timelessAt;
  }

  get hasWork(): boolean {
    const { origin, pending, newest } = this.machine.evolution;
    const { machine } = this.host.comparer.agreed;
    return this.version !== null && (pending !== null || machine < newest || origin === null);
  }

  get renewals(): Migrator["renewals"] {
    return this.hasWork ? this.patterns : undefined;
  }

  get needsSnapshot(): boolean {
    return this.judged?.hasState === false || this.machine.evolution.lacksFirstMigration;
  }

  /** False once no command can be held back any more. */
  get mayHold(): boolean {
    return this.version === null || this.version < this.newestMigration;
  }

  /** Sessions wait for `initial` too, so that their actions keep their order. */
  asGate(): CommandGate {
    const neededBy = (command: unknown): number | null => {
      if (!isSessionCommand(command)) return null;
      if (!("command" in command)) return command.type === "openSession" ? 0 : null;
      return this.host.versionOf(command.command as never);
    };
    return {
      holds: (command) => {
        const version = this.mayHold ? neededBy(command) : null;
        return version !== null && this.holds(version);
      },
      whenOpen: (command, limits) => this.whenAllowed(neededBy(command) ?? 0, limits),
      afterUpgrade: (limits) => this.whenLogged(limits),
    };
  }

  /** True if a command of this version must wait for `initial` or for a migration. */
  holds(commandVersion: number): boolean {
    if (this.host.node.metrics.value.isOutdated) return false; // the node refuses it
    if (this.version === null) return this.initialStateWriter.holdsActions;
    return this.version < Math.min(commandVersion, this.newestMigration);
  }

  async whenAllowed(commandVersion: number, limits: Limits): Promise<void> {
    this.machine.evolution.requireRightBeginning();
    return this.gate.pass(
      () => this.holds(commandVersion),
      limits,
      () => this.diagnose(),
    );
  }

  /** Resolves once the state no longer depends on the option `initial`, or if members differ, which prevents that. */
  async whenLogged(limits: Limits): Promise<void> {
    const { host, machine } = this;
    const isHeld = (): boolean =>
      machine.evolution.origin === null && host.node.metrics.value.comparison?.verdict !== "differ";
    const diagnose = (): string =>
      `the format is raised, but the state is not logged yet; all members must be up for that`;
    if (isHeld()) await this.gate.pass(isHeld, limits, diagnose);
  }

  comparableAfter(migration: number | null): Comparable {
    const { machine } = this;
    machine.evolution.requireRightBeginning();
    if (migration === null) return machine.comparable;
    const lack = migration === 0 ? null : this.lackOfTimers();
    if (lack !== null) throw new Error(lack); // the first timer may have been set just before the trial
    this.triedAt ??= machine.held.stored().index;
    return machine.comparableAfter(migration);
  }

  forgetReplay(): void {
    this.machine["~inLog"].refusals.clear();
  }

  /** Warns if this member's actions stop older members. One that has answered no check counts as not upgraded. */
  noteFirstVerdict({ comparison, heard, versions = {} }: Verdict): void {
    const { comparer, node } = this.host;
    const { version = 0, versionOf } = this.machine.evolution.program;
    if (versionOf !== undefined || version <= this.newestMigration) return;
    const { nodeId, unreachable } = node.metrics.value;
    // A member that such an action has stopped already answers no check.
    const silent = this.version === version ? Object.keys(comparison.unchecked) : [];
    const older = [...new Set([...heard.members, ...silent])].filter(
      (id) =>
        id !== nodeId &&
        !Object.hasOwn(unreachable, id) &&
        (versions[id] ?? Math.max(this.startVersion, comparer.agreed.machine)) < version,
    );
    if (older.length === 0) return;
    this.host.warn(
      "RXRAFT_VERSION_OF_MISSING",
      `${nodeId} has \`version: ${version}\` without \`versionOf\`, while an older version seems to run on ${older.join(", ")}. Its first action stops the older members until they are upgraded, and you can't roll back then. Add \`versionOf\`, and let it return the old version for the actions that have not changed`,
    );
  }

  noteDelay(delay: Delay | null): void {
    const { problems } = this.host;
    const { pending } = this.machine.evolution;
    // Only a failed trial waits for a restart.
    const hasFailed = pending !== null && (pending === this.threwAt || (delay !== null && delay.runs !== null));
    if (hasFailed) problems.raise("migrationFailed", { version: String(pending) });
    else problems.clear("migrationFailed");
    if (delay === null || hasFailed) problems.clear("migrationWaits", "migration");
  }

  async act(lead: Lead): Promise<Delay | null> {
    const { host, machine } = this;
    const { origin, pending, newest } = machine.evolution;
    if (lead.delay?.runs === lead.runs) return lead.delay;
    const lack = this.lackOfTimers();
    if (pending !== null && lack !== null) return this.failed(lead, pending, { reason: "threw", detail: lack });
    const waitFor = (reason: string | null): Delay | null =>
      pending === null || reason === null ? null : { reason, runs: null };
    const lacking = [...lead.migrations].flatMap(([id, known]) => (known < (pending ?? 0) ? [id] : []));
    const limits = limitsOf("upgrade", {}, CALL_MS, host.clock);
    const obstacle = obstacleIn(lead);
    this.triedAt = null;
    if (obstacle !== null) return waitFor(obstacle);
    try {
      if (origin === null) await this.logState(lead, limits);
      else if (pending === null) await host.whenVersion(newest, limits);
      else if (lacking.length > 0) return waitFor(`${lacking.join(", ")} did not report it; upgrade each of them`);
      else return await this.migrate(lead, pending);
      return null;
    } catch (error) {
      if (!(error instanceof RaftError)) throw error;
      lead.checkAgain();
      return waitFor(error.message);
    }
  }

  private noteState(): void {
    const { evolution } = this.machine;
    if (evolution.version === this.version && evolution.origin === this.judged) return;
    this.version = evolution.version;
    if (!this.host.comparer.isRunning) this.startVersion = this.version;
    this.judged = evolution.origin;
    this.noteDelay(null);
    this.initialStateWriter.end();
    this.gate.review();
    if (evolution.pending === null && evolution.hasOtherInitial) this.warnOfInitial();
  }

  private warnOfInitial(): void {
    if (this.hasWarned) return;
    this.hasWarned = true;
    const { warnings, node } = this.host;
    const problem = this.machine.evolution.usesInitial
      ? "has replayed its log from another `initial` than the cluster began with, because it has no snapshot; put the old one back"
      : "ignores its option `initial`, because the cluster began with another";
    const message = `${node.metrics.value.nodeId} ${problem}. To change the shape of the state, raise \`version\` above ${this.version ?? 0}, and add a migration. ${START_AFRESH}`;
    warnings.report({ type: "InitialIgnored", message });
  }

  /** Says why the pending migration must not run; null if no timer would reach the new reducer unchecked. */
  private lackOfTimers(): string | null {
    const { evolution, held } = this.machine;
    if (evolution.pending === null || evolution.migratesTimers || held.timers.size === 0) return null;
    return `timers or wills are pending, so it needs \`migrations.${evolution.pending}.timers\` to rewrite their actions. If they still fit, use \`timers: (action) => action\``;
  }

  /** Only a member of the lowest version gets past the wait for its version, so every member can use its `initial`. */
  private async proposeInitial(limits: Limits, isLeader: boolean): Promise<void> {
    const { host, machine } = this;
    const { program, newest } = machine.evolution;
    const { version: stateVersion = 0 } = program;
    machine.evolution.requireRightBeginning();
    if (!isLeader) await host.node.read(NO_QUERY, { timeoutMs: limits.timeoutMs });
    if (this.version === null) await host.whenVersion(stateVersion, limits);
    if (this.version !== null) return;
    const contents = this.encoded(program.initial, []);
    await this.propose({ ...this.fieldsOf(newest, 0), type: "initial", stateVersion, ...contents }, limits);
  }

  /** Logs the state of a cluster whose log doesn't begin with `initial`. */
  private async logState(lead: Lead, limits: Limits): Promise<void> {
    const { host, machine } = this;
    const changeOf = (contents: Contents): StateChange => {
      const stateVersion = machine.evolution.version;
      const fields = this.fieldsOf(0, contents.state === null ? null : this.triedAt, stateVersion);
      return { ...fields, type: "initial", stateVersion, ...contents };
    };
    const encodedState = (): Contents => this.encoded(machine.held.stored().state, machine.held.timers.view());
    if (lead.isIncomparable || encodedState().state === null) return this.propose(changeOf({ state: null }), limits);
    if (lead.comparison.verdict === "equal")
      await lead.tryAndAppend(0, () => host.commandCodec.encode(changeOf(encodedState())));
  }

  private async migrate(lead: Lead, version: number): Promise<Delay | null> {
    const { host, machine } = this;
    const { evolution, held } = machine;
    const commandOf = (): Uint8Array => {
      // The trial can't tell a function that changes nothing from a missing one.
      const hasEdits = evolution.migratesTimers && evolution.tryTimers(held.timers, held.stored().index).length > 0;
      const format = hasEdits ? TIMER_EDITS_FORMAT : EVOLUTION_FORMAT;
      return host.commandCodec.encode({ ...this.fieldsOf(version, this.triedAt), format, type: "migrate" });
    };
    const failure = await lead.tryAndAppend(version, commandOf);
    if (failure !== null) return this.failed(lead, version, failure);
    await host.whenVersion(version, limitsOf("upgrade", {}, CALL_MS, host.clock));
    return null;
  }

  private failed(lead: Lead, version: number, { reason, detail }: TrialFailure): Delay {
    const next =
      reason === "timedOut"
        ? "It will be tried again; if `up` is slow, raise requestTimeoutMs"
        : "Correct it and restart the members, or go back";
    const message = `migration ${version} has changed nothing: ${detail}. ${next}`;
    this.reportFailure(version, reason, message);
    if (reason === "timedOut")
      this.host.problems.raise("migrationWaits", {
        change: "migration",
        condition: "a faster `up`, or a higher requestTimeoutMs",
      });
    return { reason: message, runs: reason === "timedOut" ? null : lead.runs };
  }

  private reportStaleState(error: unknown): void {
    const { host, machine } = this;
    const message = `${host.node.metrics.value.nodeId} shows an old \`state\`, because ${messageOf(error)}. Correct it and restart the members, or go back`;
    this.reportFailure(machine.evolution.pending ?? this.newestMigration, "threw", message);
    this.threwAt = machine.evolution.pending;
    this.noteDelay(this.host.comparer.delay);
  }

  private reportFailure(version: number, reason: TrialFailure["reason"], message: string): void {
    this.host.warnings.report({ type: "MigrationFailed", version, reason, message });
  }

  /** A program with a later migration has the `initial` of a later shape, by which no member should judge its own. */
  private fieldsOf(version: number, after: number | null, stateVersion = version): Omit<StateChange, "type"> {
    const { initial, newest } = this.machine.evolution;
    return { format: EVOLUTION_FORMAT, version, after, initial: stateVersion < newest ? "" : initial };
  }

  /** Has no state if that doesn't fit into an entry, or can't be encoded. A snapshot then fails too, and says why. */
  private encoded(state: unknown, rows: readonly Timer[]): Contents {
    const { host, machine } = this;
    const maxBytes = Math.min(MAX_WHOLE_STATE_BYTES, host.limits.maxCommandBytes - FIELD_BYTES);
    const isStrict = host.node.metrics.value.versions.agreed.format >= STRICT_FORMAT;
    const format = isStrict && ({ format: STRICT_FORMAT } as const);
    try {
      const timers = rows.length === 0 ? undefined : formOf(null).encode(rows, maxBytes, false);
      const leftBytes = maxBytes - (timers?.length ?? 0);
      const bytes = timers === null ? null : machine.evolution.formOf().encode(state, leftBytes, isStrict);
      return { ...format, state: bytes, ...(bytes !== null && timers && { timers }) };
    } catch {
      return { ...format, state: null };
    }
  }

  /** Bypasses the gate, which waits for this entry. */
  private propose(change: StateChange, { timeoutMs }: Limits): Promise<void> {
    const { host } = this;
    return new Promise((resolve, reject) => {
      const payload = encodeCommand(host.commandCodec, change, host.limits.maxCommandBytes);
      host.encoded.propose(payload, change, timeoutMs, undefined, { resolve: () => resolve(), reject });
    });
  }

  private diagnose(): string {
    const { comparer, node } = this.host;
    const metrics = node.metrics.value;
    if (metrics.leaderId === null) return diagnoseMetrics(metrics);
    if (this.version === null) return `the cluster has not logged \`initial\` yet; ${diagnoseMetrics(metrics)}`;
    const need = `the call needs migration ${this.version + 1}`;
    return `${need}, but ${comparer.delay?.reason ?? `the leader ${metrics.leaderId} has not logged it; it must have the migration, too`}`;
  }
}

function obstacleIn({ comparison, silent, problem }: Lead): string | null {
  if (problem !== null) return problem;
  if (comparison.verdict === "differ") return "the members' states differ; see `rxraft compare`";
  if (silent.length === 0) return null;
  return `${silent.join(", ")} did not report it; upgrade or start each of them, or remove a member that is gone for good`;
}
