import { RaftError, StoppedError, TimeoutError } from "../base/errors.js";
import { systemClock } from "../base/ports.js";
import type { NodeInternals } from "../events/internals.js";
import type { Node } from "../node/node.js";

/**
 * Keeps a store that has just started from showing an older state than before its restart. After a crash, the stored
 * commit index may lag, so this waits for one linearizable read, for at most two election timeouts.
 * @throws {StoppedError} if the node was stopped before it had applied its log.
 */
export async function catchUp(
  node: Pick<Node<never, unknown, void, unknown>, "reader">,
  { clock, restart }: Pick<NodeInternals, "clock" | "restart">,
): Promise<void> {
  const { recall, electionTimeoutMaxMs } = restart();
  if (recall === "interrupted") throw new StoppedError("stopped");
  if (recall !== "uncertain") return;
  const timeoutMs = 2 * electionTimeoutMaxMs;
  // A test may advance its virtual clock only once the store is open. Then real time must end the wait.
  const startedAt = clock.now();
  const standstill = new AbortController();
  const cancel = systemClock.schedule(timeoutMs, () => {
    if (clock.now() === startedAt) standstill.abort(new TimeoutError("read", timeoutMs));
  });
  try {
    await node.reader(undefined, { timeoutMs, signal: standstill.signal });
  } catch (error) {
    // The store then begins with the stored state. The node's events and the next call tell what is wrong.
    if (!(error instanceof RaftError)) throw error;
  } finally {
    cancel();
  }
}
