import { isMember } from "../../core/configuration.js";
import { type LogIndex, type NodeId, ofNode } from "../../core/entry.js";
import type { Finding } from "../../events/problems/rule.js";
import type { Inspector } from "./comparison/port.js";
import type { NodeContext } from "./context.js";
import { LOOK_MS, MemberHistory } from "./lagging-member.js";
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
  /** The commit index at the latest two looks of this leadership, the older first. */
  private commits: readonly LogIndex[] = [];

  constructor(
    private readonly node: Pick<NodeContext, "core" | "clock" | "loop">,
    private readonly sender: Pick<SnapshotSender, "shareSentTo">,
    private readonly inspector: Pick<Inspector, "noteDeclining"> | null,
    private readonly electionTimeoutMaxMs: number,
  ) {
    this.problems = new ProblemList(node, "memberBehind");
  }

  /** Call it after each turn. A leader has one for each heartbeat, so this needs no timer. */
  settle(now: number): void {
    const isDue = now - this.lookedAt >= Math.max(LOOK_MS, this.electionTimeoutMaxMs / 2);
    if (this.node.core.isEstablished ? isDue : this.commits.length > 0) this.look(now);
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
        isInStep: peer.matched >= (this.commits[0] ?? Infinity) && peer.state !== "snapshot",
        lag: core.commitIndex - peer.matched,
        share: this.sender.shareSentTo(member),
      };
      const history = this.histories.get(member) ?? new MemberHistory(look);
      history.add(look);
      histories.set(member, history);
      if (history.trouble !== null) findings.push({ member, trouble: history.trouble });
    }
    this.problems.replace(findings);
    const declining = core.decliningPeers(this.lookedAt);
    if (declining.join() !== this.declining.join()) this.inspector?.noteDeclining(declining);
    [this.histories, this.declining, this.lookedAt] = [histories, declining, now];
    this.commits = core.isEstablished ? [...this.commits.slice(-1), core.commitIndex] : [];
  }
}
