import { distinctUntilChanged, exhaustMap, merge, type Observable, type Subscription } from "rxjs";
import { START_AFRESH } from "../base/development-advice.js";
import { limitsOf } from "../base/limits.js";
import type { LogIndex } from "../core/entry.js";
import { hasMinFormat } from "../core/versions.js";
import type { Divergence } from "./applying/apply.js";
import type { LoggedMigration } from "./file/own-tables.js";
import { delayOfChangeover, obstacleToChangeover } from "./migrations/changeover.js";
import { isSame } from "./migrations/checks/edited-list.js";
import { type MemberParts, refusalOf } from "./migrations/migrator.js";

const COMPARE_MS = 60_000;

/** Turns what happens to a member's database into events, problems and warnings. */
export class MemberReports {
  constructor(
    private readonly parts: MemberParts,
    private readonly lifetime: Subscription,
  ) {
    const { host, machine } = parts;
    machine.slow.reportTo(host);
    lifetime.add(machine.migrations.subscribe((logged) => this.warnOfEdits(logged)));
    lifetime.add(machine.migrated.subscribe((migration) => this.reportMigration(migration)));
    lifetime.add(machine.damage.pipe(distinctUntilChanged()).subscribe((problem) => this.reportDamage(problem)));
    lifetime.add(machine.diverged.subscribe((divergence) => this.reportDivergence(divergence)));
    lifetime.add(machine.diverged.pipe(exhaustMap((divergence) => this.compareAfter(divergence))).subscribe());
  }

  /**
   * Lists the problems that need an open database, from now on.
   * @param hasFailedTrial says whether the next migration has failed without being logged.
   * @param trials emits when that may have changed.
   */
  start(hasFailedTrial: () => boolean, trials: Observable<void>): void {
    const { lifetime } = this;
    const { machine } = this.parts;
    lifetime.add(merge(machine.migrations, trials).subscribe(() => this.reportFailedMigration(hasFailedTrial())));
    lifetime.add(machine.schemaStopsWrites.subscribe((stops) => this.setProblem("schemaStopsWrites", stops)));
    lifetime.add(machine.sqliteVersions.compared.subscribe(() => this.reportChangeover()));
  }

  private warnOfEdits(logged: readonly LoggedMigration[]): void {
    const { host, machine, program } = this.parts;
    const { id } = host.node;
    if (machine.conflict !== null)
      return machine.warnOnce(
        "RXRAFT_MIGRATION_EDITED",
        `${id} logs no migration, because ${machine.conflict.message}`,
      );
    for (const { version, text, refusal } of logged) {
      const own = program.migrations[version - 1] ?? text;
      if (refusal !== null || isSame(own, text)) continue;
      const message = `${id} ignores its migration ${version}, because the cluster has applied another text; put that back from the table raft_migrations, and add a migration. ${START_AFRESH}`;
      machine.warnOnce("RXRAFT_MIGRATION_EDITED", message);
    }
  }

  private reportMigration({ version, index, refusal }: LoggedMigration & { readonly index: LogIndex }): void {
    const { comparer, warnings } = this.parts.host;
    if (!comparer.isRunning) return; // a replay
    if (refusal === null) return comparer.report({ type: "StateMigrated", version, index });
    warnings.report({ type: "MigrationFailed", version, reason: "threw", message: refusalOf(version, refusal) });
  }

  private reportDamage(problem: string | null): void {
    const { node, comparer, warn } = this.parts.host;
    comparer.noteDamage(problem !== null);
    this.setProblem("databaseDamaged", problem !== null);
    if (problem !== null) warn("RXRAFT_DATABASE_DAMAGED", `${node.id}: ${problem}`);
  }

  private reportDivergence(divergence: Divergence): void {
    const { index } = divergence;
    this.parts.host.comparer.report({ type: "TransactionDiverged", index, message: this.describe(divergence) });
  }

  private async compareAfter(divergence: Divergence): Promise<void> {
    const { compareNow, clock, warn } = this.parts.host;
    warn("RXRAFT_STATES_DIFFER", this.describe(divergence));
    // The verdict comes as an event. Without a leader, the next one compares by itself.
    await compareNow?.(limitsOf("compare", {}, COMPARE_MS, clock)).catch(() => undefined);
  }

  private describe({ index, difference, sqlite }: Divergence): string {
    const { host, machine } = this.parts;
    const advice = machine.sqliteVersions.explainRollback(sqlite) ?? "So the members differ; run `rxraft compare`";
    return `${host.node.id} has rolled back entry ${index}, which may have been acknowledged: ${difference}. ${advice}`;
  }

  private reportFailedMigration(hasFailedTrial: boolean): void {
    const { host, machine } = this.parts;
    const { problems } = host;
    if (machine.conflict === null && machine.refusal === null && !hasFailedTrial) problems.clear("migrationFailed");
    else problems.raise("migrationFailed", { version: String(machine.conflict?.version ?? machine.version + 1) });
  }

  /** As long as the cluster lacks its format, the engine lists this problem. */
  private reportChangeover(): void {
    const { host, machine } = this.parts;
    const { problems, stream } = host;
    const cause = delayOfChangeover(host, machine) ?? obstacleToChangeover(machine);
    if (cause === null || !hasMinFormat(stream.fold.current.membership.committed)) problems.clear("upgradeBlocked");
    else problems.raise("upgradeBlocked", { cause });
  }

  private setProblem(code: "schemaStopsWrites" | "databaseDamaged", exists: boolean): void {
    const { problems } = this.parts.host;
    if (exists) problems.raise(code);
    else problems.clear(code);
  }
}
