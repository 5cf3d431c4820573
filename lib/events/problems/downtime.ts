import type { NodeId } from "../../core/entry.js";
import type { RaftMetrics } from "../metrics.js";

/** A member counts as down after this time. Its outage is over once it has been up for as long, so a crash loop is one. */
const RESTART_MS = 10_000;

/** The members that are silent or don't run. */
export function downNow(answers: readonly RaftMetrics[], silent: readonly NodeId[]): NodeId[] {
  return [...silent, ...answers.flatMap(({ nodeId, runningState }) => (runningState === "running" ? [] : nodeId))];
}

/** Tells an outage from a restart, for a watcher that looks at least once a second. */
export class Downtime {
  readonly #outages = new Map<NodeId, { readonly sinceAt: number; readonly lastAt: number }>();

  /** Returns the members that have been down for long. One that is back stays down until it has a leader. */
  update(answers: readonly RaftMetrics[], silent: readonly NodeId[], now: number): NodeId[] {
    const outages = this.#outages;
    const returning = answers.filter(({ nodeId, leaderId }) => leaderId === null && outages.has(nodeId));
    const down = [...downNow(answers, silent), ...returning.map(({ nodeId }) => nodeId)];
    for (const id of down) outages.set(id, { sinceAt: outages.get(id)?.sinceAt ?? now, lastAt: now });
    for (const [id, { lastAt }] of outages) if (now - lastAt >= RESTART_MS) outages.delete(id);
    return down.filter((id) => now - (outages.get(id)?.sinceAt ?? now) >= RESTART_MS);
  }
}
