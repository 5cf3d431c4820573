import { NO_PROBLEMS, type Problem } from "../../core/problem.js";
import { withProblems } from "../../events/problems/fold.js";
import type { Finding } from "../../events/problems/rule.js";
import { type ProblemCode, problemOf } from "../../events/problems/rules.js";
import type { NodeContext } from "./context.js";

interface ProblemSource extends Pick<NodeContext, "clock"> {
  readonly core: Pick<NodeContext["core"], "id" | "term">;
  readonly loop: Pick<NodeContext["loop"], "report">;
}

/** The engine's reporter for the problems of one code. The node's `ProblemReporter` may be in another thread. */
export class ProblemList {
  private problems = NO_PROBLEMS;

  constructor(
    private readonly node: ProblemSource,
    private readonly code: ProblemCode,
  ) {}

  get isEmpty(): boolean {
    return this.problems.length === 0;
  }

  /** Reports the list if it has changed. Returns the problems that are new. */
  replace(findings: readonly Finding[]): Problem[] {
    const { code, problems: before } = this;
    const { clock, core, loop } = this.node;
    const found = findings.map((finding) => problemOf(code, core.id, finding, clock.wallTime()));
    const problems = (this.problems = withProblems(before, code, found));
    if (problems !== before) loop.report({ type: "ProblemsReported", term: core.term, code, problems });
    return problems.filter((each) => !before.includes(each));
  }
}
