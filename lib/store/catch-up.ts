import { RaftError, StoppedError } from "../base/errors.js";
import { internalsOf } from "../events/internals.js";
import type { RaftNode } from "../node/raft-node.js";

/**
 * Keeps a store that has just started from showing an older state than before its restart. After a crash, the stored
 * commit index may lag, so this waits for one linearizable read, for at most two election timeouts.
 * @throws {StoppedError} if the node was stopped before it had applied its log.
 */
export async function catchUp(node: Pick<RaftNode<never, unknown, void, unknown>, "metrics" | "read">): Promise<void> {
  const restart = internalsOf(node.metrics)?.restart();
  if (restart?.recall === "interrupted") throw new StoppedError("stopped");
  if (restart?.recall !== "uncertain") return;
  try {
    await node.read(undefined, { timeoutMs: 2 * restart.electionTimeoutMaxMs });
  } catch (error) {
    // The store then begins with the stored state. The node's events and the next call tell what is wrong.
    if (!(error instanceof RaftError)) throw error;
  }
}
