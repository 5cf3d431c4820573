import type { NodeId } from "../../core/entry.js";
import type { RaftMetrics } from "../../events/metrics.js";
import type { Introduction } from "./introduction.js";

/**
 * Which cluster a node belongs to. The members list addresses that work inside their own network. From elsewhere, as
 * through a tunnel, the same address may lead to a node of another cluster. So an address that was learned counts only if
 * its node has the identity of a URL that the user has given.
 */
export interface Identity {
  readonly clusterId?: string;
  /** See `ClusterIdentity.history`. 0 while the node has no data. */
  readonly history: number;
}

/** A learned address leads to another cluster, or to another history of this one. */
export class StrangerError extends Error {}

export function historyIn(metrics: Partial<RaftMetrics> | null): number {
  return metrics?.membership?.effective.identity?.history ?? 0;
}

/** What the given URLs have said last. A URL that is down, or whose node has lost its data, keeps its earlier word. */
export class GivenIdentities {
  readonly #byUrl = new Map<string, Identity>();

  note(url: string, { clusterId, history }: Identity): void {
    const identity = { ...(clusterId !== undefined && { clusterId }), history };
    const before = this.#byUrl.get(url);
    if (history !== 0 || before === undefined || !isPartOf(identity, before)) this.#byUrl.set(url, identity);
  }

  vouchesFor(learned: Identity): boolean {
    return [...this.#byUrl.values()].some((given) => isPartOf(learned, given));
  }

  /**
   * Says why a learned address must get no token; null if it may. Any member of the cluster may, because the address may
   * be a load balancer. A node that names no history could be anybody's, so it must have the expected id.
   */
  doubtAbout(introduction: Introduction | null, isExpected: (node: NodeId) => boolean): string | null {
    const refusal = "so this address gets no token";
    if (introduction === null)
      return `another program answers at /healthz, ${refusal}; stop that program, or if it is the member's proxy, let it pass /healthz on`;
    if (!this.vouchesFor(introduction)) return this.doubt;
    const { node, history } = introduction;
    return history !== 0 || isExpected(node) ? null : `${node} answers there in place of the member, ${refusal}`;
  }

  /** Explains why `vouchesFor` is false. */
  get doubt(): string {
    return this.#byUrl.size === 0
      ? "no given address answers, so it is unknown whether this one belongs to the same cluster"
      : "from here, this address leads to another cluster, or to this one before or after a recovery; give the member's address yourself";
  }
}

/** A node without data, such as a new member, can't act for any cluster. */
function isPartOf({ clusterId, history }: Identity, given: Identity): boolean {
  const hasOtherId = clusterId !== undefined && given.clusterId !== undefined && clusterId !== given.clusterId;
  return !hasOtherId && (history === 0 || history === given.history);
}
