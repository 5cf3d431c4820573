/** Plans `rxraft member add b c`, which takes the addresses from the option `peers` of a running member. */
import { HTTP_LABEL } from "../base/address-text.js";
import { isLoopback, isOnlyForListening, isSameAddress, parseAddress } from "../base/address.js";
import type { NodeInfo } from "../core/configuration.js";
import { type NodeId, ofNode } from "../core/entry.js";
import { infoOf } from "../core/membership.js";
import { type ConfigurationReport, httpOf, type MembersReport } from "../ops/http/member-report.js";
import { CliError, EXIT } from "./terminal.js";

export type Nodes = Readonly<Record<NodeId, NodeInfo>>;

/** Returns what the answering member's `peers` has for `id`. @throws {CliError} if it has nothing of use. */
export function peerOf({ node, peers = {} }: MembersReport, id: NodeId): NodeInfo {
  const longForm = `give the addresses: rxraft member add ${id} <host:port> --http <address>`;
  const peer = ofNode(peers, id);
  if (peer === undefined) {
    const listed = Object.keys(peers).join(", ") || "none";
    const advice = `restart ${node} with ${id} in \`peers\`, or ${longForm}`;
    throw new CliError(`${id} is not among the \`peers\` of ${node} (${listed}); ${advice}`, EXIT.usage);
  }
  const info = infoOf(peer);
  if (!isOnlyForListening(info.address)) return info;
  throw new CliError(`the \`peers\` of ${node} have ${id} at ${info.address}, where nobody can connect; ${longForm}`);
}

/**
 * Returns the members whose addresses must be logged with the new ones. Nobody has had to reach a sole member, so the log
 * may still have its loopback address, or no HTTP address. In a larger cluster, `peers` may be older than the log, so
 * it only fills in missing HTTP addresses.
 * @throws {CliError} if `peers` contradicts a usable address of a sole member, because either may be out of date.
 */
export function readdressed({ peers = {} }: MembersReport, { members }: ConfigurationReport): Nodes {
  const nodes: Record<NodeId, NodeInfo> = {};
  const isAlone = members.length === 1;
  for (const member of members) {
    const given = ofNode(peers, member.id);
    if (given === undefined) continue;
    const peer = infoOf(given);
    if (isOnlyForListening(peer.address) || !(isAlone || isAt(member, peer))) continue;
    if (!isAt(member, peer) && !isOnlyLocal(member.address))
      throw new CliError(
        `the cluster has ${member.id} at ${member.address}, but \`peers\` has it at ${peer.address}; correct \`peers\` and restart it, or first run \`rxraft member set-address ${member.id} ${peer.address}\``,
      );
    const address = isAlone ? peer.address : member.address;
    const http = isAlone ? (httpOf(peer) ?? member.http) : (member.http ?? httpOf(peer));
    if (address === member.address && http === member.http) continue;
    const { metadata = {}, autoPromote = false, priority = 0 } = member;
    nodes[member.id] = withHttp({ address, metadata, autoPromote, priority }, http);
  }
  return nodes;
}

/**
 * Leaves out the nodes that an earlier run of the command has added, so that it can be repeated after a timeout.
 * @throws {CliError} if one of them is a member in another way than the command asks for.
 */
export function newcomers(nodes: Nodes, { members }: ConfigurationReport): Nodes {
  for (const member of members) {
    const { id, role, address, autoPromote = false } = member;
    const node = ofNode(nodes, id);
    if (node === undefined) continue;
    if (members.length > 1 && !isAt(member, node))
      throw new CliError(`${id} is a member already, at ${address}; \`rxraft member set-address\` moves it`);
    if (node.autoPromote !== (role === "voter" || autoPromote)) {
      const verb = node.autoPromote === true ? "promote" : "demote";
      throw new CliError(`${id} is a member already; \`rxraft member ${verb} ${id}\` changes its role`);
    }
  }
  return Object.fromEntries(Object.entries(nodes).filter(([id]) => !members.some((member) => member.id === id)));
}

export function withHttp(node: NodeInfo, http: string | null): NodeInfo {
  return http === null ? node : { ...node, metadata: { ...node.metadata, [HTTP_LABEL]: http } };
}

function isAt(member: NodeInfo, { address }: NodeInfo): boolean {
  return member.address === address || isSameAddress(member.address, address);
}

function isOnlyLocal(address: string): boolean {
  const host = parseAddress(address)?.host ?? "";
  return isLoopback(host) || isOnlyForListening(address);
}
