/**
 * A cluster whose addresses have all changed can't elect a leader, so it can't write the new addresses to its log. An
 * operator therefore gives the addresses to each stopped server (`rxraft recover --addresses`).
 *
 * Such a change of addresses is called a move. `rxraft recover` can't simply append a configuration entry on each
 * server: their logs may differ in length, so the entry would land at different indexes and break Log Matching (§5.3).
 * Instead, a server substitutes the new addresses whenever it reads a configuration from before the move. The first
 * leader after the move appends a configuration that has the new addresses and the move's sequence number
 * (`Move.number`). From this entry on, servers go back to taking addresses from the log.
 */
import type { Configuration, NodeInfo } from "./configuration.js";
import type { NodeId } from "./entry.js";

/** New addresses that an operator gave to a stopped server. */
export interface Move {
  /** 1 for the first move of the cluster, 2 for the second, and so on. */
  readonly number: number;
  /** The new address of each member that moved, and any metadata that changed along with the address. */
  readonly nodes: Readonly<Record<NodeId, Pick<NodeInfo, "address" | "metadata">>>;
}

/** True if the configuration was written before the move. */
export function isBeforeMove({ identity }: Configuration, move: Move | null): boolean {
  return move !== null && identity !== undefined && (identity.moves ?? 0) < move.number;
}

/** Returns the configuration with the addresses of the move, unless the configuration was written after the move. */
export function withMove(configuration: Configuration, move: Move | null): Configuration {
  if (move === null || !isBeforeMove(configuration, move)) return configuration;
  const nodes = { ...configuration.nodes };
  for (const [id, { address, metadata }] of Object.entries(move.nodes)) {
    if (!Object.hasOwn(nodes, id)) continue;
    const labels = metadata === undefined ? {} : { metadata: { ...nodes[id]?.metadata, ...metadata } };
    nodes[id] = { ...nodes[id], address, ...labels };
  }
  return { ...configuration, nodes };
}
