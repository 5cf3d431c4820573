import { isMember } from "../../core/configuration.js";
import { type LogIndex, type NodeId, ofNode } from "../../core/entry.js";
import type { Finding } from "../../events/problems/rule.js";
import type { StateInspector } from "./comparison/port.js";
import type { NodeContext } from "./context.js";
import { LOOK_MS, MAX_LOOKS, MemberHistory } from "./lagging-member.js";
import { ProblemList } from "./problem-list.js";
import type { SnapshotSender } from "./snapshots/sender.js";

/**
 * Lets a leader list `memberBehind`. It judges only the outcome, so it covers a slow link, a slow disk and a transport
 * that never tells of a lost connection.
 */
export class MemberWatch {
  private readonly problems: ProblemList;
  private histories = new Map<NodeId, MemberHistory>();
  private declining: readonly NodeId[] = [];
  private lookedAt = -Infinity;
  private wasLeader = false;
  // Followers record `ends` and `presence` too, so that a new leader knows at once who is overdue.
  /** The end of the log at the latest looks, the oldest first. */
  private ends: readonly LogIndex[] = [];
  /** For how many looks each member has been reachable. */
  private presence = new Map<NodeId, number>();

  constructor(
    private readonly node: Pick<NodeContext, "core" | "clock" | "loop">,
    private readonly sender: Pick<SnapshotSender, "shareSentTo">,
    private readonly inspector: Pick<StateInspector, "noteDeclining"> | null,
    private readonly electionTimeoutMaxMs: number,
  ) {
    this.problems = new ProblemList(node, "memberBehind");
  }

  /** Call it after each turn. Each heartbeat causes one, so this needs no timer. */
  settle(now: number): void {
    const isDue = now - this.lookedAt >= Math.max(LOOK_MS, this.electionTimeoutMaxMs / 2);
    if (isDue || this.node.core.isLeader !== this.wasLeader) this.look(now);
  }

  private look(now: number): void {
    const { core } = this.node;
    const { peers, unreachable } = core.status();
    const histories = new Map<NodeId, MemberHistory>();
    const findings: Finding[] = [];
    for (const [member, peer] of Object.entries(peers)) {
      if (!isMember(core.configuration, member)) continue;
      const look = {
        ...peer,
        isUnreachable: ofNode(unreachable, member) !== undefined,
        isInStep: peer.matched >= (this.ends.slice(-2)[0] ?? Infinity) && peer.state !== "snapshot",
        isFarBehind: peer.matched > 0 && peer.matched < Math.min(this.ends[0] ?? 0, core.lastIndex),
        lag: core.lastIndex - peer.matched,
        share: this.sender.shareSentTo(member),
      };
      const history = this.histories.get(member) ?? new MemberHistory(look, this.presence.get(member) ?? 0);
      history.add(look);
      histories.set(member, history);
      if (history.trouble !== null) findings.push({ member, trouble: history.trouble });
    }
    this.problems.replace(findings);
    const declining = core.isEstablished ? core.decliningPeers(this.lookedAt) : [];
    if (declining.join() !== this.declining.join()) this.inspector?.noteDeclining(declining);
    [this.histories, this.declining, this.lookedAt] = [histories, declining, now];
    this.wasLeader = core.isLeader;
    this.ends = [...this.ends.slice(1 - MAX_LOOKS), core.lastIndex];
    const present = Object.keys(core.configuration.nodes).filter((id) => ofNode(unreachable, id) === undefined);
    this.presence = new Map(present.map((id) => [id, (this.presence.get(id) ?? 0) + 1]));
  }
}
