import { distinctUntilChanged, Subscription } from "rxjs";
import type { Applied, CallOptions } from "../base/call.js";
import type { CommandGate } from "../base/companion.js";
import type { Comparable } from "../base/comparable.js";
import { ActionRefusedError, RaftError } from "../base/errors.js";
import { judge } from "../base/judgement.js";
import { type Limits, limitsOf } from "../base/limits.js";
import { pause } from "../base/waits.js";
import { warn } from "../base/warning.js";
import type { Lead, Steward } from "../comparison/context.js";
import type { Delay } from "../comparison/messages.js";
import { fieldsOf } from "../coordination/fields.js";
import { diagnoseMetrics } from "../events/diagnosis.js";
import { internalsOf, type NodeInternals } from "../events/internals.js";
import { EVOLUTION_FORMAT } from "../store/evolution/changes.js";
import { Gate } from "../store/evolution/gate.js";
import type { StewardedNode } from "../store/evolution/steward.js";
import { emptyCall, type Entry, entryOf, isCall } from "./entries.js";
import type { SqliteMachine } from "./machine.js";
import type { LoggedMigration } from "./own-tables.js";
import type { Program } from "./program.js";

const CALL_MS = 3_000;
const RETRY_MS = 100;

export interface StewardParts {
  readonly node: StewardedNode & { propose(command: never, options?: CallOptions): Promise<Applied<unknown>> };
  readonly machine: SqliteMachine;
  readonly program: Program;
  /** True if an applied entry has needed this version, so that no member with fewer migrations goes on. */
  readonly isRequired: (version: number) => boolean;
}

/**
 * Logs the migrations, and holds back the calls that need them. The leader logs a migration once every member has said in
 * a check that it has the version. A member that runs the example of rxraft 0.1.0 answers no check, and so holds it back.
 *
 * The entry has the text, so it needs no version itself. Only after its success does a second entry stop older programs.
 * So the members can still go back after a refusal.
 */
export class SqliteSteward implements Steward, CommandGate {
  readonly needsSnapshot = false;
  readonly replacedAt = 0;
  private readonly internals: Required<NodeInternals>;
  private readonly gate: Gate;
  private readonly editedVersions = new Set<number>();

  constructor(private readonly parts: StewardParts) {
    const { node, machine } = parts;
    this.internals = internalsOf(node.metrics) as Required<NodeInternals>;
    this.gate = new Gate(this.internals.clock, this.internals.maxPendingProposals);
    const lifetime = new Subscription(() => this.gate.close(node.metrics.value.runningState));
    lifetime.add(machine.current.subscribe(() => this.gate.review()));
    lifetime.add(machine.migrations.subscribe((logged) => this.warnOfEdits(logged)));
    lifetime.add(machine.migrated.subscribe((migration) => this.report(migration)));
    lifetime.add(machine.damage.pipe(distinctUntilChanged()).subscribe((problem) => this.reportDamage(problem)));
    this.internals.ended.subscribe({ error: () => lifetime.unsubscribe(), complete: () => lifetime.unsubscribe() });
    node.comparer.employ(this);
  }

  get newestMigration(): number {
    return this.parts.program.migrations.length;
  }

  get hasWork(): boolean {
    return this.parts.machine.pending !== null || this.unrequiredVersion !== null;
  }

  comparableAfter(): Comparable {
    return (from) => this.parts.machine.comparable(from);
  }

  async act(lead: Lead): Promise<Delay | null> {
    const { machine } = this.parts;
    let reason: string | null = null;
    try {
      while (machine.pending !== null && (reason = obstacleTo(machine.pending.migration, lead)) === null) {
        const { pending } = machine;
        await this.internals.whenFormat(EVOLUTION_FORMAT, limitsOf("upgrade", {}, CALL_MS, this.internals.clock));
        await this.propose(pending, { timeoutMs: CALL_MS }, { format: EVOLUTION_FORMAT });
      }
      const version = this.unrequiredVersion;
      if (version !== null) await this.propose(emptyCall(version), { timeoutMs: CALL_MS });
    } catch (error) {
      if (!(error instanceof RaftError)) throw error;
      reason ??= error.message;
    }
    if (reason === null) return null;
    lead.checkAgain();
    return { reason, runs: null };
  }

  holds(command: unknown): boolean {
    return this.versionNeededBy(command) > this.parts.machine.version && !this.parts.node.metrics.value.isOutdated;
  }

  whenOpen(command: unknown, limits: Limits): Promise<void> {
    return this.whenMigrated(this.versionNeededBy(command), limits);
  }

  afterUpgrade(): Promise<void> {
    return Promise.resolve();
  }

  /** Like `whenMigrated`, but a refused migration is tried again. */
  async migrate(version: number, limits: Limits): Promise<void> {
    const { clock } = this.internals;
    const { node, machine } = this.parts;
    // Once this entry is applied, this member has caught up, and any refusal is a new one.
    const again = { ...emptyCall(0), forgetsRefusal: true } as const;
    while (machine.version < version) {
      try {
        const timeoutMs = Math.max(1, Math.min(CALL_MS, limits.deadline - clock.now()));
        await this.propose(again, { timeoutMs, ...(limits.signal && { signal: limits.signal }) });
        break;
      } catch (error) {
        limits.signal?.throwIfAborted();
        if (judge(error) !== "again" || node.metrics.value.runningState !== "running") throw error;
        if (clock.now() >= limits.deadline) break;
        await pause(RETRY_MS, clock, limits.signal);
      }
    }
    await this.whenMigrated(version, limits);
  }

  /** Resolves once the database has this version, or a migration on the way is refused. Throws like `Gate.pass`. */
  async whenSettled(version: number, limits: Limits): Promise<void> {
    const { machine } = this.parts;
    const isHeld = (): boolean => machine.version < version && machine.pending !== null;
    while (isHeld()) await this.gate.pass(isHeld, limits, () => this.diagnose());
  }

  private async whenMigrated(version: number, limits: Limits): Promise<void> {
    const { machine } = this.parts;
    await this.whenSettled(version, limits);
    if (machine.version < version) throw new ActionRefusedError(refusalOf(machine.version + 1, machine.refusal ?? ""));
  }

  private versionNeededBy(command: unknown): number {
    const fields = fieldsOf(command);
    return "command" in fields ? versionOf(this.parts.program, fields["command"]) : 0;
  }

  /** The version of the database, if a member with fewer migrations could still run on it. */
  private get unrequiredVersion(): number | null {
    const version = Math.min(this.parts.machine.version, this.newestMigration);
    return this.parts.isRequired(version) ? null : version;
  }

  /** These entries need no session, because a second one has no further effect. */
  private propose(command: Entry, options: CallOptions, stamp: { readonly format?: number } = {}): Promise<unknown> {
    return this.parts.node.propose({ type: "plain", command, ...stamp } as never, { ...options, traceparent: null });
  }

  private warnOfEdits(logged: readonly LoggedMigration[]): void {
    const { node, program } = this.parts;
    for (const { version, text, refusal } of logged) {
      const isEdited = refusal === null && (program.migrations[version - 1] ?? text) !== text;
      if (!isEdited || this.editedVersions.has(version)) continue;
      this.editedVersions.add(version);
      const message = `${node.metrics.value.nodeId} ignores its migration ${version}, because the cluster has applied another text; put that back from the table raft_migrations, and add a migration`;
      warn("RXRAFT_MIGRATION_EDITED", message);
    }
  }

  private report({ version, index, refusal }: LoggedMigration & { readonly index: number }): void {
    const { node, machine } = this.parts;
    if (!node.comparer.isRunning) return; // a replay
    if (refusal === null) return node.comparer.report({ type: "StateMigrated", version, index });
    const message = refusalOf(version, refusal);
    node.comparer.report({ type: "MigrationFailed", version, reason: "threw", message });
    if (machine.refusal !== null) warn("RXRAFT_MIGRATION_FAILED", message);
  }

  private reportDamage(problem: string | null): void {
    const { node } = this.parts;
    node.comparer.noteDamage(problem !== null);
    if (problem !== null) warn("RXRAFT_DATABASE_DAMAGED", `${node.metrics.value.nodeId}: ${problem}`);
  }

  private diagnose(): string {
    const { node, machine } = this.parts;
    const metrics = node.metrics.value;
    const need = `the call needs migration ${machine.version + 1}`;
    if (metrics.leaderId === null) return `${need}; ${diagnoseMetrics(metrics)}`;
    return `${need}, but ${node.comparer.delay?.reason ?? `the leader ${metrics.leaderId} has not logged it; it must have the same text, and use rxraft/sqlite`}`;
  }
}

/** The version that a command needs, of the database and of the program. */
export function versionOf(program: Program, command: unknown): number {
  const entry = entryOf(program, command);
  return isCall(entry) ? entry.version : 0;
}

function obstacleTo(version: number, { silent, migrations }: Lead): string | null {
  const lacking = new Set([...silent, ...[...migrations].flatMap(([id, known]) => (known < version ? [id] : []))]);
  if (lacking.size === 0) return null;
  return `${[...lacking].join(", ")} did not report it; upgrade or start each of them, with rxraft/sqlite, or remove a member that is gone for good`;
}

function refusalOf(version: number, refusal: string): string {
  return `migration ${version} has changed nothing: ${refusal}. Correct it and restart the members, or correct the data and call migrate(${version})`;
}
