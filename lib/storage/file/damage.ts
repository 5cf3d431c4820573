import type { LogIndex } from "../../core/entry.js";
import { CorruptLogError } from "../../errors.js";

/**
 * The advice for a server with damaged data. If the server starts with an empty directory, the cluster notices the
 * loss, and the server has no vote until the leader has sent it the log. If the server started from an old copy of its
 * data, it would keep its vote although it lacks acknowledged writes. Leaving out `peers` prevents the empty server
 * from founding a second cluster.
 */
export const START_EMPTY =
  "If the other voters have a leader (rxraft status), move this node's data directory aside, " +
  "and start the node with an empty directory and without `peers` (rxraft serve --join --listen <its address>): the leader then sends it all data. " +
  "If they have no leader, start them first; if that is impossible, see rxraft help recover. " +
  "Don't delete the directory, and don't replace it or any of its files with an older copy: this can lose acknowledged writes";

/** Returns the error for acknowledged data that can't be read back. */
export function damage(
  where: "log" | "snapshot" | "hard state" | "identity",
  index: LogIndex | null,
  what: string,
): CorruptLogError {
  return new CorruptLogError(where, index, `${what}. ${START_EMPTY}`);
}
