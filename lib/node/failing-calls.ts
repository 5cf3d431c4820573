import { ProposalIndeterminateError, type RaftError, StoppedError, TimeoutError } from "../base/errors.js";
import type { Clock } from "../base/ports.js";
import { judge } from "../base/retry-rules.js";
import { diagnoseMetrics } from "../events/diagnosis.js";
import type { CallKind, CallOutcomes } from "../events/internals.js";
import type { ProblemReporter } from "../events/problems/reporter.js";
import { CALLS_FAILING_MS } from "../events/problems/cluster-rules.js";
import type { EventStream } from "../events/stream.js";

/** Calls must fail for this long. */
const STREAK_MS = 60_000;
/** A longer time without a call begins a new streak. */
const MAX_GAP_MS = 120_000;
/** The time limits of a streak must add up to this, so that a few impatient calls raise nothing. */
const MIN_PATIENCE_MS = 5_000;
/** Thousands of calls may fail at once, so the problem is rewritten no more often. */
const REPORT_MS = 1_000;

/** Failures of one kind of call, without a success between them. */
interface Streak {
  readonly firstAt: number;
  lastAt: number;
  patienceMs: number;
  error: RaftError;
}

/** Lists `callsFailing`. It judges only the outcomes of calls, so it also covers the causes that no other watch knows. */
export class FailingCalls implements CallOutcomes {
  private readonly streaks: Record<CallKind, Streak | null> = { writes: null, reads: null };
  private reportedAt = -Infinity;

  constructor(
    private readonly clock: Clock,
    private readonly stream: Pick<EventStream, "fold">,
    private readonly problems: Pick<ProblemReporter, "raise" | "clear">,
  ) {}

  noteSuccess(kind: CallKind): void {
    if (this.streaks[kind] === null) return;
    this.streaks[kind] = null;
    this.report(this.clock.now());
  }

  noteFailure(kind: CallKind, error: unknown, limitMs: number): void {
    if (!isClusterAtFault(error)) return;
    const now = this.clock.now();
    const known = this.streaks[kind];
    const goesOn = known !== null && now - known.lastAt <= MAX_GAP_MS + limitMs;
    const streak = (this.streaks[kind] = goesOn ? known : { firstAt: now, lastAt: now, patienceMs: 0, error });
    streak.lastAt = now;
    streak.patienceMs += limitMs;
    streak.error = error;
    if (isLasting(streak, now) && now - this.reportedAt >= REPORT_MS) this.report(now);
  }

  private report(now: number): void {
    const kinds = (["writes", "reads"] as const).filter((kind) => isLasting(this.streaks[kind], now));
    const [latest] = kinds.flatMap((kind) => this.streaks[kind] ?? []).sort((a, b) => b.lastAt - a.lastAt);
    this.reportedAt = latest === undefined ? -Infinity : now;
    if (latest === undefined) this.problems.clear("callsFailing");
    else this.problems.raise("callsFailing", { calls: kinds.join(" and "), cause: this.causeOf(latest.error) });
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

function isLasting(streak: Streak | null, now: number): boolean {
  if (streak === null || now - streak.lastAt >= CALLS_FAILING_MS) return false;
  return streak.lastAt - streak.firstAt >= STREAK_MS && streak.patienceMs >= MIN_PATIENCE_MS;
}
