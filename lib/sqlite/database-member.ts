import { distinctUntilChanged, exhaustMap, map, merge, type Observable, startWith, Subject, Subscription } from "rxjs";
import { bindContext } from "../base/async-context.js";
import type { Applied, CallOptions } from "../base/call.js";
import { type AttemptOptions, CALLER_LIMIT_MS, IS_UPKEEP } from "../base/caller-limit.js";
import { encodeCommand } from "../base/codec/index.js";
import {
  ActionRefusedError,
  CommandTooLargeError,
  ConfigError,
  DivergedError,
  EncodingError,
  StoppedError,
  StorageError,
} from "../base/errors.js";
import { fieldsOf } from "../base/fields.js";
import { type Limits, limitsOf } from "../base/limits.js";
import { warn, type Warn } from "../base/warning.js";
import type { Migrator } from "../node/comparison/context.js";
import { requireCoordinationService } from "../store/coordination/coordination-service.js";
import type { LogId, LogIndex } from "../core/entry.js";
import { InvariantError } from "../core/invariant.js";
import { applyBlockedError, diagnoseMetrics } from "../events/diagnosis.js";
import { isOutvoted } from "../events/verdict.js";
import { estimateBytes } from "../store/pending-bytes.js";
import type { Basis } from "../store/sessions/basis.js";
import { codeOf, reasonOf } from "./base/driver.js";
import { actionCodec, type Call, transactionIn } from "./entries/calls.js";
import { type MemberParts, refusalOf } from "./member.js";
import type { SqlBatch } from "./base/plain-sql.js";
import type { Divergence } from "./applying/apply.js";
import { obstacleToChangeover } from "./migrations/changeover.js";
import { isSame } from "./migrations/checks/edited-list.js";
import type { WorkItem } from "./writing/work-queue.js";
import { SqliteMigrator } from "./migrations/migrator.js";
import { Rounds } from "./writing/rounds.js";
import { isSqlBatch, sqlBatchIn } from "./writing/trial/sql-batch.js";
import type { StoredTimer } from "./timers/timer-index.js";
import { actionOf } from "./timers/timer-rows.js";
import type { Caller, Trial, Tried } from "./writing/trial/trial.js";
import { WaitingTimers } from "./timers/waiting-timers.js";
import { START_AFRESH } from "../base/development-advice.js";
import type { CommandGate } from "../base/node-hook.js";
import type { Comparable } from "../base/comparable.js";
import type { NodeInternals } from "../events/internals.js";
import { warnerOf } from "../events/warnings.js";
import { Gate } from "../store/reducer/gate.js";
import type { LoggedMigration } from "./file/own-tables.js";

/** Calls wait behind the timers that fire at once. */
const MAX_FIRED = 128;
const COMPARE_MS = 60_000;

/** A member of `openDatabase`: it runs its own calls, its migrations and the due timers, and logs what they write. */
export class DatabaseMember implements Migrator, CommandGate {
  readonly replacedAt = 0;
  readonly hasWork = false;
  readonly internals: NodeInternals;
  /** Closes when the node ends. */
  private readonly lifetime = new Subscription();
  private readonly warn: Warn;
  private readonly gate: Gate;
  private readonly reviewed = new Subject<void>();
  private readonly warned = new Set<string>();
  private readonly rounds: Rounds;
  private readonly migrator: SqliteMigrator;
  private readonly waitingTimers: WaitingTimers;

  constructor(private readonly parts: MemberParts) {
    const { host, machine, program, maxPendingBytes } = parts;
    const { node, internals } = host;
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
    this.internals.ended.subscribe({ error: () => lifetime.unsubscribe(), complete: () => lifetime.unsubscribe() });
    node.comparer.employ(this);
    this.waitingTimers = new WaitingTimers(internals.clock, () => machine.disk.upkeep.leeway);
    const { clock, maxPendingProposals } = internals;
    const bounds = { maxPendingBytes, maxPendingProposals, maxCommandBytes: internals.encoded.maxCommandBytes };
    const hasLeader = (): boolean => internals.stream.fold.current.leaderId !== null;
    const rounds = (this.rounds = new Rounds(host, machine, clock, hasLeader, bounds));
    lifetime.add(machine.changedOver.subscribe((index) => this.noteChangeover(index)));
    const hooks = {
      changesOverAtOnce: () => obstacleToChangeover(machine) === null,
      requireTrusted: () => this.requireTrusted(),
      onChange: () => this.review(),
    };
    this.migrator = new SqliteMigrator({ host, machine, program, lifetime, rounds, ...hooks });
    lifetime.add(() => rounds.end(new StoppedError(host.node.metrics.value.runningState)));
    lifetime.add(machine.applyBlocked.subscribe(() => rounds.rejectAll(applyBlockedError(host.node.id))));
    lifetime.add(machine.timers.removals.subscribe((rowid) => this.waitingTimers.forget(rowid)));
    lifetime.add(machine.broken.subscribe((error) => rounds.fail(error)));
    lifetime.add(machine.diverged.subscribe((divergence) => this.reportDivergence(divergence)));
    lifetime.add(machine.diverged.pipe(exhaustMap((divergence) => this.compareAfter(divergence))).subscribe());
    const coordinationService = requireCoordinationService(host.node.metrics);
    coordinationService.unreadyReason = () => this.unreadyReason;
    coordinationService.lacksRoom = () => machine.isOpen && machine.disk.waitedMs !== null;
  }

  get newestMigration(): number {
    return this.parts.machine.version;
  }

  /** True while the changeover or a migration holds back all transactions and queries. */
  get isWaiting(): boolean {
    const { machine } = this.parts;
    if (this.migrator.servesOldSchema || this.problem !== null) return false;
    return machine.logsEffects ? machine.pending !== null : obstacleToChangeover(machine) === null;
  }

  start(): void {
    const { machine } = this.parts;
    this.requireFittingMigrations();
    this.rounds.start();
    this.lifetime.add(this.watchParkedTimers());
    const wake = (): void => {
      this.migrator.wake();
      this.rounds.wake();
    };
    this.lifetime.add(machine.current.subscribe(wake));
    this.lifetime.add(machine.sqliteVersions.compared.subscribe(() => this.migrator.wake()));
    this.watchMigrations(() => this.migrator.failure !== null);
  }

  check(): void {
    this.requireFittingMigrations();
  }

  needsMigration(error: unknown): boolean {
    if (!this.migrator.servesOldSchema) return false;
    // An ORM may wrap the error. SQLite has no code of its own for a missing table or column.
    return [error, fieldsOf(error)["cause"]].some((each) => codeOf(each) === "SQLITE_ERROR");
  }

  act(): Promise<null> {
    return Promise.resolve(null);
  }

  holds(command: unknown): boolean {
    return this.isWaiting && (sqlBatchIn(command) ?? transactionIn(this.parts.program, command)) !== null;
  }

  whenOpen(command: unknown, limits: Limits): Promise<void> {
    return this.waitWhile(() => this.holds(command), limits);
  }

  /** Waits for the changeover, and for this member's migrations. Throws like `Gate.pass` and `check`. */
  async whenTakingBatches(limits: Limits): Promise<void> {
    await this.waitWhile(() => this.isWaiting, limits);
    this.check();
  }

  /** Runs a batch, and rolls it back. Call it in a read, after `whenTakingBatches`. */
  tryBatch(batch: SqlBatch): ReturnType<Trial["batch"]> {
    const { machine } = this.parts;
    try {
      const { maxCommandBytes } = this.internals.encoded;
      const tried = machine.rehearse(this.now, maxCommandBytes, (trial) => trial.batch(batch));
      encodeCommand(actionCodec, tried.entry, maxCommandBytes); // throws if the log would refuse it
      return tried;
    } catch (error) {
      throw error instanceof InvariantError ? this.rounds.fail(error) : machine.noted(error);
    }
  }

  async migrate(version: number, limits: Limits): Promise<void> {
    const { machine } = this.parts;
    const { migrator } = this;
    if (machine.version < version) migrator.tryAgain();
    const isComing = (): boolean => this.isWaiting || (migrator.servesOldSchema && migrator.failure === null);
    await this.waitWhile(() => machine.version < version && isComing(), limits);
    if (machine.version < version)
      throw new ActionRefusedError(this.problem ?? migrator.failure ?? machine.refusal ?? "", {}, "store");
  }

  noteBasis(basis: Basis, wasStale: boolean, entry: LogId): void {
    // A replayed line is long gone.
    if (this.parts.host.node.comparer.isRunning) this.rounds.noteBasis(basis, wasStale, entry);
  }

  async fireDue(limit: number, limits: Limits): Promise<LogIndex | null> {
    const { host, machine } = this.parts;
    await this.whenMigrated(limits);
    this.check();
    this.requireTrusted();
    // A timer whose entry is refused stays due. The later ones must not pass it, so they wait for the next batch too.
    let firstFailed = Infinity;
    const fire = (timer: StoredTimer, place: number, failure?: Error): Promise<Applied<unknown> | null> =>
      this.rounds.add({
        name: actionOf(timer)[0], // a timer is as slow as its transaction
        envelope: { type: "plain" },
        limits,
        isUpkeep: true,
        traceparent: null,
        bytes: 0,
        run: (trial) =>
          place > firstFailed ? null : this.waitingTimers.attempt(timer.rowid, () => trial.fire(timer.name, failure)),
        onFailure(error) {
          const isOwnFault = fitsNoEntry(error) || (error instanceof StorageError && error.operation === "transaction");
          if (!isOwnFault) firstFailed = Math.min(firstFailed, place); // its own fault might block them for ever
        },
      });
    const fireOrDrop = (timer: StoredTimer, place: number): Promise<Applied<unknown> | null> =>
      fire(timer, place).catch((error: unknown) => {
        if (fitsNoEntry(error)) return fire(timer, place, error);
        throw error;
      });
    const due = (count: number): number[] => machine.timers.due(host.stamps.next().clusterTime, count);
    const rowids = this.waitingTimers.next(due, Math.min(limit, MAX_FIRED)).slice(0, MAX_FIRED);
    const fired = await Promise.all(machine.timersAt(rowids).map(fireOrDrop));
    return fired.findLast((applied) => applied !== null)?.index ?? null;
  }

  private writeCall(command: unknown, options: CallOptions, timeoutMs: number): Promise<Applied<unknown>> | null {
    const call = sqlBatchIn(command) ?? transactionIn(this.parts.program, command);
    if (call === null) return null;
    const limits = limitsOf("propose", options, timeoutMs, this.internals.clock);
    return this.enqueue(command as WorkItem["envelope"], call, limits, options);
  }

  private diagnose(): string {
    const { host, machine } = this.parts;
    const metrics = host.node.metrics.value;
    const needsMigration = machine.logsEffects;
    const need = `the call needs ${needsMigration ? `migration ${machine.version + 1}` : "the switch to openDatabase"}`;
    if (metrics.leaderId === null) return diagnoseMetrics(metrics);
    return `${need}; ${this.migrator.delay ?? this.migrator.obstacle ?? "it is under way, so allow more time"}`;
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

  /** Emits when `isWaiting` or `check` may have changed, although the database has not. */
  get changes(): Observable<void> {
    return this.reviewed;
  }

  /** Makes one attempt of a command of the sessions. See `Hosting.write`. */
  write(command: unknown, options: CallOptions): Promise<Applied<unknown>> {
    const { host } = this.parts;
    try {
      return this.writeCall(command, options, host.checkCall(options)) ?? host.propose(command, options);
    } catch (error) {
      return Promise.reject(error as Error);
    }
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

  private async waitWhile(isHeld: () => boolean, limits: Limits): Promise<void> {
    while (isHeld()) await this.gate.pass(isHeld, limits, () => this.diagnose());
  }

  /**
   * Reports `migrationFailed` from now on.
   * @param hasFailedTrial says whether the next migration has failed without being logged.
   */
  private watchMigrations(hasFailedTrial = (): boolean => false): void {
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

  private review(): void {
    this.gate.review();
    this.reviewed.next();
  }

  private warnOnce(code: `RXRAFT_${string}`, message: string): void {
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
      if (refusal !== null || isSame(own, text)) continue;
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

  /** After the checkpoint, no start replays a call of `openSqlite`, whose code may now be deleted. */
  private noteChangeover(index: LogIndex): void {
    const { host, machine } = this.parts;
    if (machine.version === 0 || !host.node.comparer.isRunning) return;
    host.node.comparer.report({ type: "ChangedOver", index });
    this.internals.clock.yield(() => void host.node.takeSnapshot().catch(() => undefined)); // `SnapshotFailed` reports it
  }

  /** A trial that parks a timer publishes no change of the table, but it warns. */
  private watchParkedTimers(): Subscription {
    const { timers, warnings } = this.parts.machine;
    const { problems } = this.internals;
    return merge(timers.changes, warnings)
      .pipe(
        startWith(null),
        map(() => timers.hasParked),
        distinctUntilChanged(),
      )
      .subscribe((hasParked) => (hasParked ? problems.raise("timerWaits") : problems.clear("timerWaits")));
  }

  /** Holds a call until the migrations are applied, and then adds it to the work of the next round. */
  private async enqueue(
    envelope: WorkItem["envelope"],
    call: Call | SqlBatch,
    limits: Limits,
    options: AttemptOptions,
  ): Promise<Applied<unknown>> {
    const { host, machine } = this.parts;
    if (machine.isOpen && machine.disk.isApplyBlocked) throw applyBlockedError(host.node.id);
    if (this.holds(envelope)) await this.whenOpen(envelope, limits);
    this.check();
    const obstacle = obstacleToChangeover(machine);
    if (obstacle !== null) throw new ActionRefusedError(obstacle, {}, "store");
    if (!host.stamps.isKnown) await host.stamps.whenReady(limits);
    const input = isSqlBatch(call) ? call.statements : [call.name, ...call.args];
    const run = (trial: Trial, kept?: Tried): Tried => {
      this.requireTrusted();
      if (kept !== undefined) return kept;
      return this.unlessTooEarly(isSqlBatch(call) ? trial.batch(call) : trial.call(input, callerOf(envelope, call)));
    };
    // A call that waits in this member can't be lost, so it gets its whole time, like one in the leader's log.
    const { timeoutMs: attemptMs, operation, deadline, signal } = limits;
    const timeoutMs = Math.max(attemptMs, options.commitTimeoutMs ?? 0);
    const whole = { operation, deadline: deadline + timeoutMs - attemptMs, timeoutMs, signal };
    const item = {
      name: isSqlBatch(call) ? "" : (call.name as string),
      envelope,
      limits: whole,
      attemptMs,
      callerLimitMs: options[CALLER_LIMIT_MS],
      isUpkeep: options[IS_UPKEEP] === true,
      traceparent: options.traceparent ?? null,
      bytes: estimateBytes(input),
      run: bindContext(run),
    };
    return (await this.rounds.add(item)) as Applied<unknown>; // a call always has an entry
  }

  /** A refusal would be logged, and an idempotency key would repeat it after the migration. */
  private unlessTooEarly(tried: Tried): Tried {
    if (!this.needsMigration(tried.error)) return tried;
    const reason = this.migrator.delay ?? this.migrator.failure ?? "a migration is under way";
    throw this.unfittingMigrations(`the call has failed (${reasonOf(tried.error)}), and ${reason}`);
  }

  /** Why this member's code doesn't fit the database; null if it does, or will. */
  private get problem(): string | null {
    return this.parts.machine.conflict?.message ?? (this.migrator.servesOldSchema ? null : this.migrator.failure);
  }

  /** A migration that waits for other members must not hold up their rollout. One that has failed should. */
  private get unreadyReason(): string | null {
    if (this.problem !== null) return "a migration of this node has failed, or is not the cluster's; see its log";
    return this.isWaiting ? "the node has not applied its migrations yet" : null;
  }

  private requireFittingMigrations(): void {
    const { problem } = this;
    if (problem !== null) throw this.unfittingMigrations(problem);
  }

  /** A client tries another member after this error, which may still run the previous release. */
  private unfittingMigrations(problem: string): ConfigError {
    const allowed = `a list that the database can follow, but ${problem}`;
    const wrong = { option: "migrations", value: this.parts.program.migrations, allowed };
    // Node.js would print all the SQL below the message.
    return new ConfigError([Object.defineProperty(wrong, "value", { enumerable: false })]);
  }

  /** A member with wrong rows would log wrong values. */
  private requireTrusted(): void {
    const { id } = this.parts.host.node;
    if (!isOutvoted(this.internals.stream.fold.current)) return;
    const advice = this.parts.machine.sqliteVersions.conflict ?? "use another member, and replace this one";
    throw new DivergedError(`a majority has other rows than ${id}, so it runs no transaction; ${advice}`);
  }

  private reportDivergence(divergence: Divergence): void {
    const { node } = this.parts.host;
    node.comparer.report({
      type: "TransactionDiverged",
      index: divergence.index,
      message: this.describe(divergence),
    });
  }

  private describe({ index, difference, sqlite }: Divergence): string {
    const { host, machine } = this.parts;
    const advice = machine.sqliteVersions.explainRollback(sqlite) ?? "So the members differ; run `rxraft compare`";
    return `${host.node.id} has rolled back entry ${index}, which may have been acknowledged: ${difference}. ${advice}`;
  }

  private async compareAfter(divergence: Divergence): Promise<void> {
    const { compareNow, clock } = this.internals;
    warn("RXRAFT_STATES_DIFFER", this.describe(divergence));
    // The verdict comes as an event. Without a leader, the next one compares by itself.
    await compareNow?.(limitsOf("compare", {}, COMPARE_MS, clock)).catch(() => undefined);
  }
}

/** A timer with such an error is dropped. */
function fitsNoEntry(error: unknown): error is Error {
  return error instanceof CommandTooLargeError || error instanceof EncodingError;
}

function callerOf(envelope: WorkItem["envelope"], { user = "" }: Call): Caller {
  if (envelope.type !== "command") return { user, payer: user, client: null };
  const isRenewing = envelope.terms?.secret === undefined || envelope.terms.isRenewing === true;
  return { user, payer: user, client: { id: envelope.session, isRenewing } };
}
