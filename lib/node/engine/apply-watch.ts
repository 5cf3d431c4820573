import type { HealthInput } from "../../core/turn.js";
import type { Applier } from "./applier.js";
import type { ClientCalls } from "./calls/client-calls.js";
import type { NodeContext } from "./context.js";
import { ProblemList } from "./problem-list.js";

/** Longer than it takes to notice an application that blocks its thread, which has other problems. */
const STALL_MS = 45_000;
const LOOK_MS = 500;
/** Batches this slow add up, because `ApplyLag` counts only a second of each. */
const SLOW_MS = 4_000;
/** Slow batches and timeouts belong to one stall if they are at most this far apart. */
const GAP_MS = 45_000;

/** Lists `applyStalled`. A state machine whose promise never settles leaves its thread free, so nothing else notices. */
export class ApplyWatch {
  /**
   * A stalled member is unfit. A slow one only declines leadership: it may merely lack the callers whose timeouts would
   * make it stalled, and leadership would then wander.
   */
  pace: HealthInput["applyPace"] = "quick";
  private readonly problems: ProblemList;
  private batch = { through: 0, sinceAt: 0 };
  /** Null unless the latest batches were slow. */
  private slow: { readonly sinceAt: number; readonly lastAt: number; readonly isRepeated: boolean } | null = null;
  private lookedAt = 0;

  constructor(
    private readonly node: Pick<NodeContext, "core" | "clock" | "loop">,
    private readonly applier: Pick<Applier, "begunThrough">,
    private readonly calls: Pick<ClientCalls, "timedOutAt">,
  ) {
    this.problems = new ProblemList(node, "applyStalled");
  }

  /** Call it after each turn. @param isExplained true if the node knows of another trouble. */
  settle(now: number, isExplained: boolean): void {
    if (now - this.lookedAt < LOOK_MS) return;
    this.lookedAt = now;
    const through = this.applier.begunThrough;
    const { appliedIndex } = this.node.core;
    const isApplying = through > appliedIndex && through < Infinity;
    const wasQuick = appliedIndex > this.batch.through; // a batch has begun and ended since the last look
    if (isExplained || !isApplying || through !== this.batch.through) this.batch = { through, sinceAt: now };
    if (isExplained || wasQuick || now - (this.slow?.lastAt ?? now) > GAP_MS) this.slow = null;
    const batchMs = now - this.batch.sinceAt;
    if (batchMs >= SLOW_MS) {
      const sinceAt = this.slow?.sinceAt ?? this.batch.sinceAt;
      this.slow = { sinceAt, lastAt: now, isRepeated: sinceAt < this.batch.sinceAt };
    }
    const { slow } = this;
    const isTooSlow = slow?.isRepeated === true && slow.lastAt - slow.sinceAt >= STALL_MS;
    const isStalled = batchMs >= STALL_MS || (isTooSlow && now - this.calls.timedOutAt <= GAP_MS);
    const isSlow = batchMs >= SLOW_MS || slow?.isRepeated === true;
    const hasRecovered = this.pace === "stalled" && !isStalled;
    this.pace = isStalled ? "stalled" : isSlow ? "slow" : "quick";
    // The problem explains why the member is unfit, so it ends a turn later, when the core knows of the recovery.
    if (hasRecovered) this.lookedAt = -Infinity;
    else this.problems.replace(isStalled ? [{}] : []);
  }
}
