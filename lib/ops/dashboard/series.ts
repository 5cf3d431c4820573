import type { RaftMetrics } from "../../index.js";
import { historyIn } from "../../remote/watch/trusted-addresses.js";
import { endOf, type Span } from "./facts.js";
import type { History } from "./history.js";

/**
 * The values of the charts. Value `i` covers the interval ending at `timesMs[i]`, and is null if nothing was measured.
 */
export interface Series extends Readonly<Record<"writes" | "reads" | "commitMs" | "diskMs", (number | null)[]>> {
  readonly timesMs: number[];
}

const MAX_POINTS = 150;

/**
 * Computes the charts' values for a time span. Samples the metrics at whole seconds, because the history caches the
 * metrics for those times. `writes` and `reads` are rates per second.
 */
export function seriesOf(history: History, { fromMs, toMs }: Span): Series {
  const seconds = Math.max(1, Math.ceil((toMs - fromMs) / MAX_POINTS / 1000));
  const stepMs = seconds * 1000;
  const series: Series = { timesMs: [], writes: [], reads: [], commitMs: [], diskMs: [] };
  const startMs = Math.floor(fromMs / stepMs) * stepMs;
  let before = history.metricsAt(endOf(startMs));
  for (let timeMs = startMs + stepMs; timeMs <= toMs; timeMs += stepMs) {
    const after = history.metricsAt(endOf(timeMs));
    // Leave out the nodes without new events. Also leave out restarted nodes, because a restart resets the counters.
    const pairs = [...after].flatMap(([id, now]) => {
      const then = before.get(id);
      return then?.runId === now.runId && now.seq > then.seq ? [{ then, now }] : [];
    });
    const growth = (read: (metrics: RaftMetrics) => number): number =>
      pairs.reduce((sum, { then, now }) => sum + read(now) - read(then), 0);
    const mean = (name: "commit" | "append"): number | null => {
      const samples = growth(({ latencies }) => latencies[name].count);
      return samples > 0 ? growth(({ latencies }) => latencies[name].sumMs) / samples : null;
    };
    // Count only the growth of the cluster's highest commit index. A lagging node's commit index also grows while the
    // node catches up, but those entries are not new writes.
    const committed = Math.max(0, ...[...before.values()].map((then) => then.committed.index));
    // Indexes of two histories can't be compared: a recovery or a restore skips trillions of them.
    const histories = new Set([...before.values(), ...after.values()].map(historyIn).filter((id) => id !== 0));
    const writes = Math.max(0, ...pairs.map(({ now }) => now.committed.index - committed));
    series.timesMs.push(timeMs);
    series.writes.push(committed > 0 && pairs.length > 0 && histories.size <= 1 ? writes / seconds : null);
    series.reads.push(pairs.length > 0 ? growth(({ counters }) => counters.readsServed) / seconds : null);
    series.commitMs.push(mean("commit"));
    series.diskMs.push(mean("append"));
    before = after;
  }
  return series;
}
