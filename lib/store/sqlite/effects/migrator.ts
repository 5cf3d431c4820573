import type { Subscription } from "rxjs";
import { ActionRefusedError, messageOf, StorageError, StorageFullError } from "../../../base/errors.js";
import { fieldsOf } from "../../../base/fields.js";
import { judge } from "../../../base/judgement.js";
import { limitsOf } from "../../../base/limits.js";
import { pause } from "../../../base/waits.js";
import { warn } from "../../../base/warning.js";
import { isRestoredIndex } from "../../../core/restored.js";
import { NO_QUERY } from "../../../node/engine/calls/reads.js";
import type { NodeInternals } from "../../../events/internals.js";
import { timersNotMigrated } from "../../reducer/timer-edits.js";
import { isRoomier } from "../disk/admission.js";
import { type MemberParts, refusalOf } from "../member.js";
import { logChangeover } from "./changeover.js";
import type { Rounds } from "./rounds.js";
import { onlyAdds } from "./script.js";
import type { Trial, Tried } from "./trial.js";

const STEP_MS = 10_000;
const PAUSE_MS = { first: 50, max: 5_000 };
const ROOM_POLL_MS = 1_000;

interface MigratorParts extends Pick<MemberParts, "host" | "machine" | "program"> {
  readonly internals: Required<NodeInternals>;
  readonly lifetime: Subscription;
  readonly rounds: Rounds;
  /** @throws if this member must log nothing. */
  readonly requireTrusted: () => void;
  readonly changesOverAtOnce: () => boolean;
  readonly onFailure: () => void;
}

/** Logs this member's migrations, without waiting for other members. A migration that fails in its trial is not logged. */
export class SqliteMigrator {
  /** Why the latest attempt has made no progress. */
  obstacle: string | null = null;
  private failed: { readonly version: number; readonly message: string } | null = null;
  private isRunning = false;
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

  tryAgain(): void {
    this.failed = null;
    this.wake();
  }

  wake(): void {
    if (this.parts.machine.version > 0) this.firstIndex ??= this.parts.machine.current.value.index;
    if (!this.isRunning && this.hasWork) void this.run();
  }

  private get hasWork(): boolean {
    const { machine } = this.parts;
    if (this.ended.signal.aborted || this.failure !== null) return false;
    return machine.logsEffects ? machine.pending !== null : this.parts.changesOverAtOnce();
  }

  private get followsRestore(): boolean {
    const { membership, lastLog } = this.parts.internals.stream.fold.current;
    const [first, wait] = [this.firstIndex ?? Infinity, membership.effective.identity?.lockWait];
    return wait ? first <= wait.afterIndex : isRestoredIndex(lastLog.index) && !isRestoredIndex(first);
  }

  private async run(): Promise<void> {
    const { machine, internals } = this.parts;
    this.isRunning = true;
    for (let pauseMs = PAUSE_MS.first; this.hasWork;) {
      try {
        await this.step();
        this.obstacle = null;
      } catch (error) {
        this.obstacle = messageOf(error);
        const isFinal = judge(error) === "giveUp" && !(error instanceof StorageError);
        if (isFinal && machine.pending !== null) this.fail(machine.pending.migration, error);
        else await pause(pauseMs, internals.clock, this.ended.signal);
        pauseMs = judge(error) === "again" ? PAUSE_MS.first : Math.min(2 * pauseMs, PAUSE_MS.max);
      }
    }
    this.isRunning = false;
  }

  private async step(): Promise<void> {
    const { host, machine, internals, rounds, requireTrusted } = this.parts;
    await host.node.read(NO_QUERY, { timeoutMs: STEP_MS }); // the cluster may have had the migration long ago
    if (!this.hasWork) return;
    if (!machine.logsEffects) return logChangeover(host, internals);
    const limits = limitsOf("upgrade", {}, STEP_MS, internals.clock);
    if (!host.stamps.isReady) await host.stamps.whenReady(limits);
    requireTrusted();
    let tried = { version: 0, timers: 0 };
    const run = (trial: Trial): Tried | null => {
      tried = { version: machine.version + 1, timers: machine.timers.size };
      try {
        return machine.pending && trial.migrate(machine.pending.text, this.followsRestore);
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
      run,
    });
    const { ok, message } = fieldsOf(fieldsOf(applied?.value)["value"]);
    if (ok === false) throw new ActionRefusedError(String(message));
    if (ok === true) this.warnOfTimers(tried.version, tried.timers);
  }

  private warnOfTimers(version: number, count: number): void {
    const { host, program } = this.parts;
    if (count === 0 || program.timerMigrations?.[version] !== undefined) return;
    if (onlyAdds(program.migrations[version - 1] ?? "")) return;
    const event = timersNotMigrated(version, count, `\`timerMigrations.${version}\``);
    host.node.comparer.report(event);
    warn("RXRAFT_TIMERS_NOT_MIGRATED", event.message);
  }

  private fail(version: number, error: unknown): void {
    const message = refusalOf(version, error instanceof ActionRefusedError ? error.reason : messageOf(error));
    this.failed = { version, message };
    this.parts.host.node.comparer.report({ type: "MigrationFailed", version, reason: "threw", message });
    warn("RXRAFT_MIGRATION_FAILED", message);
    this.parts.onFailure();
    if (error instanceof ActionRefusedError && error.cause instanceof StorageFullError) void this.retryWithMoreRoom();
  }

  /** Each attempt blocks the thread and may fill the disk, so time alone is no reason for another. */
  private async retryWithMoreRoom(): Promise<void> {
    const { machine, internals } = this.parts;
    const { failed } = this;
    const { signal } = this.ended;
    const isOver = (): boolean => signal.aborted || this.failed !== failed || this.failure === null;
    if (isOver()) return;
    const { upkeep } = machine.disk;
    const { leeway } = upkeep;
    do await pause(ROOM_POLL_MS, internals.clock, signal);
    while (!isOver() && !isRoomier(upkeep.leeway, leeway));
    if (!isOver()) this.tryAgain();
  }
}
