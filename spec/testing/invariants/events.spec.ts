import { Queue } from "../../../lib/core/queue.js";
import type { CoreStatus } from "../../../lib/core/state.js";
import { MetricsFold } from "../../../lib/events/metrics-fold.js";
import { initialMetrics } from "../../../lib/events/metrics.js";
import { InvariantViolation, type RunRecord } from "../../../lib/testing/invariants.js";
import { expectLateTurn, lateFoldEqualsState } from "../../../lib/testing/invariants/events.js";
import { body, event } from "../../support/events.js";

test.each(["ProblemsReported", "WarningRaised", "SubscriberFailed", "EntriesApplied"] as const)(
  "%s may overtake a turn of the node's thread, whose state is compared when its own event arrives",
  (type) => {
    const metrics = initialMetrics("a", "run-1");
    const run = {
      unpublished: new Queue(),
      fold: new MetricsFold(metrics),
      equalConfigurations: new Map(),
    } as RunRecord;
    expectLateTurn(run, [body("LatestLog")], { id: "wrong", applied: metrics.applied } as CoreStatus);
    expect(() => lateFoldEqualsState("a", run, event(1, type))).not.toThrow();
    expect(() => lateFoldEqualsState("a", run, event(2, "LatestLog"))).toThrow(InvariantViolation);
  },
);
