import type { ComponentChildren, VNode } from "preact";
import { ofNode } from "../../core/entry.js";
import { count, duration, list } from "../../events/words.js";
import type { NodeId, RaftMetrics } from "../../index.js";
import { Sentence, STATUS_LABELS } from "./badges.js";
import type { ClusterView, NodeView } from "./cluster.js";
import { GLOSSARY, named, withNames } from "./words.js";

interface NodeCardProps {
  readonly id: NodeId;
  readonly node: NodeView;
  readonly cluster: ClusterView;
  readonly metrics: ReadonlyMap<NodeId, RaftMetrics>;
  readonly children: ComponentChildren;
}

export function NodeCard({ id, node, cluster, metrics, children }: NodeCardProps): VNode {
  const own = metrics.get(id);
  const leader = cluster.leader === null ? undefined : metrics.get(cluster.leader);
  const peer = ofNode(leader?.replication, id);
  const onTheWay = peer?.state === "replicate" ? Math.max(0, peer.next - 1 - peer.matched) : 0;
  // A new leader reports `matched` as 0 until the peer answers. Use the peer's own commit index meanwhile.
  const matched = peer?.matched === 0 ? own?.committed.index : peer?.matched;
  const rttMs = node.absence === null ? (peer?.rttMs ?? null) : null;
  const notes = [...notesOf(id, node, cluster, own), ...(peer?.state === "snapshot" ? ["Receiving a snapshot."] : [])];
  const endIndex = Math.max(...[...metrics.values()].map(({ lastLog }) => lastLog.index));
  return (
    <article class="panel node" data-node={id} data-status={node.status} aria-label={`Node ${id}`}>
      <header class="row">
        <h3>{id}</h3>
        <span class="badge" data-role={node.status}>
          {STATUS_LABELS[node.status]}
        </span>
        <span class="muted address">{ofNode(cluster.configuration.nodes, id)?.address}</span>
        {children}
      </header>
      <p class="muted">
        <Sentence text={notes.join(" ")} />
      </p>
      {own && (
        <div class={node.isWitness ? "numbers" : "numbers stale"}>
          <p class="log-title muted">
            <span title={GLOSSARY.Log}>End of the log</span>
            {peer && <span title={GLOSSARY["On the way"]}>{count(onTheWay)} on the way</span>}
          </p>
          <LogPicture own={own} endIndex={endIndex} sentIndex={(peer?.matched ?? 0) + onTheWay} />
          <dl>
            <Figure name="First" value={own.lastLog.index > own.compacted.index ? own.compacted.index + 1 : null} />
            <Figure name="Applied" value={own.applied.index} />
            <Figure name="Committed" value={own.committed.index} />
            <Figure name="Last" value={own.lastLog.index} />
            <Figure name="Term" value={own.term} />
            {own.role === "leader" && node.isWitness ? (
              <Figure
                name="Lease"
                value={own.leadership?.leaseValid === true && own.term >= cluster.term ? "valid" : "none"}
              />
            ) : (
              <Figure
                name="Lag"
                value={leader && matched !== undefined ? Math.max(0, leader.lastLog.index - matched) : null}
              />
            )}
            <Figure name="Disk" value={own.latencies.append.count > 0 ? duration(own.latencies.append.lastMs) : null} />
            <Figure name="Network" value={rttMs === null ? null : duration(rttMs)} />
          </dl>
        </div>
      )}
    </article>
  );
}

function* notesOf(id: NodeId, node: NodeView, cluster: ClusterView, own: RaftMetrics | undefined): Iterable<string> {
  if (node.absence !== null) yield `${named(id)} is ${node.absence}.`;
  else if (node.isLost) yield "The page can't reach this node.";
  if (own === undefined || !node.isWitness) {
    yield own === undefined ? "No events from this node for the time shown." : "These are its last known numbers.";
    return;
  }
  if (node.status === "waiting") yield "Has no data. Waits for its peers, or for a leader.";
  else if (node.status === "removed") yield "Is no longer a member.";
  else if (node.status === "unknown") yield "Its events don't reveal its role.";
  else if (own.role === "leader") yield cluster.leader === id ? "Orders all writes." : "Last reported that it leads.";
  else if (own.role === "candidate" || own.role === "preCandidate") yield "Hears no leader, and asks for votes.";
  else yield own.leaderId === null ? "Knows no leader." : `Follows ${named(own.leaderId)}.`;
  if (node.status === "outOfTouch") yield "May be paused, overloaded or cut off.";
  const unreachable = Object.keys(own.unreachable);
  if (unreachable.length > 0) yield `Can't reach ${list(unreachable.map(named))}.`;
  if (own.electionsPaused) yield "Its elections are paused.";
  for (const { code, subject, message } of own.problems)
    if (subject === id && !SAID_BY_ROLE.includes(code)) yield withNames(message, [id]);
}

const SAID_BY_ROLE = ["removed", "noCluster", "noLeader", "leaderUnknown"];

function Figure({ name, value }: { name: keyof typeof GLOSSARY; value: string | number | null }): VNode {
  const text = typeof value === "number" ? count(value) : (value ?? "–");
  // After a recovery, an index has 15 digits. They don't fit, and only the last ones differ between the nodes.
  const isLong = typeof value === "number" && value >= 1e10;
  return (
    <div title={GLOSSARY[name]}>
      <dt>{name}</dt>
      <dd title={isLong ? text : undefined}>{isLong ? `…${text.slice(-7)}` : text}</dd>
    </div>
  );
}

const CELLS = 24;
export const CELL_KINDS = ["in a snapshot", "applied", "committed", "not committed", "on the way"] as const;

/**
 * Draws one cell per log entry. So that the logs can be compared, all cards show the same range of indexes. The range
 * includes the cluster's newest entry.
 */
function LogPicture({ own, endIndex, sentIndex }: { own: RaftMetrics; endIndex: number; sentIndex: number }): VNode {
  const first = Math.max(1, endIndex - CELLS + 1);
  const ends = [own.compacted.index, own.applied.index, own.committed.index, own.lastLog.index, sentIndex];
  return (
    <div class="log" aria-hidden="true">
      {Array.from({ length: CELLS }, (_, i) => {
        const kind = CELL_KINDS[ends.findIndex((end) => first + i <= end)] ?? "missing";
        return <i class="cell" data-kind={kind} title={`Entry ${first + i}: ${kind}`} />;
      })}
    </div>
  );
}
