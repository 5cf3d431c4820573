import type { Clock } from "../../base/ports.js";
import type { NodeInternals } from "../../events/internals.js";

const FAILURES_IN_A_ROW = 3;
const PROBATION_MS = 60_000;

/** By node. Jobs of one name, such as all unnamed ones, share a problem. */
const FAILING = /* @__PURE__ */ new WeakMap<object, Set<JobHealth>>();

/** Raises and ends the problem `jobFailing` for one job. */
export class JobHealth {
  private failures = 0;
  private cancelProbation: (() => void) | undefined;

  constructor(
    private readonly problems: NodeInternals["problems"],
    private readonly job: string,
  ) {}

  /** For a run that may never end. It counts as a success once it has lasted for a while. */
  beginProbation(clock: Clock): void {
    this.cancelProbation?.();
    if (this.failures > 0) this.cancelProbation = clock.schedule(PROBATION_MS, () => this.noteSuccess());
  }

  noteFailure(): void {
    this.cancelProbation?.();
    this.failures += 1;
    if (this.failures >= FAILURES_IN_A_ROW) this.raiseProblem();
  }

  /** Call it directly when a slot is given up, because the next run may be a day away. */
  raiseProblem(): void {
    FAILING.set(this.problems, (FAILING.get(this.problems) ?? new Set<JobHealth>()).add(this));
    this.problems.raise("jobFailing", { job: this.job });
  }

  noteSuccess(): void {
    this.failures = 0;
    this.endProblem();
  }

  /** Call it when the job no longer runs here. Its failures still count if it comes back. */
  endProblem(): void {
    this.cancelProbation?.();
    const failing = FAILING.get(this.problems);
    if (failing?.delete(this) === true && ![...failing].some(({ job }) => job === this.job))
      this.problems.clear("jobFailing", this.job);
  }
}
