import { filter, merge, switchMap, take } from "rxjs";
import type { Applied, CallOptions } from "../../base/call.js";
import { ActionRefusedError } from "../../base/errors.js";
import { fieldsOf } from "../../base/fields.js";
import { EVOLUTION_FORMAT } from "../../base/formats.js";
import { judge } from "../../base/retry-rules.js";
import { type Limits, limitsOf } from "../../base/limits.js";
import { after, pause } from "../../base/waits.js";
import type { Lead } from "../../node/comparison/context.js";
import type { Delay } from "../../node/comparison/messages.js";
import { diagnoseMetrics } from "../../events/diagnosis.js";
import { emptyCall, type Entry, transactionIn, versionOf } from "../entries/calls.js";
import { Member, type MemberParts, refusalOf } from "../member.js";

const CALL_MS = 3_000;
const RETRY_MS = 100;
/** A leader that has not checked a new member within this time is not about to log its migration. */
const FIRST_CHECK_MS = 1_500;

/**
 * A member of `openSqlite`. The leader logs a migration once every member has said in a check that it has the version. A
 * member that runs the example of rxraft 0.1.0 answers no check, and so holds it back.
 *
 * The entry has the text, so it needs no version itself. Only after its success does a second entry stop older programs.
 * So the members can still go back after a refusal.
 */
export class LegacyMember extends Member {
  readonly readsWhileWaiting = true;
  /** True until the leader has had the chance to log a migration that all members have. */
  private isNew = true;

  constructor(parts: MemberParts) {
    super(parts);
    const { stream, clock } = this.internals;
    const checked = stream.published.pipe(filter(() => parts.host.node.comparer.wasChecked));
    const overdue = stream.published.pipe(
      filter(() => stream.fold.current.leaderId !== null),
      take(1),
      switchMap(() => after(FIRST_CHECK_MS, clock)),
    );
    const settle = (): void => {
      this.isNew = false;
      if (parts.machine.pending !== null) this.review();
    };
    this.lifetime.add(merge(checked, overdue).pipe(take(1)).subscribe(settle));
  }

  override get needsSnapshot(): boolean {
    return this.parts.machine.version > 0 && this.parts.hasSnapshotPolicy;
  }

  get newestMigration(): number {
    const { machine, program } = this.parts;
    return Math.min(program.migrations.length, machine.conflict === null ? Infinity : machine.version);
  }

  get hasWork(): boolean {
    return this.parts.machine.pending !== null || this.unrequiredVersion !== null;
  }

  /** In a new cluster, the agreed version is the one that all founders have. */
  get isWaiting(): boolean {
    const { machine, host } = this.parts;
    if (machine.pending === null || this.olderSqlite !== null) return false;
    const isFounded =
      machine.version >= host.node.comparer.agreed.machine || machine.migrations.value.at(-1)?.refusal !== null;
    return machine.version === 0 || this.isNew || !isFounded;
  }

  override start(): void {
    const { machine } = this.parts;
    const versions = machine.sqliteVersions;
    const noteDelay = (): void => {
      const obstacle = this.olderSqlite;
      const delay = obstacle && `migration ${machine.version + 1} waits, because ${obstacle}`;
      if (delay === versions.delay) return;
      versions.delay = delay;
      this.review();
    };
    this.lifetime.add(versions.compared.subscribe(noteDelay));
    this.watchMigrations();
  }

  act(lead: Lead): Promise<Delay | null> {
    return this.delayOf(lead, this.logMigrations(lead));
  }

  holds(command: unknown): boolean {
    const needed = this.versionNeededBy(command);
    const mustWait =
      needed > this.parts.machine.version || (needed > 0 && this.isWaiting && this.isTransaction(command));
    return mustWait && !this.parts.host.node.metrics.value.isOutdated;
  }

  async whenOpen(command: unknown, limits: Limits): Promise<void> {
    await this.whenMigrated(limits);
    await this.whenAt(this.versionNeededBy(command), limits);
  }

  async migrate(version: number, limits: Limits): Promise<void> {
    const { clock } = this.internals;
    const { host, machine } = this.parts;
    // Once this entry is applied, this member has caught up, and any refusal is a new one.
    const again = { ...emptyCall(0), forgetsRefusal: true } as const;
    while (machine.version < version && machine.conflict === null) {
      try {
        const timeoutMs = Math.max(1, Math.min(CALL_MS, limits.deadline - clock.now()));
        await this.propose(again, { timeoutMs, ...(limits.signal && { signal: limits.signal }) });
        break;
      } catch (error) {
        limits.signal?.throwIfAborted();
        if (judge(error) !== "again" || host.node.metrics.value.runningState !== "running") throw error;
        if (clock.now() >= limits.deadline) break;
        await pause(RETRY_MS, clock, limits.signal);
      }
    }
    await this.whenAt(version, limits);
  }

  protected writeCall(command: unknown, options: CallOptions, timeoutMs: number): Promise<Applied<unknown>> | null {
    const { machine } = this.parts;
    const legacy = machine.enterLegacy();
    const mayDoubt = machine.pending !== null || legacy.doubtedAt !== null;
    return mayDoubt && this.isTransaction(command)
      ? this.watchLegacy(legacy).propose(command, options, timeoutMs)
      : null;
  }

  protected isSameText(own: string, logged: string): boolean {
    return own === logged;
  }

  protected diagnose(): string {
    const { node } = this.parts.host;
    const metrics = node.metrics.value;
    const need = `the call needs migration ${this.parts.machine.version + 1}`;
    if (metrics.leaderId === null) return diagnoseMetrics(metrics);
    return `${need}, but ${node.comparer.delay?.reason ?? `the leader ${metrics.leaderId} has not logged it; it must have the same text, and use rxraft/sqlite`}`;
  }

  private async logMigrations(lead: Lead): Promise<string | null> {
    const { machine } = this.parts;
    let reason: string | null = null;
    while (
      machine.pending !== null &&
      (reason = obstacleTo(machine.pending.migration, lead) ?? this.olderSqlite) === null
    ) {
      const { pending } = machine;
      await this.internals.whenFormat(EVOLUTION_FORMAT, limitsOf("upgrade", {}, CALL_MS, this.internals.clock));
      await this.propose(pending, { timeoutMs: CALL_MS }, { format: EVOLUTION_FORMAT });
    }
    const version = this.unrequiredVersion;
    if (version !== null) await this.propose(emptyCall(version), { timeoutMs: CALL_MS });
    return reason;
  }

  /** @throws {ActionRefusedError} if a migration on the way is refused. */
  private async whenAt(version: number, limits: Limits): Promise<void> {
    const { machine } = this.parts;
    await this.waitWhile(() => machine.version < version && machine.pending !== null, limits);
    if (machine.version >= version) return;
    throw new ActionRefusedError(
      machine.conflict?.message ?? refusalOf(machine.version + 1, machine.refusal ?? ""),
      {},
      "store",
    );
  }

  /** Says whose SQLite may refuse the next migration, although that of others applies it. */
  private get olderSqlite(): string | null {
    const { machine } = this.parts;
    return machine.pending !== null && machine.isOpen
      ? machine.sqliteVersions.obstacleToUntried(machine.pending.text)
      : null;
  }

  private isTransaction(command: unknown): boolean {
    return transactionIn(this.parts.program, command) !== null;
  }

  private versionNeededBy(command: unknown): number {
    const fields = fieldsOf(command);
    return "command" in fields ? versionOf(this.parts.program, fields["command"]) : 0;
  }

  /** The version of the database, if a member with fewer migrations could still run on it. */
  private get unrequiredVersion(): number | null {
    const version = Math.min(this.parts.machine.version, this.newestMigration);
    return version > (this.parts.host.table()?.neededVersion ?? Infinity) ? version : null;
  }

  /** These entries need no session, because a second one has no further effect. */
  private propose(command: Entry, options: CallOptions, stamp: { readonly format?: number } = {}): Promise<unknown> {
    return this.parts.host.submit({ type: "plain", command, ...stamp }, { ...options, traceparent: null });
  }
}

function obstacleTo(version: number, { silent, migrations }: Lead): string | null {
  const lacking = new Set([...silent, ...[...migrations].flatMap(([id, known]) => (known < version ? [id] : []))]);
  if (lacking.size === 0) return null;
  return `${[...lacking].join(", ")} did not report it; upgrade or start each of them, with rxraft/sqlite, or remove a member that is gone for good`;
}
