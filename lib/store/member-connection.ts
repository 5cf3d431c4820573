import { defer, distinctUntilChanged, map, merge, type Observable, of, share, tap } from "rxjs";
import { Broadcast } from "../base/subjects.js";
import { diagnoseMetrics } from "../events/diagnosis.js";
import type { ApplicationStream } from "../events/internals.js";
import type { LiveValue, RaftMetrics } from "../events/metrics.js";
import { describeBar, isBarred } from "../events/verdict.js";
import type { Connection } from "./interface.js";

/** The `connection` of a member's store. */
export function connectionOf(
  metrics: Pick<RaftMetrics, "runningState" | "leaderId" | "isOutdated" | "nodeId" | "comparison" | "unfitReason">,
): Connection {
  const { runningState, leaderId, isOutdated } = metrics;
  return runningState === "running" && leaderId !== null && !isOutdated && !isBarred(metrics) ? "live" : "stale";
}

/** Emits the current connection, and each change, perhaps twice. All subscribers share one subscription to the metrics. */
export function connectionsOf(metrics: LiveValue<RaftMetrics>): Observable<Connection> {
  // Metrics that lag skip values. A new subscriber may have got such a value, so it needs the next one in any case.
  let hasNewSubscriber = false;
  const changes = metrics.pipe(
    map(connectionOf),
    distinctUntilChanged((before, now) => before === now && !hasNewSubscriber),
    tap(() => (hasNewSubscriber = false)),
    share({ connector: () => new Broadcast() }),
  );
  const current = defer(() => {
    hasNewSubscriber = true;
    return of(connectionOf(metrics.value));
  });
  return merge(changes, current);
}

/** Publishes `ConnectionChanged` after each turn that changes it, until the node ends. */
export function reportConnection(stream: ApplicationStream): void {
  const { fold } = stream;
  let isClosing = false;
  const update = (): void => {
    const connection = isClosing ? "stale" : connectionOf(fold.current);
    if (connection === fold.current.application.connection) return;
    const { nodeId, isOutdated } = fold.current;
    const member = connection === "live" ? nodeId : null;
    const problem = (): string => {
      if (isOutdated) return "the node needs a newer version";
      return isBarred(fold.current) ? describeBar(fold.current) : diagnoseMetrics(fold.snapshot());
    };
    const reason = member !== null ? null : isClosing ? "the node has ended" : problem();
    stream.tell([{ type: "ConnectionChanged", connection, member, reason }]);
  };
  stream.published.subscribe(update);
  stream.closing.subscribe(() => {
    isClosing = true;
    update();
  });
  update();
}
