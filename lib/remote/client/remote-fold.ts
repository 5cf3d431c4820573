import type { RaftEventBody } from "../../core/events.js";
import { NO_OWN_METRICS, OWN_RULES, type OwnKind } from "../../events/own-metrics.js";
import type { Fold } from "../../events/stream.js";
import type { RemoteMetrics } from "../../store/interface.js";

/** Computes the metrics of a remote store from its events. They are few, so each makes a new frozen value. */
export class RemoteFold implements Fold<RemoteMetrics> {
  readonly current = { seq: 0, term: 0, runningState: "running" as const };
  #metrics: RemoteMetrics;

  constructor(nodeId: string, runId: string) {
    const counters = Object.freeze({ subscriberErrors: 0 });
    this.#metrics = Object.freeze({ seq: 0, nodeId, runId, application: Object.freeze(NO_OWN_METRICS), counters });
  }

  apply(event: RaftEventBody, _atMs: number, seq: number): void {
    let { application, counters } = this.#metrics;
    if (event.type === "SubscriberFailed")
      counters = Object.freeze({ subscriberErrors: counters.subscriberErrors + event.count });
    else
      application = Object.freeze({ ...application, ...OWN_RULES[event.type as OwnKind](application, event as never) });
    this.current.seq = seq;
    this.#metrics = Object.freeze({ ...this.#metrics, seq, application, counters });
  }

  snapshot(): RemoteMetrics {
    return this.#metrics;
  }
}
