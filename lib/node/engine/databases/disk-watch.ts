import type { DatabaseFiles, DiskSurvey } from "../../../base/database-files.js";
import type { StorageUsage } from "../../../base/ports.js";
import type { RaftEventBody } from "../../../core/events.js";
import type { NodeContext } from "../context.js";
import type { FactExchange } from "../fact-exchange.js";
import type { LostFiles } from "../lost-files.js";
import type { SnapshotKeeper } from "../snapshots/keeper.js";

const SURVEY_MS = 500;
/** A smaller change of a size is no event. */
const STEP = { share: 1 / 100, bytes: 256 << 10 };

/** Asks a database about its disk, tells the other members, and joins the answer with the events about the log's files. */
export class DiskWatch {
  /** Null until the first survey. */
  private latest: DiskSurvey | null = null;
  /** Null if the storage doesn't measure itself. There are no events about the disk then. */
  private logUsage: StorageUsage | null = null;
  private reported: StorageUsage | null = null;
  private isReportedFull = false;
  /** How many of the log and the database are full. */
  private fullParts = 0;
  private phase: "waiting" | "asking" | "closed" = "waiting";
  private cancelTimer = (): void => undefined;

  constructor(
    private readonly node: Pick<NodeContext, "clock" | "core" | "fail" | "loop">,
    private readonly files: DatabaseFiles,
    private readonly facts: FactExchange,
    private readonly keeper: Pick<SnapshotKeeper, "notePressure">,
    private readonly lostFiles: Pick<LostFiles, "note">,
    private readonly onApplyBlocked: (isBlocked: boolean) => void,
  ) {}

  get versionConflict(): string | null {
    return this.latest?.versionConflict ?? null;
  }

  get isApplyBlocked(): boolean {
    return this.latest?.isApplyBlocked ?? false;
  }

  /** Asks now, and regularly from then on. */
  survey(): void {
    if (this.phase !== "waiting") return;
    const { core, fail } = this.node;
    this.phase = "asking";
    this.cancelTimer();
    this.files.survey({ self: core.id, configuration: core.configuration, peers: this.facts.ofPeers }).then(
      (survey) => this.take(survey),
      (error: unknown) => fail("measure", error),
    );
  }

  noteLogUsage(usage: StorageUsage): void {
    this.logUsage = usage;
    this.reportUsage();
  }

  /** The log and the database may be full at once. Subscribers get the first `StorageFull`, and the last `StorageFreed`. */
  joined(events: readonly RaftEventBody[]): readonly RaftEventBody[] {
    return events.filter(({ type }) => {
      if (type === "StorageFull") return (this.fullParts += 1) === 1;
      return type !== "StorageFreed" || (this.fullParts -= 1) === 0;
    });
  }

  close(): void {
    this.phase = "closed";
    this.cancelTimer();
  }

  private take(survey: DiskSurvey): void {
    if (this.phase === "closed") return;
    if (survey.loss !== undefined) return this.lostFiles.note(survey.loss);
    const { clock, core, loop } = this.node;
    const { term } = core;
    const { shortage, versionConflict: conflict } = survey;
    if (conflict !== this.versionConflict)
      loop.report({
        type: "SqliteVersionsChanged",
        term,
        isConflict: conflict !== null,
        message: conflict ?? "the connected members run one version of SQLite",
      });
    const wasBlocked = this.isApplyBlocked;
    this.latest = survey;
    this.phase = "waiting";
    this.cancelTimer = clock.schedule(SURVEY_MS, () => this.survey());
    this.facts.share(survey.facts);
    this.keeper.notePressure(survey.logPressure);
    if (survey.isApplyBlocked !== wasBlocked) this.onApplyBlocked(survey.isApplyBlocked);
    const { reported } = this;
    if (reported === null) return;
    if (hasNews(survey, reported) || reported.isLogFull !== core.isStorageFull) this.reportUsage();
    if (this.isReportedFull === (shortage !== null)) return;
    this.isReportedFull = shortage !== null;
    loop.report(
      shortage === null
        ? { type: "StorageFreed", term }
        : { type: "StorageFull", term, error: shortage, isOnlyGrowthRefused: !survey.isApplyBlocked },
    );
  }

  private reportUsage(): void {
    const { core, loop } = this.node;
    const { latest, logUsage } = this;
    if (logUsage === null) return;
    this.reported = {
      ...logUsage,
      ...(latest !== null && { databaseBytes: latest.databaseBytes, isLogFull: core.isStorageFull }),
      ...(latest !== null && latest.freeBytes < Infinity && { freeBytes: latest.freeBytes }),
      ...(latest !== null && latest.marginBytes < Infinity && { marginBytes: latest.marginBytes }),
      ...(latest?.isGrowthRefused === true && { isGrowthRefused: true }),
      ...(this.isApplyBlocked && { isApplyBlocked: true }),
    };
    loop.report({ type: "StorageMeasured", term: core.term, ...this.reported });
  }
}

function hasNews(survey: DiskSurvey, reported: StorageUsage): boolean {
  const { marginBytes = Infinity, isGrowthRefused = false, isApplyBlocked = false } = reported;
  const wasLow = marginBytes < 0;
  const isLow = survey.marginBytes < 0;
  return (
    differs(reported.databaseBytes, survey.databaseBytes) ||
    differs(reported.freeBytes, survey.freeBytes) ||
    differs(reported.marginBytes, survey.marginBytes) ||
    wasLow !== isLow ||
    isGrowthRefused !== survey.isGrowthRefused ||
    isApplyBlocked !== survey.isApplyBlocked
  );
}

function differs(reported: number | undefined, bytes: number): boolean {
  if (reported === undefined) return bytes < Infinity;
  return Math.abs(reported - bytes) >= Math.max(STEP.bytes, STEP.share * Math.abs(reported));
}
