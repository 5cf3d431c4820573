import { isMember } from "../../core/configuration.js";
import { type LogIndex, type NodeId, ofNode } from "../../core/entry.js";
import type { PeerStatus } from "../../core/state.js";
import type { Finding } from "../../events/problems/rule.js";
import type { Inspector } from "./comparison/port.js";
import type { NodeContext } from "./context.js";
import { ProblemList } from "./problem-list.js";
import type { SnapshotSender } from "./snapshots/sender.js";

const LOOK_MS = 2_500;
/** The limits count looks, so that a pause of the leader itself raises nothing. The first is 30 s, the second 10 minutes. */
const MAX_LOOKS = { withoutProgress: 12, besideTransfer: 240 };

const SILENT = "doesn't answer";
const BEHIND = "doesn't keep up with";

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

  /** Leaves out a member that is unreachable, because that has a problem of its own. */
  private look(now: number): void {
    const { core } = this.node;
    const { peers, unreachable } = core.status();
    const histories = new Map<NodeId, MemberHistory>();
    const findings: Finding[] = [];
    for (const [member, peer] of Object.entries(peers)) {
      if (ofNode(unreachable, member) !== undefined || !isMember(core.configuration, member)) continue;
      const history = this.histories.get(member) ?? new MemberHistory();
      const isInStep = peer.matched >= (this.commits[0] ?? Infinity) && peer.state !== "snapshot";
      history.add(peer, isInStep, core.commitIndex - peer.matched, this.sender.shareSentTo(member));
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

/** What the looks have shown of one member. It is in step if it has all that was committed two looks before. */
class MemberHistory {
  /** `BEHIND` lasts until the member is in step, so that a pause between two bursts doesn't end it. */
  trouble: typeof SILENT | typeof BEHIND | null = null;
  private previous: PeerStatus | null = null;
  private looks = { silent: 0, withoutProgress: 0, besideTransfer: 0 };
  /** The best that a member has reached which catches up after an absence, or from a snapshot. Null once it is in step. */
  private catchUp: { lag: number; share: number } | null = null;

  add(peer: PeerStatus, isInStep: boolean, lag: number, shareSent: number): void {
    const { previous, looks } = this;
    this.previous = peer;
    looks.silent = peer.lastContactAt === previous?.lastContactAt ? looks.silent + 1 : 0;
    if (looks.silent >= MAX_LOOKS.withoutProgress) return void (this.trouble ??= SILENT);
    if (previous === null || peer.matched < previous.matched || this.trouble === SILENT) this.beginCatchUp();
    else if (isInStep) {
      this.trouble = this.catchUp = null;
      looks.withoutProgress = looks.besideTransfer = 0;
    } else if (this.hasGained(peer, lag, shareSent)) looks.withoutProgress = 0;
    else if ((looks.withoutProgress += 1) >= MAX_LOOKS.withoutProgress && looks.silent === 0) this.trouble = BEHIND;
  }

  private beginCatchUp(): void {
    this.trouble = null;
    this.catchUp = { lag: Infinity, share: 0 };
    this.looks.withoutProgress = this.looks.besideTransfer = 0;
  }

  private hasGained({ state }: PeerStatus, lag: number, share: number): boolean {
    const best = this.catchUp ?? { lag: 0, share: 0 };
    // Before the first byte, the leader may be saving the snapshot. After the last, the member installs it.
    const isBesideTransfer = state === "snapshot" && (share === 0 || share === 1);
    if (share > best.share || (isBesideTransfer && (this.looks.besideTransfer += 1) <= MAX_LOOKS.besideTransfer))
      this.catchUp = { lag: Infinity, share: Math.max(share, best.share) };
    else if (lag < best.lag) best.lag = lag;
    else return false;
    return true;
  }
}
