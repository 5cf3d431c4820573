import { HTTP_LABEL } from "../../base/address-text.js";
import { type Configuration, isJoint, membersOf, type NodeInfo } from "../../core/configuration.js";
import { type LogId, type NodeId, ofNode } from "../../core/entry.js";
import type { Role } from "../../core/events.js";
import type { NewNode } from "../../core/membership.js";
import type { PeerMetrics, RaftMetrics } from "../../events/metrics.js";

/** The response to `GET /members`: the cluster as the answering node sees it. */
export interface MembersReport {
  readonly node: NodeId;
  readonly role: Role;
  readonly term: number;
  readonly leader: LeaderReport | null;
  readonly lastLog: LogId;
  readonly commitIndex: number;
  /** The configuration in force: the latest one in the log. */
  readonly effective: ConfigurationReport;
  /** The latest configuration that the node knows to be committed. */
  readonly committed: ConfigurationReport;
  /** The node's option `peers`; empty without it. Only `GET /members` adds it. */
  readonly peers?: Readonly<Record<NodeId, NewNode>>;
}

export interface LeaderReport {
  readonly id: NodeId;
  /** Address for Raft; null when the leader is not in the configuration. */
  readonly address: string | null;
  /** Address for HTTP; null when the configuration does not have it. */
  readonly http: string | null;
}

export interface ConfigurationReport {
  readonly index: number;
  readonly isJoint: boolean;
  readonly members: readonly MemberReport[];
}

interface MemberReport extends NodeInfo {
  readonly id: NodeId;
  /** `leaving` is a voter that is being removed. It votes only until the joint configuration ends. */
  readonly role: "voter" | "learner" | "leaving";
  /** Address for HTTP; null when the configuration does not have it. */
  readonly http: string | null;
  /**
   * How far the leader has replicated the log to this member. Set only when the leader answers `GET /members`, and
   * always null in the leader's own row.
   */
  readonly progress: PeerMetrics | null;
}

export function membersReport(metrics: RaftMetrics): MembersReport {
  const { nodeId, role, term, leaderId, lastLog, committed, membership, replication } = metrics;
  return {
    node: nodeId,
    role,
    term,
    leader: leaderId === null ? null : leaderReport(leaderId, membership.effective),
    lastLog,
    commitIndex: committed.index,
    effective: configurationReport(membership.effectiveIndex, membership.effective, replication),
    committed: configurationReport(membership.committedIndex, membership.committed, replication),
  };
}

export function leaderReport(id: NodeId, { nodes }: Pick<Configuration, "nodes">): LeaderReport {
  return { id, address: nodes[id]?.address ?? null, http: httpOf(nodes[id]) };
}

export function configurationReport(
  index: number,
  configuration: Configuration,
  replication: RaftMetrics["replication"] = {},
): ConfigurationReport {
  const { voters, learners, nodes } = configuration;
  const members = membersOf(configuration).map((id): MemberReport => {
    const info = nodes[id] ?? { address: "" };
    const role = voters.includes(id) ? "voter" : learners.includes(id) ? "learner" : "leaving";
    return { id, role, ...info, http: httpOf(info), progress: ofNode(replication, id) ?? null };
  });
  return { index, isJoint: isJoint(configuration), members };
}

/** The address of a node's HTTP service; null when the configuration does not have it. */
export function httpOf(info: NodeInfo | undefined): string | null {
  return info?.metadata?.[HTTP_LABEL] ?? null;
}

/**
 * The URL of a node's HTTP service, without a slash at its end; null if the configuration has no valid address.
 * @param scheme the scheme for an address of the form `host:port`.
 */
export function httpUrlOf(info: NodeInfo, scheme: "http" | "https"): string | null {
  const address = httpOf(info) ?? "";
  const text = address.includes("://") ? address : `${scheme}://${address}`;
  if (!/^https?:\/\/[^/]/i.test(text) || !URL.canParse(text)) return null;
  const { origin, pathname } = new URL(text);
  return origin + pathname.replace(/\/$/, "");
}

/** With the value `true`, asks a follower to forward a request, instead of naming the leader. */
export const FORWARD_HEADER = "x-raft-forward";
