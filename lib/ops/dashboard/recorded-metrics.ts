import { isRecord } from "../../core/is-record.js";
import { initialMetrics } from "../../events/metrics.js";
import { problemsOf } from "../../events/problems/fold.js";
import { isMetrics } from "./shapes.js";

/**
 * Fills in the fields that the metrics in a recording of an earlier release lack. If they have no list of problems, it is
 * derived from the other fields. A value that is no metrics stays as it is, so that the caller's check refuses it.
 */
export function completedMetrics(recorded: unknown): unknown {
  if (!isRecord(recorded) || !("membership" in recorded)) return recorded;
  const initial = initialMetrics();
  const { application = {}, counters, latencies } = recorded;
  if (!isRecord(application) || !isRecord(counters) || !isRecord(latencies)) return recorded;
  const metrics = {
    ...initial,
    ...recorded,
    application: { ...initial.application, ...application },
    counters: { ...initial.counters, ...counters },
    latencies: { ...initial.latencies, ...latencies },
  };
  if ("problems" in recorded || !isMetrics(metrics)) return metrics;
  return { ...metrics, problems: problemsOf(metrics) };
}
