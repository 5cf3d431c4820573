import type { Applier } from "./applier.js";
import type { NodeContext } from "./context.js";
import { ProblemList } from "./problem-list.js";

/** Longer than it takes to notice an application that blocks its thread, which has other problems. */
const STALL_MS = 45_000;

/** Lists `applyStalled`. A state machine whose promise never settles leaves its thread free, so nothing else notices. */
export class ApplyWatch {
  private readonly problems: ProblemList;
  private batch = { through: 0, sinceAt: 0 };
  private isListed = false;

  constructor(
    private readonly node: Pick<NodeContext, "core" | "clock" | "loop">,
    private readonly applier: Pick<Applier, "begunThrough">,
  ) {
    this.problems = new ProblemList(node, "applyStalled");
  }

  /** Call it after each turn. @param isExplained true if the node knows of another trouble. */
  settle(now: number, isExplained: boolean): void {
    const { batch, applier } = this;
    const isApplying = batch.through > this.node.core.appliedIndex && batch.through < Infinity;
    if (isExplained || !isApplying || applier.begunThrough !== batch.through) {
      batch.through = applier.begunThrough;
      batch.sinceAt = now;
    }
    const isStalled = now - batch.sinceAt >= STALL_MS;
    if (isStalled !== this.isListed) this.problems.replace(isStalled ? [{}] : []);
    this.isListed = isStalled;
  }
}
