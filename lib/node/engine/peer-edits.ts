/**
 * Tells an edit of the option `peers` from a list that is merely out of date. A node keeps a baseline: its `peers` without
 * the edits that are still to be applied. An edit is pending while the member is as the baseline has it. Whatever an
 * operator does to that member ends the edit. So a list that nobody has edited is no problem, unless it has an HTTP
 * address that the cluster lacks.
 */
import { isOnlyForListening, isSameAddress } from "../../base/address.js";
import type { RecoveredState } from "../../base/ports.js";
import { shellWord } from "../../base/printable.js";
import { type Configuration, decodeConfiguration, incarnationOf, membersOf } from "../../core/configuration.js";
import { type Incarnation, type NodeId, ofNode } from "../../core/entry.js";
import type { Finding } from "../../events/problems/rule.js";

export type Addresses = ReadonlyMap<NodeId, string>;

export function addressesOf({ nodes }: Configuration): Map<NodeId, string> {
  return new Map(Object.entries(nodes).map(([id, { address }]) => [id, address]));
}

/** The baseline once the cluster has had these members. */
export function baselineAfter(baseline: Addresses, peers: Configuration, members: Configuration): Addresses {
  const next = addressesOf(peers);
  for (const id of editedIds(baseline, peers)) {
    const [before, wanted, actual] = [baseline.get(id), next.get(id), ofNode(members.nodes, id)?.address];
    if (before === undefined) {
      if (actual === undefined) next.delete(id);
    } else if (wanted === undefined ? actual !== undefined : actual === before) next.set(id, before);
  }
  return next;
}

/** For data without a baseline. Null unless this node is a founder, and still has every configuration. */
export function baselineFromLog(
  { snapshot, configurations }: RecoveredState,
  peers: Configuration,
  node: { readonly id: NodeId; readonly incarnation: Incarnation },
): Addresses | null {
  const logged = configurations.map(({ payload }) => decodeConfiguration(payload));
  if (snapshot?.configurationIndex === 1) logged.unshift(snapshot.configuration);
  else if (configurations[0]?.index !== 1) return null;
  const [first] = logged;
  if (first?.identity === undefined || incarnationOf(first, node.id) !== node.incarnation) return null;
  const { history, incarnations } = first.identity;
  if (!Object.values(incarnations).includes(history)) return null; // a recovery has rewritten the configurations
  const baseline = addressesOf(first);
  // The addresses are those of the founder that wrote the entry. The others may have had their own, such as proxies.
  if (history !== node.incarnation)
    for (const [id, address] of addressesOf(peers)) if (baseline.has(id)) baseline.set(id, address);
  return logged.reduce<Addresses>((each, members) => baselineAfter(each, peers, members), baseline);
}

/** Describes the pending edits, each with the command that applies it. */
export function pendingEdits(
  baseline: Addresses,
  peers: Configuration,
  members: Configuration,
  ownId: NodeId,
): Finding[] {
  const flag = (name: string, value?: string): string[] => (value ? [name, value] : []);
  const endpoint = flag("--endpoint", peers.nodes[ownId]?.metadata?.["http"]);
  const isAlone = peers.voters.length === 1 && membersOf(members).length === 1;
  return [...new Set([...peers.voters, ...baseline.keys()])].flatMap((member) => {
    const edit = (difference: string, verb: string, ...words: string[]): Finding[] => {
      const command = ["rxraft", "member", verb, member, ...words, ...endpoint].map(shellWord).join(" ");
      return [{ member, difference, command }];
    };
    const [before, wanted] = [baseline.get(member), ofNode(peers.nodes, member)];
    if (wanted === undefined) return edit(`omits ${member}, which is still a member`, "remove");
    if (before === undefined) return edit(`lists ${member}, which is not a member`, "add");
    const { address, metadata } = wanted;
    const http = flag("--http", metadata?.["http"]);
    const isAt = (place: string): boolean =>
      isAlone || isOnlyForListening(address) || place === address || isSameAddress(address, place);
    if (!isAt(before))
      return edit(`has ${member} at ${address}, but the cluster has it at ${before}`, "set-address", address, ...http);
    // The baseline has no HTTP addresses, so only one that the cluster lacks is surely no leftover.
    const stored = ofNode(members.nodes, member);
    if (http.length === 0 || stored === undefined || stored.metadata?.["http"] !== undefined || !isAt(stored.address))
      return [];
    return edit(`has an HTTP address for ${member}, but the cluster has none`, "set-address", stored.address, ...http);
  });
}

function editedIds(baseline: Addresses, { voters, nodes }: Configuration): NodeId[] {
  return [...new Set([...voters, ...baseline.keys()])].filter((id) => baseline.get(id) !== ofNode(nodes, id)?.address);
}
