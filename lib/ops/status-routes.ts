import { RaftError, TimeoutError } from "../base/errors.js";
import { isMember } from "../core/configuration.js";
import { NO_QUERY } from "../engine/calls/reads.js";
import type { OpsNode, Routes } from "./handler.js";

/**
 * The routes that report this node's state. The public routes never include error messages, because anybody may read
 * these routes, and an error from the state machine may contain application data.
 */
export const STATUS_ROUTES: Routes = {
  "/metrics.json": {
    help: "GET: the node's metrics: role, term, leader, log, members and counters",
    GET: (exchange, { node }) => exchange.json(node.metrics.value),
  },
  "/metrics": {
    help: "GET: the metrics for Prometheus",
    isPublic: true,
    GET: async (exchange, { registry }) => exchange.text(registry.contentType, await registry.metrics()),
  },
  "/healthz": {
    help: "GET: 200 while the node works; 503 once it has failed or stopped; /metrics.json says why it failed",
    isPublic: true,
    GET: (exchange, { node }) => {
      const { runningState } = node.metrics.value;
      const isHealthy = runningState === "initial" || runningState === "running";
      exchange.json({ status: isHealthy ? "ok" : "failing", runningState }, isHealthy ? 200 : 503);
    },
  },
  "/readyz": {
    help: "GET: 200 if the node has applied the log up to the leader's commit index; otherwise 503 with the reason",
    isPublic: true,
    GET: async (exchange, { node, readiness }) => {
      const reason = await readiness.obstacle();
      const { role, term, leaderId } = node.metrics.value;
      const status = reason === null ? "ready" : "not ready";
      exchange.json({ status, reason, role, term, leaderId }, reason === null ? 200 : 503);
    },
  },
};

/**
 * Decides whether a node has caught up with the leader. Each check performs an empty linearizable read (thesis §6.4):
 * the node asks for the leader's commit index, and waits until it has applied the log up to that index. The node can't
 * use its own commit index for this, because a follower that is far behind also has an outdated commit index.
 */
export class Readiness {
  #isShuttingDown = false;
  /**
   * The read in progress. Concurrent checks share this read, so that many checks can't crowd out the application's
   * reads.
   */
  #reading: Promise<string | null> | null = null;

  constructor(
    private readonly node: OpsNode,
    private readonly timeoutMs: number,
  ) {}

  /** Resolves with the reason why the node is not ready; with null if it is ready. */
  async obstacle(): Promise<string | null> {
    const { runningState, leaderId, membership } = this.node.metrics.value;
    if (this.#isShuttingDown) return "the node is shutting down";
    if (runningState !== "running") return `the node is not running (state: ${runningState})`;
    if (leaderId === null)
      return isMember(membership.effective, this.node.id)
        ? "no leader is known; an election needs a majority of the voters"
        : "no leader is known, because this node is in no cluster; start all peers of a new cluster, or add this node as a member";
    this.#reading ??= this.#read().finally(() => (this.#reading = null));
    return this.#reading;
  }

  shutDown(): void {
    this.#isShuttingDown = true;
  }

  async #read(): Promise<string | null> {
    const { node, timeoutMs } = this;
    try {
      await node.read(NO_QUERY as never, { timeoutMs });
      return null;
    } catch (error) {
      if (!(error instanceof RaftError)) throw error;
      if (!(error instanceof TimeoutError)) return `the node can't serve reads (${error.code})`;
      const { index } = node.metrics.value.applied;
      return `the node did not reach the leader's commit index within ${timeoutMs} ms; it has applied entry ${index}`;
    }
  }
}
