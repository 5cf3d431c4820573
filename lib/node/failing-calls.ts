import {
  OverloadedError,
  ProposalIndeterminateError,
  type RaftError,
  StoppedError,
  TimeoutError,
} from "../base/errors.js";
import type { Clock } from "../base/ports.js";
import { judge } from "../base/retry-rules.js";
import { diagnoseMetrics } from "../events/diagnosis.js";
import type { CallKind, CallOutcomes } from "../events/internals.js";
import type { ProblemReporter } from "../events/problems/reporter.js";
import { CALLS_FAILING_MS } from "../events/problems/cluster-rules.js";
import type { EventStream } from "../events/stream.js";
import { FailingMajority } from "./failing-majority.js";

/** Calls must fail for this long. */
const STREAK_MS = 60_000;
/** A longer time without a call begins a new streak. */
const MAX_GAP_MS = 120_000;
/** The time limits of a streak must add up to this, so that a few impatient calls raise nothing. */
const MIN_PATIENCE_MS = 5_000;
/** Thousands of calls may fail at once, so the problem is rewritten no more often. */
const REPORT_MS = 1_000;
const KINDS: readonly CallKind[] = ["writes", "reads"];

/** Failures of one kind of call that are no more than `MAX_GAP_MS` apart. */
interface Trouble {
  /** The failures since the last success. */
  streak: { readonly firstAt: number; patienceMs: number } | null;
  readonly majority: FailingMajority;
  lastAt: number;
  patienceMs: number;
  error: RaftError;
}

/** Lists `callsFailing`. It judges only the outcomes of calls, so it also covers the causes that no other watch knows. */
export class FailingCalls implements CallOutcomes {
  private readonly troubles: Record<CallKind, Trouble | null> = { writes: null, reads: null };
  private reportedAt = -Infinity;
  /** When a write has last succeeded while reads were failing. */
  private wroteAt = -Infinity;

  constructor(
    private readonly clock: Clock,
    private readonly stream: Pick<EventStream, "fold">,
    private readonly problems: Pick<ProblemReporter, "raise" | "clear">,
  ) {}

  noteSuccess(kind: CallKind, count = 1): void {
    if (kind === "writes" && this.troubles.reads !== null) this.wroteAt = this.clock.now();
    const trouble = this.troubles[kind];
    if (trouble === null) return;
    const now = this.clock.now();
    const before = extentOf(trouble, now);
    trouble.streak = null;
    trouble.majority.note(now, 0, count);
    if (!trouble.majority.hasFailures || now - trouble.lastAt >= CALLS_FAILING_MS) this.troubles[kind] = null;
    if (this.troubles[kind] === null || (before !== "few" && extentOf(trouble, now) !== before)) this.report(now);
  }

  noteFailure(kind: CallKind, error: unknown, limitMs: number): void {
    if (!isClusterAtFault(error)) return;
    const now = this.clock.now();
    const known = this.troubles[kind];
    const goesOn = known !== null && now - known.lastAt <= MAX_GAP_MS + limitMs;
    const trouble = goesOn
      ? known
      : { streak: null, majority: new FailingMajority(), lastAt: now, patienceMs: 0, error };
    this.troubles[kind] = trouble;
    const before = extentOf(trouble, now);
    trouble.streak ??= { firstAt: now, patienceMs: 0 };
    trouble.streak.patienceMs += limitMs;
    trouble.patienceMs += limitMs;
    trouble.lastAt = now;
    trouble.error = error;
    // The refusals of an overload let the other calls succeed.
    if (!(error instanceof OverloadedError)) trouble.majority.note(now, 1, 0);
    const extent = extentOf(trouble, now);
    if (extent !== before || (extent !== "few" && now - this.reportedAt >= REPORT_MS)) this.report(now);
  }

  private report(now: number): void {
    const kinds = KINDS.filter((kind) => extentOf(this.troubles[kind], now) !== "few");
    const [latest] = kinds.flatMap((kind) => this.troubles[kind] ?? []).sort((a, b) => b.lastAt - a.lastAt);
    this.reportedAt = now;
    if (latest === undefined) return this.problems.clear("callsFailing");
    const { writes, reads } = this.troubles;
    const isWriting = this.wroteAt > Math.max(reads?.streak?.firstAt ?? 0, now - MAX_GAP_MS);
    const isTotal = extentOf(writes, now) === "all" || (extentOf(reads, now) === "all" && !isWriting);
    const exception = isTotal ? "" : ", although some calls succeed";
    this.problems.raise("callsFailing", { calls: kinds.join(" and "), exception, cause: this.causeOf(latest.error) });
  }

  /** The message of a refusal may hold an age, which a problem must not. */
  private causeOf(error: RaftError): string {
    const isTimeout = error instanceof TimeoutError || error instanceof ProposalIndeterminateError;
    const diagnosis = isTimeout ? error.diagnosis : null;
    return diagnosis ?? `the last one ended with ${error.name}; ${diagnoseMetrics(this.stream.fold.snapshot())}`;
  }
}

/** Refusals and lost answers count like timeouts, because a member that is stuck for long enough refuses at once. */
function isClusterAtFault(error: unknown): error is RaftError {
  if (error instanceof ProposalIndeterminateError) return error.reason !== "aborted";
  return judge(error) === "again" && !(error instanceof StoppedError);
}

/** How many calls have failed for a minute. */
function extentOf(trouble: Trouble | null, now: number): "few" | "most" | "all" {
  if (trouble === null || now - trouble.lastAt >= CALLS_FAILING_MS) return "few";
  const { streak, majority, lastAt, patienceMs } = trouble;
  if (streak !== null && lastAt - streak.firstAt >= STREAK_MS && streak.patienceMs >= MIN_PATIENCE_MS) return "all";
  return majority.isLasting && patienceMs >= MIN_PATIENCE_MS ? "most" : "few";
}
