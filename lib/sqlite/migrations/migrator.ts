import type { Subscription } from "rxjs";
import { ActionRefusedError, messageOf, StorageError, StorageFullError } from "../../base/errors.js";
import { fieldsOf } from "../../base/fields.js";
import { judge } from "../../base/retry-rules.js";
import { limitsOf } from "../../base/limits.js";
import { backoffMs, pause } from "../../base/waits.js";
import { isRestoredIndex } from "../../core/restored.js";
import { NO_QUERY } from "../../node/engine/calls/reads.js";
import { isRoomier } from "../disk/admission.js";
import type { Host } from "../../store/kind.js";
import type { MemberProgram } from "../base/program.js";
import type { SqliteMachine } from "../machine.js";
import { delayOfChangeover, obstacleToChangeover, stepToChangeover } from "./changeover.js";
import type { Rounds } from "../writing/rounds.js";
import { onlyAdds } from "../statements/migration-script.js";
import type { Trial, Tried } from "../writing/trial/trial.js";

const STEP_MS = 10_000;
const PAUSE_MS = { first: 50, max: 5_000 };
const ROOM_POLL_MS = 1_000;
/** Within `all`, a running member has connected to a new one, and has told its version of SQLite. */
const VERSIONS_MS = { all: 2_500, poll: 50 };

export interface MemberParts {
  readonly host: Host;
  readonly machine: SqliteMachine;
  readonly program: MemberProgram;
}

interface MigratorParts extends MemberParts {
  readonly lifetime: Subscription;
  readonly rounds: Rounds;
  /** @throws if this member must log nothing. */
  readonly requireTrusted: () => void;
  /** Is called when `failure` or `servesOldSchema` has changed. */
  readonly onChange: () => void;
}

/**
 * Logs the changeover, and then this member's migrations. One that fails in its trial is not logged. One that an older
 * SQLite may not understand waits for the members that have it, because it would stop them.
 */
export class SqliteMigrator {
  /** Why the latest attempt has made no progress. */
  obstacle: string | null = null;
  private failed: { readonly version: number; readonly message: string } | null = null;
  private isRunning = false;
  /** The latest migration that has had to wait for the SQLite of other members. */
  private delayed: number | null = null;
  private versionsWaitedMs = 0;
  /** The entry that the database had applied when this member first saw it with a schema. */
  private firstIndex: number | null = null;
  private readonly ended = new AbortController();

  constructor(private readonly parts: MigratorParts) {
    parts.lifetime.add(() => this.ended.abort());
  }

  /** Says how the next migration has failed; null if it has not, or if another member has succeeded since. */
  get failure(): string | null {
    return this.failed?.version === this.parts.machine.version + 1 ? this.failed.message : null;
  }

  /**
   * True from when a migration has to wait until all are applied. It stays true if one then fails: the rollout has gone
   * on meanwhile, so all members would refuse their calls at once.
   */
  get servesOldSchema(): boolean {
    return this.delayed !== null && this.parts.machine.pending !== null;
  }

  tryAgain(): void {
    this.failed = null;
    this.wake();
  }

  wake(): void {
    if (this.parts.machine.version > 0) this.firstIndex ??= this.parts.machine.current.value.index;
    if (this.delayed !== null && this.parts.machine.isOpen) this.parts.machine.sqliteVersions.delay = this.delay;
    if (!this.isRunning && this.hasWork) void this.run();
  }

  /** Says for which members the next migration waits; null if it doesn't. */
  get delay(): string | null {
    const { machine } = this.parts;
    if (machine.pending?.migration !== this.delayed || !machine.isOpen) return null;
    const obstacle = machine.sqliteVersions.obstacleTo(machine.pending.text);
    return obstacle && `migration ${this.delayed} waits, because ${obstacle}`;
  }

  private get hasWork(): boolean {
    const { host, machine } = this.parts;
    if (this.ended.signal.aborted || this.failure !== null || this.delay !== null) return false;
    if (machine.logsEffects) return machine.pending !== null;
    return (obstacleToChangeover(machine) ?? delayOfChangeover(host, machine)) === null;
  }

  private get followsRestore(): boolean {
    const { membership, lastLog } = this.parts.host.stream.fold.current;
    const [first, wait] = [this.firstIndex ?? Infinity, membership.effective.identity?.lockWait];
    return wait ? first <= wait.afterIndex : isRestoredIndex(lastLog.index) && !isRestoredIndex(first);
  }

  private async run(): Promise<void> {
    const { host, machine } = this.parts;
    this.isRunning = true;
    for (let retries = 0; this.hasWork;) {
      const { version } = machine;
      try {
        await this.step();
        this.obstacle = null;
      } catch (error) {
        this.obstacle = messageOf(error);
        const isFinal = judge(error) === "giveUp" && !(error instanceof StorageError);
        // If another member has logged the migration meanwhile, the error says nothing about the next one.
        if (isFinal && machine.pending?.migration === version + 1) this.refuse(version + 1, error);
        else await pause(backoffMs(PAUSE_MS.first, PAUSE_MS.max, retries), host.clock, this.ended.signal);
        retries = judge(error) === "again" ? 0 : retries + 1;
      }
    }
    this.isRunning = false;
  }

  private async step(): Promise<void> {
    const { host, machine, rounds, requireTrusted } = this.parts;
    await host.node.read(NO_QUERY, { timeoutMs: STEP_MS }); // the cluster may have had the migration long ago
    if (!this.hasWork) return;
    if (!machine.logsEffects) return stepToChangeover(host, machine);
    while (this.awaitsVersions) {
      await pause(VERSIONS_MS.poll, host.clock, this.ended.signal);
      this.versionsWaitedMs += VERSIONS_MS.poll;
    }
    const limits = limitsOf("upgrade", {}, STEP_MS, host.clock);
    if (!host.stamps.isKnown) await host.stamps.whenReady(limits);
    requireTrusted();
    let tried: { version: number; timers: number; hazards?: readonly string[]; mustWait?: boolean } = {
      version: 0,
      timers: 0,
    };
    const run = (trial: Trial): Tried | null => {
      tried = { version: machine.version + 1, timers: machine.timers.size };
      if (machine.pending === null || this.awaitsVersions) return null;
      const { text } = machine.pending;
      try {
        // Even one that must wait is tried, so that a mistake in it stops the rollout at this member.
        const { entry, hazards } = trial.migrate(text, this.followsRestore);
        tried = { ...tried, hazards, mustWait: machine.sqliteVersions.obstacleTo(text) !== null };
        return tried.mustWait === true ? null : { entry };
      } catch (cause) {
        throw cause instanceof StorageFullError ? new ActionRefusedError(cause.message, { cause }) : cause;
      }
    };
    const applied = await rounds.add({
      name: "(migration)",
      envelope: { type: "plain" },
      limits,
      traceparent: null,
      bytes: 0,
      isAlone: true,
      isUpkeep: true,
      run,
    });
    const { ok, message } = fieldsOf(fieldsOf(applied?.value)["value"]);
    const { version, timers, hazards = [], mustWait } = tried;
    if (mustWait === true) this.postpone(version);
    if (ok === false)
      this.fail(
        version,
        `migration ${version} is logged, and other members may have applied it, but this one has rolled it back: ${String(message)}`,
      );
    if (ok !== true) return;
    this.warnOfTimers(version, timers);
    for (const hazard of hazards) this.parts.host.warn("RXRAFT_SQL_HAZARD", `after migration ${version}, ${hazard}`);
  }

  private get awaitsVersions(): boolean {
    const { machine } = this.parts;
    if (this.versionsWaitedMs >= VERSIONS_MS.all || machine.pending === null) return false;
    return machine.sqliteVersions.lacksVersionsFor(machine.pending.text);
  }

  private postpone(version: number): void {
    const { node } = this.parts.host;
    this.delayed = version;
    const { delay } = this;
    if (delay !== null) this.parts.host.warn("RXRAFT_SQLITE_VERSIONS_DIFFER", `${node.id}: ${delay}`);
    this.parts.onChange();
  }

  private warnOfTimers(version: number, count: number): void {
    const { host, program } = this.parts;
    if (count === 0 || program.timerMigrations?.[version] !== undefined) return;
    if (onlyAdds(program.migrations[version - 1] ?? "")) return;
    const message = `migration ${version} leaves the actions of waiting timers and wills (${count}) as they are, and the new code will get them. To rewrite or drop them, give it \`timerMigrations.${version}\` before it runs, or else add a further migration. If they still fit, let that function return its argument`;
    host.warnings.report({ type: "TimersNotMigrated", version, count, message });
  }

  private refuse(version: number, error: unknown): void {
    this.fail(version, refusalOf(version, error instanceof ActionRefusedError ? error.reason : messageOf(error)));
    if (error instanceof ActionRefusedError && error.cause instanceof StorageFullError) void this.retryWithMoreRoom();
  }

  private fail(version: number, message: string): void {
    this.failed = { version, message };
    this.parts.host.warnings.report({ type: "MigrationFailed", version, reason: "threw", message });
    this.parts.onChange();
  }

  /** Each attempt blocks the thread and may fill the disk, so time alone is no reason for another. */
  private async retryWithMoreRoom(): Promise<void> {
    const { host, machine } = this.parts;
    const { failed } = this;
    const { signal } = this.ended;
    const isOver = (): boolean => signal.aborted || this.failed !== failed || this.failure === null;
    if (isOver()) return;
    const { upkeep } = machine.disk;
    const { leeway } = upkeep;
    do await pause(ROOM_POLL_MS, host.clock, signal);
    while (!isOver() && !isRoomier(upkeep.leeway, leeway));
    if (!isOver()) this.tryAgain();
  }
}

export function refusalOf(version: number, refusal: string): string {
  return `migration ${version} has changed nothing: ${refusal}. Correct it and restart the members, or correct the data and call migrate(${version})`;
}
