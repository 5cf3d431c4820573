import { ConfigError } from "../../base/errors.js";
import type { Transport } from "../../base/ports.js";
import { type Configuration, NO_CONFIGURATION } from "../../core/configuration.js";
import type { NodeId } from "../../core/entry.js";
import { infoOf, type NewNode, sizeFault } from "../../core/membership.js";

/** Returns the first configuration of a new cluster. */
export function foundersOf(peers: Readonly<Record<NodeId, NewNode>>): Configuration {
  const nodes = Object.fromEntries(Object.entries(peers).map(([id, node]) => [id, infoOf(node)]));
  return { voters: Object.keys(peers).sort(), votersOutgoing: [], learners: [], nodes };
}

/**
 * Only for a node without data. A node with data ignores `peers`, and must start with what an earlier release accepted.
 * @param founders null for a node that joins.
 * @throws {ConfigError} if a host is malformed, or if no node could receive the configuration.
 */
export function checkFirstStart(founders: Configuration | null, { socketAddresses }: Transport): void {
  const problems = socketAddresses?.firstStartProblems(founders?.nodes ?? {}) ?? [];
  const tooLarge = founders === null ? null : sizeFault(NO_CONFIGURATION, founders);
  if (tooLarge !== null)
    problems.push({ option: "peers", value: founders?.nodes, allowed: `less, because ${tooLarge}` });
  if (problems.length > 0) throw new ConfigError(problems);
}
