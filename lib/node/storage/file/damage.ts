import { CorruptLogError } from "../../../base/errors.js";
import type { LogIndex } from "../../../core/entry.js";

/**
 * The advice for the operator of a server with damaged data. The reasons behind it:
 *
 * - Restarting with an empty directory is safe. The cluster notices the data loss, and the server can't vote until the
 *   leader has sent it the log.
 * - Restarting from an old copy of the directory is unsafe. The server would still vote, although it has lost writes
 *   that it acknowledged.
 * - The option `peers` must be omitted, because an empty server with `peers` could bootstrap a second cluster.
 */
export const START_EMPTY =
  "If the other voters have a leader (rxraft status), move this node's data directory aside, " +
  "and start the node with an empty directory and without `peers` (rxraft serve --join --listen <its address>): the leader then sends it all data. " +
  "If they have no leader, start them first; if that is impossible, see rxraft help recover. " +
  "Keep the damaged directory. Never start the node from an older copy of the directory or of any file in it: this can lose acknowledged writes";

/** Returns the error for acknowledged data that can't be read back. */
export function damage(
  where: "log" | "snapshot" | "hard state" | "identity",
  index: LogIndex | null,
  what: string,
): CorruptLogError {
  return new CorruptLogError(where, index, `${what}. ${START_EMPTY}`);
}
