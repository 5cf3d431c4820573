import type { Applier } from "./applier.js";
import type { NodeContext } from "./context.js";
import { ProblemList } from "./problem-list.js";

/** Longer than it takes to notice an application that blocks its thread, which has other problems. */
const STALL_MS = 45_000;
const LOOK_MS = 500;

/** Lists `applyStalled`. A state machine whose promise never settles leaves its thread free, so nothing else notices. */
export class ApplyWatch {
  private readonly problems: ProblemList;
  private batch = { through: 0, sinceAt: 0 };
  private lookedAt = 0;

  constructor(
    private readonly node: Pick<NodeContext, "core" | "clock" | "loop">,
    private readonly applier: Pick<Applier, "begunThrough">,
  ) {
    this.problems = new ProblemList(node, "applyStalled");
  }

  /** Call it after each turn. @param isExplained true if the node knows of another trouble. */
  settle(now: number, isExplained: boolean): void {
    if (now - this.lookedAt < LOOK_MS) return;
    this.lookedAt = now;
    const through = this.applier.begunThrough;
    const isApplying = through > this.node.core.appliedIndex && through < Infinity;
    if (isExplained || !isApplying || through !== this.batch.through) this.batch = { through, sinceAt: now };
    this.problems.replace(now - this.batch.sinceAt >= STALL_MS ? [{}] : []);
  }
}
