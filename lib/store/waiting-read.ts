import { ConfigError, NotLeaderError, OverloadedError, StoppedError } from "../base/errors.js";
import type { Limits } from "../base/limits.js";
import type { Clock } from "../base/ports.js";
import type { NodeLimits } from "../node/engine/options.js";
import type { RaftNode } from "../node/raft-node.js";
import { type RetriedNode, Retrier } from "./retry.js";

type Read<S> = RaftNode<never, unknown, void, S>["read"];

interface WaitingReadSettings extends Pick<NodeLimits, "requestTimeoutMs" | "maxPendingReads"> {
  readonly clock: Clock;
}

/** Returns the `read` of a store's node, which waits and tries again if the node's plain read finds no leader. */
export function waitingRead<S>(
  node: RetriedNode,
  plainRead: Read<S>,
  { clock, requestTimeoutMs, maxPendingReads }: WaitingReadSettings,
): Read<S> {
  const retrier = new Retrier(node, clock, Infinity);
  let waiting = 0;
  return async (query, options = {}) => {
    refuseOptionsAsQuery(query);
    const startedAt = clock.now();
    try {
      return await plainRead(query, options);
    } catch (error) {
      // Only a missing leader is worth a wait; an overloaded node refuses at once. A StoppedError may be the leader's.
      if (!(error instanceof NotLeaderError || error instanceof StoppedError)) throw error;
    }
    if (waiting >= maxPendingReads) throw new OverloadedError("maxPendingReads", maxPendingReads);
    const { timeoutMs = requestTimeoutMs, signal } = options;
    const limits: Limits = { operation: "read", deadline: startedAt + timeoutMs, timeoutMs, signal };
    waiting += 1;
    try {
      return (await retrier.retry((attempt) => plainRead(query, { ...options, ...attempt }), limits)).result;
    } finally {
      waiting -= 1;
    }
  };
}

function refuseOptionsAsQuery(value: unknown): void {
  if (typeof value !== "object" || value === null) return;
  const allowed = "undefined, because a store has no queries; pass options to store.read(options)";
  throw new ConfigError([{ option: "query", value, allowed }]);
}
