import { distinctUntilChanged, filter, merge, type Observable, Subject, Subscription } from "rxjs";
import { START_AFRESH } from "../base/development-advice.js";
import type { Applied, CallOptions } from "../base/call.js";
import type { CommandGate } from "../base/node-hook.js";
import type { Comparable } from "../base/comparable.js";
import { RaftError } from "../base/errors.js";
import type { Limits } from "../base/limits.js";
import { warn, type Warn } from "../base/warning.js";
import type { NodeInternals } from "../events/internals.js";
import type { Lead, Migrator } from "../node/comparison/context.js";
import type { Delay } from "../node/comparison/messages.js";
import type { FireDue } from "../store/coordination/firing.js";
import type { LogId, LogIndex } from "../core/entry.js";
import { warnerOf } from "../events/warnings.js";
import { Gate } from "../store/reducer/gate.js";
import type { Basis } from "../store/sessions/basis.js";
import type { Host } from "../store/sessions/hosting.js";
import { DoubtWatch } from "./legacy/doubt.js";
import type { LegacyMachine } from "./legacy/machine.js";
import { boundResults } from "./legacy/results.js";
import type { SqliteMachine } from "./machine.js";
import type { LoggedMigration } from "./file/own-tables.js";
import type { MemberProgram } from "./base/program.js";

export interface MemberParts {
  readonly host: Host;
  readonly machine: SqliteMachine;
  readonly program: MemberProgram;
  readonly maxPendingBytes: number;
  readonly hasSnapshotPolicy: boolean;
}

/**
 * What a member with a database does outside the log. This is the part that `openDatabase` and `openSqlite` share: one
 * gate at which transactions and queries wait for migrations, the reports, and the place in the comparison of states.
 */
export abstract class Member implements Migrator, CommandGate {
  readonly replacedAt = 0;
  readonly actsEarly = true;
  abstract readonly newestMigration: number;
  abstract readonly hasWork: boolean;
  /** True while a migration that is about to come holds back all transactions and queries. */
  abstract readonly isWaiting: boolean;
  /** True if stale reads and `live` run on the earlier schema while the member waits. */
  abstract readonly readsWhileWaiting: boolean;
  readonly internals: NodeInternals;
  /** Closes when the node ends. */
  protected readonly lifetime = new Subscription();
  private readonly warn: Warn;
  private readonly gate: Gate;
  private doubts: DoubtWatch | null = null;
  private readonly reviewed = new Subject<void>();
  private readonly warned = new Set<string>();

  constructor(protected readonly parts: MemberParts) {
    const { host, machine } = parts;
    const { node } = host;
    const { lifetime } = this;
    this.internals = host.internals;
    this.warn = warnerOf(host.internals.stream);
    this.gate = new Gate(this.internals.clock, this.internals.maxPendingProposals);
    machine.bugs.stream = host.internals.stream;
    machine.keyBytes = host.keyBytes;
    machine.slow.reportTo(this.internals, this.warn);
    lifetime.add(() => this.gate.close(node.metrics.value.runningState));
    lifetime.add(machine.current.subscribe(() => this.gate.review()));
    lifetime.add(machine.warnings.subscribe(({ code, message }) => this.warnOnce(code, message)));
    lifetime.add(machine.alerts.subscribe(({ code, message }) => this.warn(code, `${node.id}: ${message}`)));
    lifetime.add(machine.migrations.subscribe((logged) => this.warnOfEdits(logged)));
    lifetime.add(machine.migrated.subscribe((migration) => this.report(migration)));
    lifetime.add(machine.damage.pipe(distinctUntilChanged()).subscribe((problem) => this.reportDamage(problem)));
    lifetime.add(machine.legacy.pipe(filter(Boolean)).subscribe((legacy) => this.watchLegacy(legacy)));
    this.internals.ended.subscribe({ error: () => lifetime.unsubscribe(), complete: () => lifetime.unsubscribe() });
    node.comparer.employ(this);
  }

  /** An empty member gets the database, because the log may have calls that today's code would run differently. */
  get needsSnapshot(): boolean {
    return this.parts.machine.version > 0;
  }

  /** Members with different programs are compared too. */
  get pageVersion(): number {
    return this.parts.machine.version;
  }

  /** The cluster's time, or this member's own until it knows that. */
  get now(): number {
    const { stamps } = this.parts.host;
    return stamps.isKnown ? stamps.next().clusterTime : this.internals.clock.wallTime();
  }

  get agreedFormat(): number {
    return this.internals.stream.fold.current.versions.agreed.format;
  }

  /** Emits when `isWaiting` or `check` may have changed, although the database has not. */
  get changes(): Observable<void> {
    return this.reviewed;
  }

  abstract act(lead: Lead): Promise<Delay | null>;
  abstract holds(command: unknown): boolean;
  abstract whenOpen(command: unknown, limits: Limits): Promise<void>;
  /** Resolves once the database has this version. A migration that has failed is tried again. */
  abstract migrate(version: number, limits: Limits): Promise<void>;
  /** Returns null if the command goes into the log as it is. */
  protected abstract writeCall(
    command: unknown,
    options: CallOptions,
    timeoutMs: number,
  ): Promise<Applied<unknown>> | null;
  /** Says what the waiting calls wait for. */
  protected abstract diagnose(): string;
  /** False if the texts of a migration differ enough for a warning. */
  protected abstract isSameText(own: string, logged: string): boolean;

  /** Called once the node runs. @throws to refuse the start. */
  start?(): void;
  /** True if a statement may have failed only because a migration waits for other members. */
  needsMigration?(error: unknown): boolean;
  noteBasis?(basis: Basis, isStale: boolean, entry: LogId): void;
  fireDue?(...args: Parameters<FireDue>): ReturnType<FireDue>;

  /** Makes one attempt of a command of the sessions. See `Hosting.write`. */
  write(command: unknown, options: CallOptions): Promise<Applied<unknown>> {
    const { host } = this.parts;
    try {
      return this.writeCall(command, options, host.checkCall(options)) ?? host.propose(command, options);
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  /** @throws if this member must answer no query. */
  check(): void {
    this.parts.machine.legacy.value?.requireNoDoubt();
  }

  /** Resolves once `isWaiting` is false. Throws like `Gate.pass`. */
  whenMigrated(limits: Limits): Promise<void> {
    return this.waitWhile(() => this.isWaiting, limits);
  }

  comparableAfter(): Comparable {
    return (from) => this.parts.machine.comparable(from);
  }

  afterUpgrade(): Promise<void> {
    return Promise.resolve();
  }

  /** Makes the member's side of the rules of `openSqlite`, once. */
  protected watchLegacy(legacy: LegacyMachine): DoubtWatch {
    if (this.doubts !== null) return this.doubts;
    const { host, machine, hasSnapshotPolicy } = this.parts;
    if (hasSnapshotPolicy) this.lifetime.add(boundResults(legacy, machine.current, host.node));
    return (this.doubts = new DoubtWatch(legacy, host, this.lifetime));
  }

  protected async waitWhile(isHeld: () => boolean, limits: Limits): Promise<void> {
    while (isHeld()) await this.gate.pass(isHeld, limits, () => this.diagnose());
  }

  /**
   * Reports `migrationFailed` from now on.
   * @param hasFailedTrial says whether the next migration has failed without being logged.
   */
  protected watchMigrations(hasFailedTrial = (): boolean => false): void {
    const { machine } = this.parts;
    const { problems } = this.internals;
    const report = (): void => {
      if (machine.conflict === null && machine.refusal === null && !hasFailedTrial()) problems.clear("migrationFailed");
      else problems.raise("migrationFailed", { version: String(machine.conflict?.version ?? machine.version + 1) });
    };
    this.lifetime.add(merge(machine.migrations, this.reviewed).subscribe(report));
    this.lifetime.add(
      machine.schemaStopsWrites.subscribe((stops) =>
        stops ? problems.raise("schemaStopsWrites") : problems.clear("schemaStopsWrites"),
      ),
    );
  }

  protected review(): void {
    this.gate.review();
    this.reviewed.next();
  }

  /** Does the leader's work after a check. @param work resolves with the reason why it must wait, if it must. */
  protected async delayOf(lead: Lead, work: Promise<string | null>): Promise<Delay | null> {
    const reason = await work.catch((error: unknown) => {
      if (error instanceof RaftError) return error.message;
      throw error;
    });
    if (reason === null) return null;
    lead.checkAgain();
    return { reason, runs: null };
  }

  protected warnOnce(code: `RXRAFT_${string}`, message: string): void {
    if (!this.warned.has(message)) this.warn(code, message);
    this.warned.add(message);
  }

  private warnOfEdits(logged: readonly LoggedMigration[]): void {
    const { host, machine, program } = this.parts;
    const { id } = host.node;
    if (machine.conflict !== null)
      return this.warnOnce("RXRAFT_MIGRATION_EDITED", `${id} logs no migration, because ${machine.conflict.message}`);
    for (const { version, text, refusal } of logged) {
      const own = program.migrations[version - 1] ?? text;
      if (refusal !== null || this.isSameText(own, text)) continue;
      const message = `${id} ignores its migration ${version}, because the cluster has applied another text; put that back from the table raft_migrations, and add a migration. ${START_AFRESH}`;
      this.warnOnce("RXRAFT_MIGRATION_EDITED", message);
    }
  }

  private report({ version, index, refusal }: LoggedMigration & { readonly index: LogIndex }): void {
    const { comparer } = this.parts.host.node;
    if (!comparer.isRunning) return; // a replay
    if (refusal === null) return comparer.report({ type: "StateMigrated", version, index });
    const message = refusalOf(version, refusal);
    comparer.report({ type: "MigrationFailed", version, reason: "threw", message });
    if (this.parts.machine.refusal !== null) warn("RXRAFT_MIGRATION_FAILED", message);
  }

  private reportDamage(problem: string | null): void {
    const { node } = this.parts.host;
    node.comparer.noteDamage(problem !== null);
    if (problem === null) return this.internals.problems.clear("databaseDamaged");
    this.internals.problems.raise("databaseDamaged");
    this.warn("RXRAFT_DATABASE_DAMAGED", `${node.id}: ${problem}`);
  }
}

export function refusalOf(version: number, refusal: string): string {
  return `migration ${version} has changed nothing: ${refusal}. Correct it and restart the members, or correct the data and call migrate(${version})`;
}
