import type { Problem, RaftMetrics } from "../../../lib/index.js";

/** A node, a store, or the metrics of a member in another process. */
export type Member = RaftMetrics | { readonly metrics: { readonly value: RaftMetrics } };

/** Provokes a problem, calls `sees`, follows the problem's next step, and calls `seesHealth`. */
export type Case = (operator: {
  /** Checks the metrics, the gauge, `status` and the dashboard. The headline is the rule's title, unless it is given. */
  sees(members: readonly Member[], subject: string, headline?: string): Promise<Problem>;
  /** Checks that all four show no problem at all. */
  seesHealth(members: readonly Member[]): Promise<void>;
}) => Promise<void>;

export type Cases<Rules> = Record<keyof Rules, Case>;
