import type { NodeId } from "../../core/entry.js";
import type { Check } from "./inquiry.js";

/**
 * Judges the new members during one pass. A new member has replayed the log with today's code, and has no earlier state
 * by which to notice that this gives another result. So its state counts only once an established member has the same.
 */
export class Newcomers {
  /** The new members that have answered. */
  private readonly known = new Set<NodeId>();
  /** Those among them that have lacked an established member's page. */
  private readonly unconfirmed = new Set<NodeId>();
  /** The members, new or established, that have had another page than the leader. */
  private readonly dissenters = new Set<NodeId>();
  private isLeaderEstablished = true;

  constructor(
    private readonly members: readonly NodeId[],
    private readonly leader: NodeId,
  ) {}

  add(check: Check): void {
    const { answers, groups } = check;
    for (const [id, { isNew, page }] of answers) {
      if (!isNew) continue;
      this.known.add(id);
      const group = groups.find((each) => each.includes(id)) ?? [];
      // A member that can't show its state could never be confirmed.
      if (page.kind !== "incomparable" && !this.hasEstablished(group, check)) this.unconfirmed.add(id);
    }
    const own = groups.find((group) => group.includes(this.leader));
    this.isLeaderEstablished &&= answers.get(this.leader)?.isReplayChanged === false && own !== undefined;
    for (const id of groups.flat())
      if (own?.includes(id) === false && answers.get(id)?.isReplayChanged === false) this.dissenters.add(id);
  }

  /** True if the group has a member that is not new, and whose replay is unchanged; or if all members are new. */
  hasEstablished(group: readonly NodeId[], { answers }: Check): boolean {
    const isEstablished = (id: NodeId): boolean =>
      answers.get(id)?.isNew === false && answers.get(id)?.isReplayChanged === false;
    return group.some(isEstablished) || this.members.every((id) => answers.get(id)?.isNew === true);
  }

  /** The members that are no longer new after all pages. */
  get confirmed(): NodeId[] {
    return [...this.known].filter((id) => !this.unconfirmed.has(id));
  }

  /** The new members that get the leader's state. None while an established member disputes that state. */
  get strays(): NodeId[] {
    const dissenters = [...this.dissenters];
    const isUndisputed = this.isLeaderEstablished && !this.unconfirmed.has(this.leader);
    return isUndisputed && dissenters.every((id) => this.unconfirmed.has(id)) ? dissenters : [];
  }

  /** If the leader itself is new and differs: the established members, one of which must lead to repair it. */
  get successors(): NodeId[] {
    return this.unconfirmed.has(this.leader) ? [...this.dissenters].filter((id) => !this.unconfirmed.has(id)) : [];
  }
}
