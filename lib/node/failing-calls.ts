import { ProposalIndeterminateError, type RaftError, StoppedError, TimeoutError } from "../base/errors.js";
import type { Clock } from "../base/ports.js";
import { judge } from "../base/retry-rules.js";
import { diagnoseMetrics } from "../events/diagnosis.js";
import type { CallKind } from "../core/application-events.js";
import type { CallOutcomes } from "../events/internals.js";
import type { ProblemReporter } from "../events/problems/reporter.js";
import type { EventStream } from "../events/stream.js";
import { Failures } from "./failures.js";

/** Failures that are further apart don't add up. */
const MAX_GAP_MS = 120_000;
/** Thousands of calls may fail at once, so the problem is rewritten no more often. */
const REPORT_MS = 1_000;
const KINDS: readonly CallKind[] = ["write", "read"];

/** Lists `callsFailing`. It judges only the outcomes of calls, so it also covers the causes that no other watch knows. */
export class FailingCalls implements CallOutcomes {
  private readonly failures: Record<CallKind, Failures | null> = { write: null, read: null };
  private reportedAt = -Infinity;
  /** When a write has last succeeded while reads were failing. */
  private wroteAt = -Infinity;

  constructor(
    private readonly clock: Clock,
    private readonly stream: Pick<EventStream, "fold">,
    private readonly problems: Pick<ProblemReporter, "raise" | "clear">,
  ) {}

  noteSuccess(kind: CallKind, count = 1): void {
    if (kind === "write" && this.failures.read !== null) this.wroteAt = this.clock.now();
    const failures = this.failures[kind];
    if (failures === null) return;
    const now = this.clock.now();
    const wasTotal = failures.extentAt(now) === "all";
    const isOver = failures.noteSuccesses(now, count) || now - failures.lastAt > MAX_GAP_MS;
    if (isOver) this.failures[kind] = null;
    if (isOver || wasTotal) this.report(now);
  }

  noteFailure(kind: CallKind, error: unknown, limitMs: number): void {
    if (!isClusterAtFault(error)) return;
    const now = this.clock.now();
    const known = this.failures[kind];
    const goesOn = known !== null && now - known.lastAt <= MAX_GAP_MS + limitMs;
    const failures = (this.failures[kind] = goesOn ? known : new Failures(now, error));
    const before = failures.extentAt(now);
    failures.noteFailure(now, error, limitMs);
    const extent = failures.extentAt(now);
    if (extent !== before || (extent !== "few" && now - this.reportedAt >= REPORT_MS)) this.report(now);
  }

  private report(now: number): void {
    const { write, read } = this.failures;
    const kinds = KINDS.filter((kind) => (this.failures[kind]?.extentAt(now) ?? "few") !== "few");
    const [latest] = kinds.flatMap((kind) => this.failures[kind] ?? []).sort((a, b) => b.lastAt - a.lastAt);
    this.reportedAt = now;
    if (latest === undefined) return this.problems.clear("callsFailing");
    const isWriting = this.wroteAt > Math.max(read?.streak?.firstAt ?? 0, now - MAX_GAP_MS);
    const isTotal = write?.extentAt(now) === "all" || (read?.extentAt(now) === "all" && !isWriting);
    const exception = isTotal ? "" : ", although some calls succeed";
    const calls = kinds.map((kind) => `${kind}s`).join(" and ");
    this.problems.raise("callsFailing", { calls, exception, cause: this.causeOf(latest.error) });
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
